// The views that create a SKU and edit its settings. The server generates sku-settings.js from its
// table of settings, so a new setting needs no change here.

import { adjust } from './actions.js';
import { call, may, skuPath } from './api.js';
import { ask } from './dialog.js';
import { h, pill } from './dom.js';
import { InputError, types } from './fields.js';
import { Form } from './form.js';
import { decode, moment, number, plural, saleLink, saleState } from './format.js';
import { maxNewVariants, settings as table } from './sku-settings.js';
import { stateOf } from './skus.js';
import { loadVariants, variantPanel } from './variants.js';

const refreshMs = 3000;

// The table is in the order of the stored format, but the schedule is what staff need most.
const scheduleGroup = table.find((s) => s.name === 'opens_at').group;
const settings = [...table.filter((s) => s.group === scheduleGroup), ...table.filter((s) => s.group !== scheduleGroup)];

const variantList = (group, help) => ({
  name: 'variants', label: 'Variants', type: 'list', item: 'variant', maxItems: maxNewVariants, group,
  help: `${help} You can paste rows from a spreadsheet.`,
  members: [
    { name: 'variant', label: 'Name', type: 'text' },
    { name: 'stock', label: 'Stock', type: 'integer' },
    { name: 'group', label: 'Group, optional', type: 'text' },
  ],
});

export function openCreation() {
  const group = 'Name and stock';
  return new Form([
    { name: 'sku', label: 'Name', type: 'text', group, immutable: true, help: 'Your shop orders by this name. Upper and lower case differ.' },
    { name: 'stock', label: 'Stock', type: 'integer', group, help: 'The units on sale.' },
    variantList(group, 'Sizes, seats or warehouses, each with its own stock. A SKU that starts without variants cannot get any later.'),
    ...settings,
  ], Object.fromEntries(settings.map((s) => [s.name, s.default ?? types[s.type].empty])));
}

export function creationView(state) {
  const form = state.create, opensAt = Date.parse(form.drafts.opens_at);
  const withVariants = form.drafts.variants.length > 0;
  if (withVariants) form.drafts.stock = '';
  return h('main.editor', form.describe(state, {
    creates: true,
    alwaysOffered: true,
    hidden: withVariants ? ['stock'] : [],
    effect: opensAt > state.now ? `The sale opens at ${moment(opensAt, state.now)}.` : 'Without a later opening time, the sale opens at once.',
    button: 'Create SKU',
    save: (changes) => create(state, form, changes),
  }));
}

async function create(state, form, { sku, ...body }) {
  if (!sku) throw new InputError('sku', 'Enter a name.');
  // A browser would resolve these names as parts of the path.
  if (sku === '.' || sku === '..') throw new InputError('sku', 'The name must not be . or ..');
  const created = await call('PUT', skuPath(sku), { body }).catch((error) => {
    throw error.code === 'sku_exists' ? new InputError('sku', 'A SKU with this name exists already. Choose another name, or edit that SKU.') : error;
  });
  form.reset(form.base);
  if (state.view === 'create' && state.create === form) state.go(saleLink(sku));
  return `${sku} is in the catalogue, with ${plural(created.available, 'unit')} available.`;
}

export const openEditor = (rest) => ({
  name: decode(rest),
  sku: null, // the last response
  form: null, // of the settings, once they are loaded
  additions: new Form([variantList('Add variants', 'A variant cannot be renamed or removed, but you can adjust its stock to 0.')]),
  error: null,
  at: 0, // the server time of the last request
});

export const editorUnsaved = ({ edit }) => edit.form?.edited.length > 0 || edit.additions.edited.length > 0;

export async function loadEditor(state) {
  const { edit } = state;
  if (Math.abs(state.now - edit.at) < refreshMs) return {};
  edit.at = state.now;
  const before = edit.sku;
  try {
    const sku = await read(edit);
    if (edit.sku !== before) return {}; // A save has overtaken this read.
    edit.form ??= new Form(settings.map((s) => ({ ...s, disabled: s.immutable })), sku);
    edit.form.follow(sku);
    Object.assign(edit, { sku, error: null });
    await loadVariants(state, sku);
  } catch (error) {
    edit.error = error.code === 'sku_not_found' ? 'This SKU does not exist.' : `Cannot read the SKU. ${error.message}`;
  }
  return {};
}

const replaced = 'It was deleted and created again. Reload the page to edit the new SKU.';

async function read(edit) {
  const sku = await call('GET', skuPath(edit.name));
  if (edit.sku && sku.id !== edit.sku.id) throw new Error(replaced);
  return sku;
}

export const editorHeading = ({ edit, now }) => [h('h1', edit.name), edit.sku && pill(saleState(stateOf(edit.sku, now)), 'state')];

export function editorActions(state) {
  const { sku } = state.edit;
  return sku && may(state, 'admin') && h('button', { id: 'adjust', onclick: () => ask(state, adjust(sku, state)) }, 'Adjust stock');
}

export function editorView(state) {
  const { edit } = state, { sku, error } = edit, readOnly = !may(state, 'admin');
  if (!sku) return h('main.empty', h(error ? 'p.error' : 'p', error ?? 'Loading…'));
  const passed = (time) => Date.parse(time) <= state.now;
  const ends = passed(edit.form.drafts.closes_at) && !passed(sku.closes_at);
  const counter = (name, n) => h('div', h('dt', name), h('dd', number(n)));
  return h('main.editor',
    h('p.error', { role: 'alert' }, error),
    h('section.card.group',
      h('div', h('h2', 'Stock'), h('a', { href: saleLink(sku.sku) }, 'Watch the sale')),
      h('dl.facts', counter('Stock', sku.stock), counter('Available', sku.available), counter('Held', sku.held), counter('Sold', sku.sold))),
    variantPanel(state, sku),
    !readOnly && (sku.variant_count > 0 || sku.codes) && edit.additions.describe(state,
      { id: 'save-variants', creates: true, effect: 'New variants go on sale with the others.', button: 'Add variants', save: (body) => addVariants(edit, body) }),
    edit.form.describe(state, {
      readOnly,
      effect: ends ? 'This closing time ends the sale at once. With a draw or a waitlist, that cannot be undone.' : 'Existing orders keep their terms.',
      button: 'Save changes',
      danger: ends,
      save: (changes, reason) => update(edit, changes, reason),
    }));
}

async function update(edit, changes, reason) {
  const { form, name, sku: { id } } = edit;
  const expected = Object.fromEntries(Object.keys(changes).map((setting) => [setting, form.base[setting]]));
  try {
    edit.sku = await call('PATCH', `${skuPath(name)}?if_id=${id}`, { body: { ...changes, expected, reason } });
  } catch (error) {
    if (error.code === 'sku_replaced') error.message = `The SKU was not changed. ${replaced}`;
    if (error.code !== 'settings_changed') throw error;
    error.message = 'Not saved, because someone else has changed these settings. Check them, and save again.';
    form.rejectConflicts(await read(edit).catch(() => form.base));
    throw error;
  }
  form.reset(edit.sku);
  return `The settings of ${name} are saved.`;
}

async function addVariants(edit, body) {
  const { id, variant_count: before = 0 } = edit.sku;
  edit.sku = await call('POST', `${skuPath(edit.name)}/variants?if_id=${id}`, { body });
  edit.additions.reset({});
  edit.at = 0;
  const someExisted = edit.sku.variant_count < before + body.variants.length;
  return `${edit.name} has ${plural(edit.sku.variant_count, 'variant')}.${someExisted ? ' Variants that existed have kept their stock.' : ''}`;
}
