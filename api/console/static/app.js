// The console's entry point: state, polling, routes, sign-in and the frame around the views.
// Every change of the state is followed by draw().

import { chooseCurrency } from './actions.js';
import { call, consoleURL, may, rolesThatMay, storedKey, storeKey } from './api.js';
import { ask, closeDialog } from './dialog.js';
import { brand, h, render } from './dom.js';
import { clock, currency, decode, number, saleLink, zoneName } from './format.js';
import { levels } from './limits.js';
import { openVariants } from './variants.js';
import { views } from './views.js';

const pollMs = 1000;
const overdueMs = 1900; // pollMs + overdueMs < 3 s, the time to report a silent node
const keptSeconds = 15 * 60;
const noticeMs = 5000;
const verifiedPolls = 5; // Replicas reach a hash mark at different times, so one poll can count too few.

const initialData = () => ({
  watch: null, // the last response of /v1/watch
  now: 0, // its server time
  seconds: [], // { t, orders, requests, p50, p99, stock }; t is the end of the second
  verified: [], // sku.verified of the latest polls
  outage: null, // the text of the banner while polls fail
  variants: openVariants(),
  ...Object.fromEntries(Object.entries(views).map(([name, view]) => [name, view.open?.('')])),
  viewError: null, // from the view's load function
});

const state = {
  ...initialData(),
  view: 'sale',
  sku: '', // from the URL; empty follows the busiest SKU
  wallError: null, // why the key in the URL was not used
  signIn: null, // { error } while the form is shown
  candidate: null, // { key, wall }: a key that the node has not accepted yet
  notice: null,
  draw,
  notify,
  go,
};

let timer, noticeTimer, loading;
let latestPoll = 0; // Responses to earlier polls are ignored.

async function poll() {
  clearTimeout(timer);
  const id = ++latestPoll;
  const overdue = setTimeout(() => id === latestPoll && report({ status: 0 }), overdueMs);
  const outcome = await fetchWatch().catch((error) => ({ error }));
  clearTimeout(overdue);
  if (id !== latestPoll) return;
  if (outcome.error) report(outcome.error);
  else if (state.candidate?.wall && outcome.watch.role !== 'view') return rejectWallKey();
  else accept(outcome);
  if (state.signIn) return;
  // Polling in the middle of the node's second yields exactly one new second each time.
  timer = setTimeout(poll, outcome.error ? pollMs : pollMs - ((state.now + pollMs / 2) % pollMs));
}

// fetchWatch requests the new seconds, or all seconds if the SKU differs from the SKU on the page.
async function fetchWatch() {
  const get = (query) => call('GET', `v1/watch?${new URLSearchParams(query)}`, { key: state.candidate?.key });
  const query = state.sku ? { sku: state.sku } : {};
  const since = state.seconds.at(-1)?.t;
  try {
    if (since) {
      const watch = await get({ ...query, since });
      if (watch.sku?.sku === state.watch.sku?.sku && since <= Date.parse(watch.server_time) / 1000) return { watch };
    }
    return { watch: await get(query), complete: true };
  } catch (error) {
    if (error.code !== 'sku_not_found' && error.code !== 'invalid_value') throw error;
    return { watch: { ...(await get({})), sku: null }, complete: true };
  }
}

function accept({ watch, complete }) {
  const { from, orders, requests, p50_ms: p50, p99_ms: p99 } = watch.seconds;
  const fresh = orders.map((_, i) => (
    { t: from + i + 1, orders: orders[i], requests: requests[i], p50: p50[i], p99: p99[i], stock: watch.sku?.history[i] }));
  const now = Date.parse(watch.server_time);
  const kept = complete ? [] : state.seconds.filter((s) => s.t <= from && s.t > now / 1000 - keptSeconds);
  state.verified = [...(complete ? [] : state.verified), watch.sku?.verified ?? 0].slice(-verifiedPolls);
  if (watch.sku && !complete) watch.sku.revenue ??= state.watch.sku.revenue; // A busy SKU omits it.
  if (state.candidate) storeKey(state.candidate.key);
  Object.assign(state, { watch, now, seconds: [...kept, ...fresh], outage: null, signIn: null, candidate: null });
  draw();
  loadView();
}

