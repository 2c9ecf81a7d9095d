// Verifies the output of "holdfast draw export". docs/guides/allocation.md defines the ranking. The
// first half of this script computes it, with only the browser's SHA-256; the second half shows it.

const maxFileBytes = 256 << 20;
const entriesPerStep = 2000;
const rowsPerPage = 20;
const results = new Map([['entered', 'waiting'], ['won', 'won'], ['lost', 'lost'], ['cancelled', 'cancelled']]);

/** A fault of the draw. Any other error means that the draw could not be checked. */
class Fault extends Error {}

function check(condition, message) {
  if (!condition) throw new Fault(message);
}

// Texts with different unpaired surrogates would have the same hash.
const isText = (value) => typeof value === 'string' && !/\p{Surrogate}/u.test(value);
const isHash = (value) => isText(value) && /^[0-9a-f]{64}$/i.test(value);
const hex = (bytes) => Array.from(bytes, (b) => b.toString(16).padStart(2, '0')).join('');
const utf8 = new TextEncoder();

async function sha256(bytes, text = '') {
  const tail = utf8.encode(text);
  const message = new Uint8Array(bytes.length + tail.length);
  message.set(bytes);
  message.set(tail, bytes.length);
  return new Uint8Array(await crypto.subtle.digest('SHA-256', message));
}

function parse(bytes) {
  let draw;
  try {
    draw = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes));
  } catch {
    // The next line reports it.
  }
  if (!isText(draw?.state)) throw new Error('This is not the file of a draw, or it is incomplete. Download it again.');
  if (draw.state === 'called_off') throw new Error('The draw was called off, so it has no winners.');
  if (draw.state !== 'drawn') throw new Error('The file is from before the draw. Download it again after the draw.');
  if (draw.next_cursor) throw new Error('The file has only a part of the entries. Ask the shop for the whole draw.');
  check(isHash(draw.seed), 'The file has no valid seed.');
  check(Array.isArray(draw.entries) && isText(draw.public_value), 'The file lacks the entries or the public value.');
  // No hash covers the value, so a draw without a source could otherwise get any ranking.
  const { public_source: source = draw.public_value } = draw;
  check(isText(source) && !source === !draw.public_value, 'The file must have both a public value and its source, or neither.');
  return draw;
}

// A comma in the ID or the wave would let different entries have one digest.
function parseEntry(entry, position) {
  const { id, qty, score, wave, result } = entry ?? {};
  const variant = entry?.variant ?? '';
  const hasId = isText(id) && /^[!-~]{1,255}$/.test(id) && !id.includes(',');
  const hasNumbers = Number.isSafeInteger(qty) && qty >= 1 && Number.isInteger(score) && score === (score | 0);
  const hasNames = isText(wave) && !wave.includes(',') && isText(variant);
  check(hasId && hasNumbers && hasNames && results.has(result), `Entry ${position} is not valid.`);
  return { id, qty, score, wave, variant, result };
}

// rank checks the hashes, and returns the entries, best first. It awaits progress now and then.
async function rank(draw, progress) {
  const entries = draw.entries.map((entry, i) => parseEntry(entry, i + 1));
  check(new Set(entries.map(({ id }) => id.toLowerCase())).size === entries.length, 'An order ID appears twice.');
  const seed = draw.seed.match(/../g).map((digits) => parseInt(digits, 16));
  let digest = await sha256(seed);
  check(hex(digest) === draw.commitment, 'The seed does not match the commitment.');
  for (const [i, { id, qty, score, wave, variant }] of entries.entries()) {
    if (i % entriesPerStep === 0) await progress(i / entries.length / 2);
    digest = await sha256(digest, `${id},${qty},${score},${wave},${variant}`);
  }
  check(hex(digest) === draw.digest, 'The entries do not match the digest, so some were added, removed, moved or changed.');
  const key = await sha256([...seed, ...digest], draw.public_value);
  for (const [i, entry] of entries.entries()) {
    if (i % entriesPerStep === 0) await progress(0.5 + i / entries.length / 2);
    entry.lot = new DataView((await sha256(key, entry.id)).buffer).getBigUint64(0);
  }
  return entries.sort((a, b) => b.score - a.score || (a.lot > b.lot) - (a.lot < b.lot)); // Ties keep their order.
}

