// The panel of the Sale view for a SKU with a draw, a waitlist or waves.

import { card, h, table } from './dom.js';
import { compact, duration, moment, number } from './format.js';

// entryPanel returns null for a plain SKU, so that the chart has the room.
export function entryPanel({ watch: { sku }, now }) {
  const { draw, entries, waves } = sku;
  if (!draw && entries === 0 && waves.length === 0) return null;
  const onlyWaves = !draw && entries === 0;
  return card('allocation', draw ? 'Draw' : onlyWaves ? 'Waves' : 'Waitlist', draw && oversubscription(sku),
    !onlyWaves && [
      h('p.value', { id: 'entries' }, number(entries), ' ', h('small', entries === 1 ? 'entry waits' : 'entries wait')),
      h('ol.steps', { id: 'steps' }, steps(sku, now).map(stepItem)),
    ],
    waves.length > 0 && waveTable(waves, now));
}

// An entry can be for several units, so this is not the chance to win.
const oversubscription = ({ draw, entries, available }) => (draw.state === 'entering' || draw.state === 'sealed')
  && available > 0 && entries > available && `${compact(entries / available)} per unit`;

// when describes a time as a countdown, or as a time of day once it has passed.
const when = (time, now) => (Date.parse(time) > now ? `in ${duration((Date.parse(time) - now) / 1000)}` : `at ${moment(time, now)}`);

// steps returns the phases of the sale as [progress, title, text].
function steps(sku, now) {
  const { draw, closes_at: closesAt } = sku, passed = Date.parse(closesAt) <= now;
  // A freeze postpones the end of the entries beyond closes_at.
  const postponed = passed && sku.entries > 0, closed = passed && !postponed;
  const close = [closed ? 'done' : 'later', closed ? 'Remaining entries lost' : 'Remaining entries lose',
    postponed ? 'once any time in a freeze is made up' : when(closesAt, now)];
  if (!draw) return [[closed ? 'done' : 'now', 'Entries win by arrival', 'as units return'], close];
  if (draw.state === 'called_off') return [['failed', 'The draw is called off', `All entries lose ${when(closesAt, now)}.`]];
  const entering = draw.state === 'entering', drawn = draw.state === 'drawn';
  const periodEnd = draw.draw_at ? `${Date.parse(draw.draw_at) > now ? 'ends' : 'ended'} ${when(draw.draw_at, now)}` : 'starts with the first entry';
  return [
    [entering ? 'now' : 'done', 'Entry period', periodEnd],
    [entering ? 'later' : drawn ? 'done' : 'now', 'Draw', entering ? 'ranks all entries' : drawn ? 'the seed is published' : 'waits for the public value'],
    [!drawn ? 'later' : closed ? 'done' : 'now', 'Entries win by rank', 'unpaid units go to the next'],
    close,
  ];
}

const marks = { done: ['good', '✓'], now: ['available', '●'], later: ['muted', '○'], failed: ['bad', '✕'] };

function stepItem([progress, title, text]) {
  const [colour, symbol] = marks[progress];
  return h(`li.${progress}`, { 'aria-current': progress === 'now' && 'step' },
    h('span', { 'data-colour': colour, 'aria-hidden': 'true' }, symbol), h('b', title), h('span.note', text));
}

function waveTable(waves, now) {
  const row = (w) => {
    const open = !(Date.parse(w.opens_at) > now);
    return h('tr',
      h('th', { scope: 'row' }, w.name),
      h('td', { 'data-colour': open ? 'good' : 'muted' }, open ? 'open' : when(w.opens_at, now)),
      h('td.right', w.cap > 0 ? number(w.cap) : '–'),
      h('td.right', w.incentive > 0 ? number(w.incentive) : '–'));
  };
  return table('Waves', ['Wave', 'Opens', '#Cap', '#Incentive'], waves.map(row));
}