function report(error) {
  if (error.status === 401 || error.status === 403) {
    const hadKey = state.candidate || storedKey();
    const invalid = error.status === 401 ? hadKey && 'The node does not accept this key.' : error.message;
    return signOut(invalid || state.wallError);
  }
  const node = state.watch?.node ?? 'The node';
  state.outage = error.code ? `${node} reports: ${error.message}` : `${node} is not responding.`;
  if (state.signIn) state.signIn = { error: state.outage };
  draw();
}

// A URL ends up in histories and bookmarks, so it may contain only the weakest kind of key.
function rejectWallKey() {
  state.candidate = null;
  state.wallError = 'A key in the URL must have the role view. Replace this key: it may be in the browser history.';
  poll();
}

function signOut(error) {
  latestPoll++;
  clearTimeout(timer);
  storeKey(null);
  closeDialog();
  Object.assign(state, initialData());
  openView();
  Object.assign(state, { signIn: { error }, candidate: null, wallError: null });
  draw();
  document.getElementById('key').focus();
}

// loadView refreshes the data that only the current view needs.
async function loadView() {
  const { view } = state;
  if (!views[view].load || !state.watch || !permitted(view) || loading === view) return;
  loading = view;
  const outcome = await views[view].load(state).then((data) => ({ data }), (error) => ({ error }));
  if (loading === view) loading = null;
  if (view !== state.view || !state.watch) return;
  Object.assign(state, outcome.data, { viewError: outcome.error?.message });
  draw();
}

// notify shows the result of an action and refreshes the page.
function notify(text) {
  state.notice = text;
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => {
    state.notice = null;
    draw();
  }, noticeMs);
  draw();
  poll();
}

const unsaved = () => views[state.view].unsaved?.(state);

// navigate follows a new address, unless that would lose input without the user's consent.
function navigate({ oldURL, newURL }) {
  if (!unsaved()) return route();
  history.replaceState(null, '', oldURL);
  ask(state, {
    title: 'Leave without saving?',
    effect: 'Your input on this page will be lost.',
    noReason: true,
    dismiss: 'Keep editing',
    button: 'Leave',
    danger: true,
    irreversible: true,
    async run() {
      history.replaceState(null, '', newURL);
      route();
    },
  });
}

function route() {
  if (location.hash.startsWith('#key=')) {
    const wall = new URLSearchParams(location.hash.slice(1));
    state.candidate = { key: wall.get('key'), wall: true };
    history.replaceState(null, '', saleLink(wall.get('sku')));
  }
  openView();
  closeDialog();
  draw();
  scrollTo(0, 0);
  poll();
}

