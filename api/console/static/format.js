// Numbers, times, links and the wording of the API's codes.

const grouped = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3 });

export const number = (n) => (n == null ? '–' : grouped.format(n));
export const percent = (share) => (share == null ? '–' : `${Math.round(100 * share)} %`);
export const sum = (values) => values.reduce((a, b) => a + b, 0);
export const plural = (n, noun) => `${number(n)} ${noun}${n === 1 ? '' : 's'}`;

// compact returns at most three digits, such as "3.2 k".
export function compact(n) {
  const [size, unit] = [[1e12, ' T'], [1e9, ' G'], [1e6, ' M'], [1e3, ' k']].find(([s]) => n >= s) ?? [1, ''];
  return short.format(n / size) + unit;
}

export function millis(ms) {
  if (ms == null) return '–';
  if (ms >= 60000) return duration(ms / 1000);
  return ms >= 1000 ? `${+(ms / 1000).toFixed(1)} s` : `${+ms.toFixed(ms < 10 ? 1 : 0)} ms`;
}

export function duration(seconds) {
  if (seconds < 120) return `${Math.max(0, Math.ceil(seconds))} s`;
  if (seconds < 2 * 3600) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

// Holdfast stores amounts in minor units without a currency, so the currency is the reader's choice.
export const currency = () => localStorage.getItem('currency') ?? '';
export const storeCurrency = (code) => localStorage.setItem('currency', code);

// amount formats minor units, given as a number, a BigInt or a string of digits. It never rounds.
export function amount(minor, code = currency()) {
  if (minor == null || !code) return number(minor);
  const money = new Intl.NumberFormat('en-US', { style: 'currency', currency: code });
  return money.format(`${minor}E-${money.resolvedOptions().maximumFractionDigits}`);
}

export const amountUnit = () => `in ${currency() || 'minor units, such as cents'}`;
export const amountWithUnit = (minor) => (currency() ? amount(minor) : `${amount(minor)} (${amountUnit()})`);

// Times are in the browser's time zone, and name it. Only the ticks of a chart use timeOfDay.
const withZone = new Intl.DateTimeFormat('en-GB', { timeStyle: 'long' });
export const timeOfDay = (time) => new Date(time).toLocaleTimeString('en-GB');
export const clock = (time) => withZone.format(new Date(time));
export const zoneAt = (time) => withZone.formatToParts(new Date(time)).find((part) => part.type === 'timeZoneName').value;
export const zoneName = withZone.resolvedOptions().timeZone;

// moment is clock, with the date if it differs from the date of now.
export function moment(time, now) {
  const day = (t) => new Date(t).toLocaleDateString('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });
  return day(time) === day(now) ? clock(time) : `${day(time)} ${clock(time)}`;
}

export const orderLink = (id) => `#order/${encodeURIComponent(id)}`;

// ordersLink omits the empty filters.
export function ordersLink(query = {}) {
  const filters = Object.entries(query).filter(([, value]) => value);
  return filters.length > 0 ? `#orders/${new URLSearchParams(filters)}` : '#orders';
}

export const saleLink = (sku) => (sku ? `#sale/${encodeURIComponent(sku)}` : '#sale');
export const editLink = (sku) => `#edit/${encodeURIComponent(sku)}`;
export const skusLink = (prefix) => (prefix ? `#skus/${encodeURIComponent(prefix)}` : '#skus');

// decode is the inverse of a link's encoding. It keeps a text that was typed without any.
export function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// itemName names a SKU, or one of its variants.
export const itemName = (sku, variant) => (variant ? `${sku} (${variant})` : sku);

export function lineText({ sku, variant, kind, ref, qty, returned_qty: returned }) {
  const label = kind === 'goods' ? ref && ` “${ref}”` : ` (${kind} of ${ref})`;
  return `${number(qty)} × ${itemName(sku, variant)}${label ?? ''}${returned ? ` (${number(returned)} returned)` : ''}`;
}

export const words = (code) => code.replaceAll('_', ' ');

const states = {
  open: ['good', '●', 'open'],
  upcoming: ['available', '○', 'upcoming'],
  entering: ['available', '●', 'taking entries'],
  allocating: ['held', '●', 'entries go first'],
  frozen: ['bad', '■', 'frozen'],
  ended: ['muted', '■', 'ended'],
  sold_out_pending: ['held', '●', 'sold out for now'],
  sold_out: ['good', '✓', 'sold out'],
};

// saleState returns the colour class, symbol and label of a SKU's state.
export const saleState = (state) => states[state] ?? ['muted', '○', words(state)];

export const orderStates = {
  held: ['held', '●'],
  open: ['held', '○'],
  entered: ['available', '○'],
  confirmed: ['good', '✓'],
  returned: ['muted', '■'],
  cancelled: ['muted', '■'],
  expired: ['muted', '■'],
  lost: ['muted', '■'],
};

// orderState is like saleState, for an order.
export const orderState = (state) => [...orderStates[state] ?? ['muted', '○'], state];

const refundReasons = {
  duplicate: 'Charged twice',
  too_late: 'Paid after the deadline',
  cancelled: 'Paid after the cancellation',
  returned: 'Paid after the return',
  changed: 'Paid for items that had changed',
  underpaid: 'Paid less than the total',
  not_won: 'Paid for an entry that had not won',
  unreported: 'Never reported as a payment',
};

export const refundReason = (code) => refundReasons[code] ?? refusal(code);

const refusals = {
  limit_exceeded: 'Limit per user reached',
  not_started: 'Sale not started',
  ended: 'Sale ended',
  frozen: 'Sales frozen',
  sold_out: 'Sold out',
  sold_out_pending: 'Sold out, holds may expire',
  insufficient_stock: 'Not enough stock',
  entries_waiting: 'Entries go first',
  wave_sold_out: 'Wave sold out',
  qty_above_max: 'Quantity too large',
  order_expired: 'Hold expired',
};

export const refusal = (code) => refusals[code] ?? code[0].toUpperCase() + words(code.slice(1));

export function eventText(e) {
  if (e.order) return `${e.user || e.order}: ${words(e.type.replace('.', ' '))}`;
  if (e.type === 'leader_elected') return `${e.node} elected leader of shard ${e.shard}`;
  return e.type.startsWith('node_') ? `${e.node} ${words(e.type.slice(5))}` : words(e.type);
}
