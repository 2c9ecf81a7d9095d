// Charts. Shapes are SVG on a 100 x 100 grid that stretches to its box. Labels are HTML, so they
// do not stretch.

import { h } from './dom.js';
import { compact, percent, timeOfDay } from './format.js';

export const kinds = ['sold', 'held', 'available']; // from the bottom of the stack
const labelEm = (text) => 0.58 * text.length + 0.8;

const canvas = (...shapes) =>
  h('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, shapes);
const path = (points) => 'M' + points.map(([x, y]) => `${x.toFixed(2)} ${y.toFixed(2)}`).join('L');

// runs splits points at missing seconds, so that missing data is a visible gap.
function runs(points) {
  const all = [];
  points.forEach((p, i) => (p.t === points[i - 1]?.t + 1 ? all.at(-1).push(p) : all.push([p])));
  return all;
}

// meter draws a share between 0 and 1 as a bar.
export const meter = (share, colour) =>
  h('div.meter', { 'data-colour': colour }, h('i', { style: `width:${share > 0 ? 100 * Math.min(1, Math.max(0.02, share)) : 0}%` }));

// stockBar draws the counters side by side. The bar has a gap if they do not add up to the stock.
export function stockBar(sku, stock) {
  const label = kinds.map((kind) => `${percent(sku[kind] / (stock || 1))} ${kind}`).join(', ');
  return h('div.stock-bar', { role: 'img', 'aria-label': label },
    kinds.map((kind) => h(`i.${kind}`, { style: `width:${(100 * sku[kind]) / (stock || 1)}%` })));
}

// sparkline draws one field of the seconds. The scale starts at 0 and reaches at least floor.
export function sparkline(seconds, field, floor = 1) {
  const top = Math.max(floor, ...seconds.map((s) => s[field]));
  const from = seconds[0]?.t, span = seconds.at(-1)?.t - from || 1;
  return h('div.sparkline', canvas(runs(seconds).map((run) => {
    const line = run.map((s) => [(100 * (s.t - from)) / span, 94 - (88 * s[field]) / top]);
    const area = [[line[0][0], 100], ...line, [line.at(-1)[0], 100]];
    return [h('path.area', { d: path(area) }), h('path.line', { d: path(line) })];
  })));
}

export function columns(values) {
  const top = Math.max(1, ...values);
  return h('div.columns', values.map((v) => h(v ? 'i' : 'i.zero', { style: `height:${(100 * v) / top}%` })));
}

// stockChart stacks the counters of each point { t, sold, held, available } on a scale that ends at
// the stock. Times are Unix seconds, labelled relative to origin if there is an origin. size is the
// plot's size in em.
export function stockChart({ points, stock, origin, markers, size }) {
  const from = points[0].t, to = points.at(-1).t;
  const level = (p, layers) => kinds.slice(0, layers).reduce((units, kind) => units + p[kind], 0);
  const top = Math.max(1, stock, ...points.map((p) => level(p, 3)));
  const x = (t) => (100 * (t - from)) / (to - from);
  const y = (units) => 100 - (100 * units) / top;
  const edge = (run, layers) => run.map((p) => [x(p.t), y(level(p, layers))]);
  const shapes = runs(points).map((run) => [
    kinds.map((kind, i) => h(`path.area.${kind}`, { d: path([...edge(run, i + 1), ...edge(run, i).reverse()]) })),
    [1, 2].map((layers) => h('path.edge', { d: path(edge(run, layers)) })),
  ]);
  const visible = markers.filter((m) => m.t > from && m.t <= to).map((m) => ({ ...m, x: x(m.t) }));
  const summary = `Stock over time. Now ${kinds.map((kind) => `${points.at(-1)[kind]} ${kind}`).join(', ')}.`;
  return h('div.plot', { role: 'img', 'aria-label': summary },
    canvas(shapes),
    unitTicks(top).map((units) => h('span.y-tick', { style: `top:${y(units)}%` }, compact(units))),
    timeTicks(from, to, origin, size.width).map(([t, text]) => h('span.x-tick', { style: `left:${x(t)}%` }, text)),
    markerLabels(visible, size.width),
    kinds.map((kind, i) => areaLabel(kind, edge(points, i + 1), edge(points, i), visible, size)));
}

function unitTicks(top) {
  const power = 10 ** Math.max(0, Math.floor(Math.log10(top / 5)));
  const step = power * [1, 2, 5, 10].find((m) => top / (m * power) <= 6);
  return Array.from({ length: Math.floor(top / step) + 1 }, (_, i) => i * step);
}

function timeTicks(from, to, origin, width) {
  const most = width / (origin ? 4.5 : 7), zero = origin ?? 0, ticks = [];
  const step = [1, 2, 5, 10, 15, 30, 60, 120, 300].find((s) => (to - from) / s <= most) ?? 600;
  const elapsed = (s) => (step < 60 ? `${s} s` : `${s / 60} min`);
  for (let t = zero + Math.ceil((from - zero) / step) * step; t <= to; t += step) {
    // A time of day at the right edge would stick out.
    if (origin || ((to - t) / (to - from)) * width > 1.5) ticks.push([t, origin ? elapsed(t - origin) : timeOfDay(1000 * t)]);
  }
  return ticks;
}

// markerLabels puts each label before its line, or else after it. A marker without room for its
// label is omitted.
function markerLabels(markers, width) {
  const taken = [];
  const free = ([a, b]) => a >= -3 && b <= 100 + 200 / width && taken.every(([c, d]) => b <= c || a >= d);
  return markers.map(({ x, text, colour }) => {
    const length = (100 * labelEm(text)) / width;
    const place = [[x - length, x], [x, x + length]].find(free);
    if (place) taken.push(place);
    return place && h(`div.marker.${place[0] < x ? 'before' : 'after'}`, { style: `left:${x}%` },
      h('span', { 'data-colour': colour }, text));
  });
}

// areaLabel names an area at the rightmost place where the text fits and crosses no marker.
function areaLabel(text, upper, lower, markers, size) {
  const length = (100 * labelEm(text) * 1.2) / size.width, height = (100 * 1.6) / size.height;
  for (let right = 98; right > length; right -= 4) {
    const left = right - length;
    const below = (_, i) => (upper[i + 1] ?? upper[i])[0] > left && (upper[i - 1] ?? upper[i])[0] < right;
    const ceiling = Math.max(...upper.filter(below).map((p) => p[1]));
    const floor = Math.min(...lower.filter(below).map((p) => p[1]));
    if (floor - ceiling >= height && !markers.some((m) => m.x > left && m.x < right)) {
      return h('span.area-label', { style: `right:${100 - right}%;top:${(floor + ceiling) / 2}%` }, text);
    }
  }
  return null;
}