// groupsOf splits a ranking into the entries that compete for the same units.
function groupsOf(ranking) {
  const groups = new Map();
  for (const entry of ranking) {
    const key = `${entry.wave},${entry.variant}`;
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(entry);
  }
  return [...groups.keys()].sort(new Intl.Collator('en', { numeric: true }).compare).map((key) => groups.get(key));
}

// Whenever a winner fitted into the stock, a better entry with at most its units fitted too.
function checkWinners(group) {
  let smallest; // among the better entries that wait or have lost
  for (const entry of group) {
    const fitted = smallest !== undefined && smallest.qty <= entry.qty;
    if (entry.result === 'won') check(!fitted, `The entry ${smallest?.id} was passed over: it outranks the winner ${entry.id}.`);
    else if (entry.result !== 'cancelled' && !fitted) smallest = entry;
  }
}

const $ = (id) => document.getElementById(id);
const number = (n) => n.toLocaleString('en');
// The marks keep a name with right-to-left text from reordering its sentence.
const quote = (name) => `“\u2068${name}\u2069”`;
const groupName = ([{ wave, variant }]) =>
  [variant && `variant ${quote(variant)}`, wave && `wave ${quote(wave)}`].filter(Boolean).join(', ');

let running; // the AbortController of the last check
let shown; // the draw that has passed: {commitment, hasPublicValue, groups, page, own}

function show(state, heading, reason) {
  document.querySelector('main').dataset.state = state;
  $('heading').textContent = heading;
  $('reason').textContent = reason;
  $('progress').hidden = state !== 'checking';
  $('result').hidden = state !== 'verified' && state !== 'consistent';
}

// nextTask lets the browser draw. A timer would be throttled in a hidden tab.
const nextTask = () => new Promise((resolve) => {
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = resolve;
  port2.postMessage(null);
});

// verify checks the Blob that load returns. It ends any earlier check.
async function verify(name, load) {
  running?.abort();
  running = new AbortController();
  const { signal } = running;
  shown = undefined;
  $('source').textContent = `File: ${name}`;
  $('progress').removeAttribute('value');
  show('checking', 'Checking the draw', 'A large draw takes a while.');
  try {
    if (!crypto.subtle) throw new Error('Browsers compute hashes only on secure pages. Open this page with https.');
    const file = await load(signal);
    if (file.size > maxFileBytes) throw new Error('The file is larger than 256 MiB. Check it with "holdfast draw verify".');
    const draw = parse(await file.arrayBuffer());
    const groups = groupsOf(await rank(draw, (done) => {
      signal.throwIfAborted();
      $('progress').value = done;
      return nextTask();
    }));
    signal.throwIfAborted();
    groups.forEach(checkWinners);
    showDraw(draw, groups);
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof Fault) show('failed', 'The draw fails the check', error.message);
    else show('unchecked', 'The draw could not be checked', error.message);
  }
}

function showDraw(draw, groups) {
  shown = { commitment: draw.commitment, hasPublicValue: draw.public_value !== '', groups };
  $('group').replaceChildren();
  for (const group of groups) $('group').append(new Option(groupName(group)));
  $('groups').hidden = groups.length < 2;
  $('score').hidden = draw.entries.every(({ score }) => score === 0);
  $('public').textContent = draw.public_value
    ? `Check that ${quote(draw.public_source ?? 'the announced source')} gave the value ${quote(draw.public_value)}, ` +
      `and that the shop published the digest ${draw.digest} before that.`
    : 'The file has no public value. If the shop announced one, the file is not the real draw.';
  showVerdict();
  showPage(0);
  findEntry();
}

