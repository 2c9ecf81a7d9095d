// Lists that the API returns in pages: reading them, turning their pages, and saving them as CSV.

import { call } from './api.js';
import { h, pagerBar } from './dom.js';
import { number } from './format.js';

export const pageSize = 25;
const maxLimit = 1000;

// search is for reads that scan. Its timeout is below that of call().
export const search = (path, query) => call('GET', `${path}?${new URLSearchParams(query)}`,
  { headers: { 'Request-Timeout-Ms': 8000 } });

// Listing collects the rows of several sources, one source after the other. A source is a function
// from { limit, cursor } to { rows, cursor }. Its pages may be short or empty.
export class Listing {
  rows = [];
  page = 0;
  error = null;
  reading = null; // a promise while requests run
  #wanted = 0;
  #cursor;

  // changed runs after each response, and returns false if the rows are no longer needed.
  constructor(sources, changed) {
    this.sources = sources;
    this.changed = changed;
  }

  get complete() { return this.sources.length === 0; }

  get shown() { return this.rows.slice(this.page * pageSize, (this.page + 1) * pageSize); }

  // fill reads until there are count rows. After an error, it continues where it has stopped.
  fill(count = this.#wanted) {
    this.#wanted = count;
    this.error = null;
    this.reading ??= this.#read().catch((error) => { this.error = error; }).then(() => {
      this.reading = null;
      this.changed();
    });
    return this.reading;
  }

  async #read() {
    while (!this.complete && this.rows.length < this.#wanted) {
      const limit = Math.min(maxLimit, Math.max(4 * pageSize, this.#wanted - this.rows.length));
      const { rows, cursor } = await this.sources[0]({ limit, ...(this.#cursor && { cursor: this.#cursor }) });
      this.rows.push(...rows);
      this.#cursor = cursor;
      if (!cursor) this.sources.shift();
      if (this.changed() === false) return;
    }
  }

  // turn reads one row beyond the page, which shows whether there is a next page.
  turn(page) {
    this.page = page;
    this.fill(Math.max(this.#wanted, (page + 1) * pageSize + 1));
    this.changed();
  }
}

// openListing returns a Listing that draws the page, and stops when the operator leaves the view.
export function openListing(state, sources) {
  const name = state.view, view = state[name];
  return new Listing(sources, () => {
    state.draw();
    return state.view === name && state[name] === view;
  });
}

// listingBody describes a page of rows or the reason why there is none, and the pager.
export function listingBody(list, describeRows, emptyText) {
  if (!list) return h('p.placeholder', 'Searching…');
  const { rows, shown, page, error, complete, reading } = list;
  const first = page * pageSize, last = first + shown.length;
  const range = `${number(first + 1)}–${number(last)} of ${complete ? '' : 'at least '}${number(rows.length)}`;
  return [
    h('p.error', { role: 'alert' }, error && [`The list is incomplete. ${error.message} `,
      h('button.small', { id: 'again', onclick: () => list.turn(page) }, 'Try again')]),
    shown.length > 0 ? describeRows(shown) : !error && h('p.placeholder', complete ? emptyText : 'Searching…'),
    rows.length > 0 && pagerBar([range, reading && ', searching…'],
      page > 0 && (() => list.turn(page - 1)), last < rows.length && (() => list.turn(page + 1))),
  ];
}

// Buyers choose texts such as their name, and a spreadsheet runs a cell that starts like a formula.
// An apostrophe prevents that. Where a semicolon separates cells, one also starts after each.
function csvCell(value) {
  if (typeof value !== 'string') return value ?? '';
  const inert = value.replace(/(^|;)(?=[\s"]*[=+\-@＝＋－＠])/g, "$1'");
  return `"${inert.replaceAll('"', '""')}"`;
}

// saveCSV downloads the named members of the rows. Excel needs the byte order mark to read UTF-8.
export function saveCSV(name, now, columns, rows) {
  const lines = [columns, ...rows.map((row) => columns.map((column) => csvCell(row[column])))];
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob(['\ufeff', lines.join('\r\n'), '\r\n'], { type: 'text/csv' }));
  link.download = `${name}-${new Date(now).toISOString().replace(/:|\.\d+/g, '')}.csv`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60000);
}