function openView() {
  const [, name, rest = ''] = location.hash.match(/^#(\w+)(?:\/(.*))?$/) ?? [];
  const view = Object.hasOwn(views, name) ? name : 'sale';
  Object.assign(state, { view, viewError: null });
  if (view === 'sale') state.sku = decode(rest);
  if (views[view].open) state[view] = views[view].open(rest);
}

const permitted = (view) => !views[view].needs || may(state, views[view].needs);

// go opens a link, and reloads the view if the link is already open.
function go(link) {
  if (location.hash === link) route();
  else location.hash = link;
}

function draw() {
  const { watch, view, signIn } = state;
  const sku = view === 'sale' && watch?.sku;
  const subject = sku ? `${number(sku.available)} available · ${sku.sku}` : views[view].title;
  document.title = `${signIn ? 'Sign in' : subject} · Holdfast`;
  document.body.classList.toggle('stale', Boolean(state.outage && watch));
  render(document.getElementById('app'), signIn ? signInForm() : [header(), content(), footer(), messages()]);
}

function signInForm() {
  const onsubmit = (event) => {
    event.preventDefault();
    state.candidate = { key: event.target.elements.key.value.trim() };
    poll();
  };
  return h('main.sign-in', h('form.card', { onsubmit },
    brand(),
    h('h1', 'Sign in to the console'),
    h('label', 'API key',
      h('input', { id: 'key', type: 'password', required: true, pattern: '\\s*[!-~]+\\s*', placeholder: 'hf_…', autocomplete: 'off' })),
    h('p.error', { role: 'alert' }, state.signIn.error),
    h('button.primary', 'Sign in'),
    h('p.note', 'Use a key with the role view, read, support or admin. The browser keeps it until you close this tab.')));
}

// The top bar only navigates. Whatever changes something is in the row below it, or in the view.
function header() {
  const { watch, view, now } = state, { title, heading, actions, parent } = views[view];
  const link = (name) => views[name].link?.(state) ?? `#${name}`;
  const tab = (name) => h('a', { href: link(name), 'aria-current': name === (parent ?? view) && 'page' }, views[name].title);
  const shown = watch && permitted(view);
  return h('header.frame',
    h('div.top-bar',
      brand(),
      h('nav', Object.keys(views).filter((name) => !views[name].parent && permitted(name)).map(tab)),
      h('div.clock', { title: `The node's clock, in the time zone ${zoneName}` }, watch && [h('span.pulse'), state.outage && 'offline ', clock(now)])),
    h('div.subject',
      parent && h('a.crumb', { href: link(parent) }, views[parent].title),
      shown && heading ? heading(state) : h('h1', title)),
    watch?.shadow_skus > 0 && h('span.pill',
      { id: 'rehearsal', 'data-colour': 'held', title: 'Shadow traffic loads the nodes. Orders, requests and latency exclude it.' },
      'Rehearsal running'),
    watch?.degradation && h('a.pill', { id: 'degraded', href: '#limits', 'data-colour': 'bad' }, `Degraded: ${levels[watch.degradation].label}`),
    h('div.actions', shown && actions?.(state)));
}

function content() {
  const { watch, view } = state, { describe, needs } = views[view];
  if (!watch) return h('main.empty', h('p', 'Connecting…'));
  if (permitted(view)) return describe(state);
  return h('main.empty', h('section.card.missing',
    h('h2', 'This key cannot open this view'),
    h('p', `Its role is ${watch.role}. Sign in with a key that has the role ${rolesThatMay[needs].join(' or ')}.`),
    h('button', { onclick: () => signOut() }, 'Use another key')));
}

function footer() {
  if (!state.watch) return h('footer');
  const { node, role } = state.watch, sku = state.view === 'sale' && state.watch.sku;
  const term = (kind, id) => h('span', `${id} `, h('b', { 'data-colour': kind }, number(sku[id])));
  return h('footer',
    h('div.equation', { id: 'equation' }, sku && [
      term(null, 'stock'), sku.stock === sku.available + sku.held + sku.sold ? ' = ' : h('b', { 'data-colour': 'bad' }, ' ≠ '),
      term('available', 'available'), ' + ', term('held', 'held'), ' + ', term('sold', 'sold')]),
    h('div.session',
      h('button.link', { id: 'currency', onclick: () => chooseCurrency(state) }, `Amounts in ${currency() || 'minor units'}`),
      ` · served by ${node}`,
      storedKey() && [` · ${role} key · `, h('button.link', { id: 'sign-out', onclick: () => signOut() }, 'Sign out')]),
    h('div.verified', sku && verification(sku.replicas, Math.max(...state.verified))));
}

// A single replica has no other replica to compare its state hash with.
function verification(replicas, verified) {
  if (replicas === 1) return '1 replica';
  if (verified === 0) return `${replicas} replicas, not compared yet`;
  const [colour, symbol, count] = verified < replicas ? ['held', '! ', `${verified} of ${replicas}`] : ['good', '✓ ', replicas];
  return [h('b', { 'data-colour': colour, 'aria-hidden': 'true' }, symbol), `verified on ${count} replicas`];
}

function messages() {
  const { outage, notice, watch, now } = state;
  const others = watch?.nodes.filter((n) => n.id !== watch.node && n.admin) ?? [];
  return h('div.messages',
    h('div', { role: 'status' }, notice && h('p.notice', notice)),
    h('div', { role: 'alert' }, outage && h('div.outage', { id: 'outage' },
      h('p', h('b', outage), watch && ` The figures are from ${clock(now)}.`, ' Retrying every second.'),
      others.map((n) => h('a.button', { href: consoleURL(n) }, `Open ${n.id}`)))));
}

addEventListener('hashchange', navigate);
addEventListener('beforeunload', (event) => unsaved() && event.preventDefault());
addEventListener('resize', draw);
// Browsers slow down the timers of hidden tabs.
document.addEventListener('visibilitychange', () => document.hidden || state.signIn || poll());
route();