// Anyone can invent a consistent file, so only the buyer's own copy of the commitment verifies it.
// For that reason a link cannot fill in the commitment.
function showVerdict() {
  if (!shown) return;
  const published = $('commitment').value.trim().toLowerCase();
  if (!isHash(published)) {
    const next = published ? 'A commitment has 64 characters from 0 to 9 and a to f. Copy yours again.'
      : 'Enter the commitment to check that this is the draw that the shop announced.';
    show('consistent', 'The file is consistent', `The winners follow the ranking. ${next}`);
  } else if (published === shown.commitment) {
    const next = `Check your own entry${shown.hasPublicValue ? ', the public value and the digest' : ''} below.`;
    show('verified', 'The draw is verified', `The winners follow from the announced seed and the listed entries. ${next}`);
  } else {
    show('failed', 'The draw fails the check', `The file has another commitment: ${shown.commitment}.`);
  }
}

function showPage(page) {
  shown.page = page;
  const group = shown.groups[$('group').selectedIndex] ?? [];
  const first = page * rowsPerPage;
  $('summary').textContent = `${number(group.length)} entered, ${number(group.filter((e) => e.result === 'won').length)} won`;
  $('rows').replaceChildren();
  for (const [i, entry] of group.slice(first, first + rowsPerPage).entries()) {
    const row = $('rows').insertRow();
    if (entry === shown.own) row.setAttribute('aria-current', 'true');
    const score = $('score').hidden ? [] : [entry.score];
    for (const text of [number(first + i + 1), entry.id, entry.qty, ...score, results.get(entry.result)]) {
      row.insertCell().textContent = text;
    }
  }
  $('pages').hidden = group.length <= rowsPerPage;
  $('previous').disabled = page === 0;
  $('next').disabled = first + rowsPerPage >= group.length;
}

function findEntry() {
  const id = $('order').value.trim().toLowerCase();
  for (const [i, group] of shown.groups.entries()) {
    const at = group.findIndex((entry) => entry.id.toLowerCase() === id);
    if (at < 0) continue;
    shown.own = group[at];
    const place = [`${number(at + 1)} of ${number(group.length)}`, groupName(group)].filter(Boolean).join(' for ');
    $('entry').textContent = `Your entry has rank ${place}. Result: ${results.get(shown.own.result)}.`;
    $('group').selectedIndex = i;
    showPage(Math.floor(at / rowsPerPage));
    return;
  }
  shown.own = undefined;
  $('entry').textContent = id && 'No entry has this ID. If you entered before the draw and the ID is right, contact the shop.';
  showPage(shown.page);
}

// A link can name only a file of this site, so that a stranger's draw cannot pass as the shop's.
async function download(address, signal) {
  const url = new URL(address, location.href);
  const manually = 'Download the file, and choose it above.';
  if (url.origin !== location.origin || !url.protocol.startsWith('http')) {
    throw new Error(`The link names a file that is not on this site. ${manually}`);
  }
  try {
    const response = await fetch(url, { cache: 'no-cache', signal });
    if (!response.ok) throw new Error(`status ${response.status}`);
    return await response.blob();
  } catch (error) {
    throw new Error(`The file could not be loaded (${error.message}). ${manually}`);
  }
}

// The parameters are in the fragment, so that no server gets the order ID.
function followLink() {
  const link = new URLSearchParams(location.hash.slice(1));
  $('order').value = link.get('order') ?? '';
  if (link.get('file')) verify(link.get('file'), (signal) => download(link.get('file'), signal));
}

$('file').onchange = () => {
  const [file] = $('file').files;
  if (file) verify(file.name, () => file);
};
$('commitment').oninput = showVerdict;
$('order').oninput = findEntry;
$('group').onchange = () => showPage(0);
$('previous').onclick = () => showPage(shown.page - 1);
$('next').onclick = () => showPage(shown.page + 1);
addEventListener('hashchange', followLink);
followLink();
