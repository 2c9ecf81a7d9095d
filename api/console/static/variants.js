// The variants of a SKU: their panel in the Sale view, and the search for a variant. A poll reads
// only the page on the screen, so 100,000 seats cost no more than 16 sizes.

import { call, skuPath } from './api.js';
import { stockBar } from './charts.js';
import { h } from './dom.js';
import { number } from './format.js';

const pageSize = 16;
const scanSize = 1000; // the API's largest page
const firstPage = { offset: 0 };

const readPage = (sku, cursor, limit) => call('GET', `${skuPath(sku)}/variants?${new URLSearchParams({ limit, ...(cursor && { cursor }) })}`);

// scanVariants yields each variant with its offset, the cursor of its page and its index there.
// That takes up to 100 requests, so only the operator starts it.
export async function* scanVariants(sku) {
  let cursor, offset = 0;
  do {
    const page = await readPage(sku, cursor, scanSize);
    for (const [index, variant] of page.variants.entries()) yield { variant, cursor, index, offset: offset++ };
    cursor = page.next_cursor;
  } while (cursor);
}

// findVariant returns the item of scanVariants for a variant, or for the first variant of a group.
export async function findVariant(sku, name) {
  for await (const found of scanVariants(sku)) {
    if (found.variant.variant === name || found.variant.group === name) return found;
  }
  throw new Error(`${sku} has no variant “${name}”. Upper and lower case differ.`);
}

// openVariants returns the panel's state.
export const openVariants = (sku) => ({
  sku,
  trail: [firstPage], // the { cursor, offset } of the visited pages; the last is the wanted page
  page: null, // the last response, with its offset
  error: null,
  secret: false, // The variants are single-use codes, which this key cannot read.
  search: null, // { text } of a running or failed search
});

export async function loadVariants(state, sku = state.watch.sku) {
  if (state.variants.sku !== sku?.sku) state.variants = openVariants(sku?.sku);
  if (sku?.variant_count && !state.variants.secret) await fetchPage(state.variants);
  return {};
}

async function fetchPage(panel) {
  const { trail } = panel, { cursor, offset } = trail.at(-1);
  const { page, error } = await readPage(panel.sku, cursor, pageSize).then((p) => ({ page: { ...p, offset } }), (e) => ({ error: e }));
  if (trail !== panel.trail) return;
  panel.secret = error?.code === 'forbidden';
  if (error?.code === 'invalid_value') panel.trail = [firstPage]; // The SKU was created again.
  Object.assign(panel, { page: page ?? panel.page, error: error && `Cannot refresh the variants. ${error.message}` });
}

async function turn(state, panel, trail) {
  Object.assign(panel, { trail, search: null });
  await fetchPage(panel);
  state.draw();
}

// jump turns to the page that starts with a variant or a group.
async function jump(state, panel, name) {
  if (!name) return turn(state, panel, [firstPage]);
  const search = { text: 'Searching…' };
  panel.search = search;
  state.draw();
  try {
    const { cursor, index, offset } = await findVariant(panel.sku, name);
    // Cursors are opaque, so the page that ends before the variant supplies its cursor.
    const start = index === 0 ? cursor : (await readPage(panel.sku, cursor, index)).next_cursor;
    if (panel.search === search) await turn(state, panel, [...panel.trail, { cursor: start, offset }]);
  } catch (error) {
    search.text = error.message;
    state.draw();
  }
}

// variantPanel returns null for a SKU without variants.
export function variantPanel(state, { sku, variant_count: count } = state.watch.sku) {
  if (!count) return null;
  const panel = state.variants.sku === sku ? state.variants : openVariants(sku), { page, error, search } = panel;
  if (panel.secret) return null;
  const paged = count > pageSize && page;
  const range = paged ? `${number(page.offset + 1)} to ${number(page.offset + page.variants.length)} of ${number(count)}` : null;
  return h('section.card.variants',
    h('div.card-head', h('h2', 'Available by variant'),
      h('span.note', { id: 'variant-status', role: 'status', 'data-colour': error && 'bad' }, error ?? search?.text ?? range),
      paged && controls(state, panel)),
    page && h('ul', page.variants.map(cell)));
}

function controls(state, panel) {
  const { trail, page } = panel, loaded = page.offset === trail.at(-1).offset;
  const onsubmit = (event) => {
    event.preventDefault();
    jump(state, panel, event.target.elements[0].value);
  };
  const button = (id, label, to) => h('button.small', { id, type: 'button', 'aria-disabled': !to && 'true', onclick: () => to && turn(state, panel, to) }, label);
  return h('form', { onsubmit },
    h('input', { id: 'find-variant', type: 'search', 'aria-label': 'Variant or group', placeholder: 'Variant or group', autocomplete: 'off', autocapitalize: 'none' }),
    h('button.small', 'Find'),
    button('variants-back', 'Back', trail.length > 1 && trail.slice(0, -1)),
    button('variants-next', 'Next', loaded && page.next_cursor && [...trail, { cursor: page.next_cursor, offset: page.offset + page.variants.length }]));
}

function cell(v) {
  const title = `${v.variant}${v.group ? ` in ${v.group}` : ''}: ${number(v.sold)} sold, ${number(v.held)} held, ${number(v.available)} available`;
  const [colour, text] = v.shortfall > 0 ? ['bad', `${number(v.shortfall)} short`]
    : v.available > 0 ? ['available', `${number(v.available)} left`]
      : v.held > 0 ? ['held', `${number(v.held)} held`] : ['sold', 'sold out'];
  return h('li', { title }, h('p', h('b', v.variant), ' ', h('span.note', v.group)), stockBar(v, v.stock), h('p', { 'data-colour': colour }, text));
}

// variantField is the field of a dialog that names a variant. It suggests those on the screen.
export const variantField = ({ variants: panel }, sku) => [
  h('label', 'Variant', h('input', { name: 'variant', list: 'variant-names', required: true, maxlength: 128, autocomplete: 'off', autocapitalize: 'none' })),
  h('datalist', { id: 'variant-names' }, panel.sku === sku && panel.page?.variants.map((v) => h('option', { value: v.variant }))),
];
