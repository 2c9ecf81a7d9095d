// The demo's shop page. It calls the demo's backend (shop.go), which calls Holdfast.

import { randomID, sleep } from './api.js';
import { kinds, stockBar } from './charts.js';
import { brand, card, h, render, table } from './dom.js';
import { duration, millis, number, refusal, saleState } from './format.js';

const pollMs = 500, minRetryMs = 300, keptCalls = 50;

// The visitor survives a reload, like a shop's session.
const visitor = JSON.parse(sessionStorage.getItem('visitor')) ?? { user: randomID(), size: '42', key: null, order: null };
const state = { status: null, stopped: false, busy: false, problem: null, retry: null, calls: [], killing: false, kill: null };
let serverOffset = 0;

const secondsUntil = (time) => (Date.parse(time) - Date.now() - serverOffset) / 1000;

async function backend(path, body) {
  const response = await fetch(`api/${path}`, body && { method: 'POST', body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

async function follow() {
  for (;; await sleep(pollMs)) {
    const status = await backend('status').catch(() => null);
    state.stopped = !status;
    if (status) state.status = { ...state.status, leader: null, ...status }; // An election leaves the old figures.
    if (status?.sku) serverOffset = Date.parse(status.sku.server_time) - Date.now();
    draw();
  }
}

// act performs buy, pay or cancel. After a lost response, the next attempt has the same key.
async function act(action) {
  if (state.busy) return;
  if (action === 'buy' && (visitor.order || state.problem?.code !== 'no_response')) Object.assign(visitor, { order: null, key: randomID() });
  state.busy = true;
  draw();
  const reply = await backend(action, { user: visitor.user, key: visitor.key, size: visitor.size, id: visitor.order?.id })
    .catch((error) => ({ calls: [], problem: { code: 'no_response', detail: error.message } }));
  visitor.order = reply.order ?? visitor.order;
  sessionStorage.setItem('visitor', JSON.stringify(visitor));
  Object.assign(state, { busy: false, problem: reply.problem, retry: null });
  state.calls = [...reply.calls.reverse(), ...state.calls].slice(0, keptCalls);
  const release = reply.problem?.next_release_at;
  if (release) state.retry = setTimeout(() => act('buy'), Math.max(minRetryMs, 1000 * secondsUntil(release)));
  draw();
}

function stopWaiting() {
  if (state.busy) return;
  clearTimeout(state.retry);
  Object.assign(state, { retry: null, problem: null });
  draw();
}

async function kill() {
  if (state.killing) return;
  Object.assign(state, { killing: true, kill: 'Sent SIGKILL. Try to buy now.' });
  draw();
  state.kill = await backend('kill', {}).then((r) => r.text, (error) => error.message);
  state.killing = false;
  draw();
}

// offer returns a heading, an explanation, and the buttons as [id, label, action].
function offer(sku) {
  const { order } = visitor, { problem } = state;
  const buy = (label) => ['buy', label, () => act('buy')];
  const left = order?.state === 'held' ? secondsUntil(order.expires_at) : 0;
  if (order?.state === 'confirmed') return ['✓ The pair is yours', `Order ${order.id} is paid. Even a crash cannot undo that.`, buy('Try to buy another')];
  if (left > 0) {
    return [`Held for you for ${duration(left)}, in size ${order.variant}`, problem?.detail ?? 'Pay in time, or the pair returns to the sale.',
      ['pay', 'Pay', () => act('pay')], ['cancel', 'Cancel', () => act('cancel')]];
  }
  if (state.retry) {
    return [refusal(problem.code), `The next hold ends in ${duration(Math.max(1, secondsUntil(problem.next_release_at)))}. This page retries then.`,
      ['stop', 'Stop waiting', stopWaiting]];
  }
  if (sku.state === 'upcoming') {
    return [`The sale opens in ${duration(secondsUntil(sku.opens_at))}`, `${number(state.status.buyers)} simulated buyers are waiting too.`,
      ['open', 'Open the sale now', () => backend('open', {}).catch(() => {})]];
  }
  if (problem) return [refusal(problem.code), problem.detail, buy('Try again')];
  if (order) return [order.state === 'cancelled' ? 'Order cancelled' : 'Your hold has expired', 'The pair has returned to the sale.', buy('Buy again')];
  if (sku.state === 'sold_out') return ['Sold out', 'Every pair is paid for.', buy('Try anyway')];
  return ['One pair per buyer, across all sizes', 'Buying holds a pair for you until you pay. The other buyers are simulated.', buy(`Buy size ${visitor.size}`)];
}

// A size without units can still be chosen, because the figures lag and holds expire.
function sizePicker(sizes = {}) {
  const { order } = visitor;
  const holds = order?.state === 'held' && secondsUntil(order.expires_at) > 0;
  const inDoubt = state.busy || state.problem?.code === 'no_response'; // The key covers the size.
  const onchange = (event) => {
    visitor.size = event.target.value;
    stopWaiting();
  };
  return h('fieldset.sizes', { disabled: holds || inDoubt, onchange }, h('legend', 'Size'),
    Object.entries(sizes).map(([size, left]) => h('label', { 'data-gone': left === 0 },
      h('input', { type: 'radio', name: 'size', value: size, checked: size === visitor.size }),
      h('b', size), h('span.note', `${number(left)} left`))));
}

function product({ sku, sizes }) {
  const [colour, symbol, label] = saleState(sku.state);
  const [heading, text, ...choices] = offer(sku);
  const labels = { sold: 'Sold', held: 'Held', available: 'Available' };
  return h('section.card.product',
    h('div.picture', h('img', { src: 'console/sneaker.svg', alt: '' })),
    h('div.card-head', h('h2', 'The Sneaker'),
      h('span.pill', { 'data-colour': colour }, h('span', { 'aria-hidden': 'true' }, symbol), label)),
    stockBar(sku, sku.sold + sku.held + sku.available),
    h('dl.counters', kinds.map((kind) => h('div', h('dt', h(`i.swatch.${kind}`), labels[kind]), h('dd.count', number(sku[kind]))))),
    sizePicker(sizes),
    h('p.offer', { id: 'offer' }, h('b', heading), h('span', text)),
    h('div.choices', choices.map(([id, text, onclick], i) =>
      h(i || id === 'stop' ? 'button' : 'button.primary', { id, onclick, 'aria-disabled': state.busy && !state.retry && 'true' }, text))));
}

function servers({ nodes, leader, serving, verdict }) {
  const node = ({ name, running }) => {
    const role = !running ? 'down' : name === leader ? 'leader' : 'follower';
    return h('li', h('b', name), h(`i.mark.${role}`), running || serving ? role : 'stopped');
  };
  let text = state.kill ?? 'Kill the leader and see whether an order is lost. The demo also kills it once.';
  const down = nodes.find((n) => !n.running);
  if (down && !state.killing) text = `${down.name} was killed and restarts in a moment.`;
  if (!serving) text = 'The sale is over. The demo compares every reply with each node’s log and database…';
  return card('servers', 'The cluster', 'real processes on this machine',
    h('ul', nodes.map(node)),
    h('div.kill',
      h('button.danger', { id: 'kill', onclick: kill, 'aria-disabled': (state.killing || !serving) && 'true' }, 'Kill the leader'),
      h('p.note', { id: 'failover', role: 'status' }, text)),
    verdict && h('div.verdict', { id: 'verdict', 'data-colour': verdict.pass ? 'good' : 'muted' },
      h('b', verdict.pass ? '✓ Nothing oversold, lost or duplicated' : 'Not verified'), h('p', verdict.text)));
}

function calls() {
  const row = (c) => h('tr',
    h('td.request', h('code', `${c.method} ${c.path}`)),
    h('td', { 'data-colour': c.status >= 500 || !c.status ? 'bad' : c.status >= 400 ? 'held' : 'good' },
      h('b', c.status || 'no response'), ' ', c.code),
    h('td.note', c.node),
    h('td.right', millis(c.ms)));
  return card('calls', 'Your API calls', 'from the shop’s backend to Holdfast', state.calls.length === 0
    ? h('p.placeholder', 'Each call appears here with its status and latency.')
    : table('API calls', ['Request', 'Status', 'Node', '#Latency'], state.calls.map(row)));
}

function draw() {
  const { status, stopped } = state;
  document.body.classList.toggle('stale', stopped);
  render(document.getElementById('app'),
    h('header', brand(), h('h1', 'Demo shop'),
      status?.console && h('a.button', { href: status.console, target: '_blank' }, 'Open the console')),
    status?.sku ? h('main.shop', product(status), servers(status), calls()) : h('main.empty', h('p', 'Connecting…')),
    h('div.messages', { role: 'alert' }, stopped && h('p.outage', 'The demo has stopped. Run holdfast demo again.')));
}

follow();
