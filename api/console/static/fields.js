// The types of a form's fields. A field is { name, label, type, help, disabled }. A choice also has
// choices, an object has members, and a list has members, maxItems and the name of an item.
//
// A value is what the API has, and a draft is what the user has typed. Each type has:
//
//   empty                      the value of a field without input
//   draft(value, field)        the draft of a value
//   parse(draft, field, path)  the inverse, or undefined without input; it throws an InputError
//   text(value, field)         the value in a sentence
//   input(slot, attributes)    its controls; see describeField
//
// The types check only the syntax. All rules are the server's.

import { h } from './dom.js';
import { moment, number, words, zoneAt, zoneName } from './format.js';

export class InputError extends Error {
  // path names the input like the API does, for example variants[2].stock.
  constructor(path, message) {
    super(message);
    this.path = path;
  }
}

const unitMs = { days: 86400000, hours: 3600000, minutes: 60000, seconds: 1000, ms: 1 };
const pad = (n, digits = 2) => String(n).padStart(digits, '0');

const textInput = (value, set, attributes) => h('input', {
  type: 'text', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false', ...attributes, value, oninput: (event) => set(event.target.value),
});
const select = (choices, chosen, set, attributes) => h('select', { ...attributes, oninput: (event) => set(event.target.value) },
  choices.map((value) => h('option', { value, selected: value === chosen }, words(value))));

// wholeNumber rejects separators, because 1.000 and 1,000 mean different numbers in different places.
function wholeNumber(typed, path, factor = 1) {
  if (typed.trim() === '') return undefined;
  if (!/^\d+$/.test(typed.trim())) throw new InputError(path, 'Enter a whole number, with digits only.');
  if (!Number.isSafeInteger(typed * factor)) throw new InputError(path, 'This number is too large.');
  return typed * factor;
}

function localTime(time) {
  const t = new Date(time), seconds = t.getSeconds() ? `:${pad(t.getSeconds())}` : '';
  return `${pad(t.getFullYear(), 4)}-${pad(t.getMonth() + 1)}-${pad(t.getDate())}T${pad(t.getHours())}:${pad(t.getMinutes())}${seconds}`;
}

// The hint has UTC too, because an hour occurs twice when summer time ends.
function zoneHint(typed) {
  const time = new Date(typed);
  if (Number.isNaN(time.getTime()) || zoneName === 'UTC') return `Time zone ${zoneName}`;
  return `${zoneName} (${zoneAt(time)}) · ${time.toISOString().slice(0, 16).replace('T', ' ')} UTC`;
}

export const types = {
  text: {
    empty: '',
    draft: (value) => value ?? '',
    parse: (typed) => typed.trim() || undefined,
    text: (value) => value || 'empty',
    input: ({ draft, set }, attributes) => textInput(draft, set, attributes),
  },
  integer: {
    empty: 0,
    draft: (value) => String(value ?? ''),
    parse: (typed, _, path) => wholeNumber(typed, path),
    text: number,
    input: ({ draft, set }, attributes) => textInput(draft, set, { ...attributes, inputmode: 'numeric' }),
  },
  boolean: {
    empty: false,
    draft: Boolean,
    parse: Boolean,
    text: (on) => (on ? 'on' : 'off'),
    input: ({ draft, set }, attributes) => h('input', { ...attributes, type: 'checkbox', checked: draft, oninput: (event) => set(event.target.checked) }),
  },
  choice: {
    draft: String,
    parse: String,
    text: words,
    input: ({ field, draft, set }, attributes) => select(field.choices, draft, set, attributes),
  },
  duration: {
    empty: 0,
    draft(ms) {
      const unit = ms ? Object.keys(unitMs).find((name) => ms % unitMs[name] === 0) : 'minutes';
      return { count: ms == null ? '' : String(ms / unitMs[unit]), unit };
    },
    parse: ({ count, unit }, _, path) => wholeNumber(count, path, unitMs[unit]),
    text(ms) {
      const { count, unit } = types.duration.draft(ms);
      return ms ? `${number(count)} ${count === '1' && unit !== 'ms' ? unit.slice(0, -1) : unit}` : '0';
    },
    input: ({ field, path, draft, set }, attributes) => h('div.with-unit',
      textInput(draft.count, (count) => set({ ...draft, count }), { ...attributes, inputmode: 'numeric' }),
      select(Object.keys(unitMs), draft.unit, (unit) => set({ ...draft, unit }),
        { name: `${path}:unit`, disabled: field.disabled, 'aria-label': `Unit of ${field.label}` })),
  },
  time: {
    empty: null,
    draft: (value) => (value ? localTime(value) : ''),
    parse(typed, _, path) {
      if (!typed) return undefined;
      const toMinutes = (text) => text.slice(0, 16);
      if (toMinutes(localTime(typed)) !== toMinutes(typed)) throw new InputError(path, `This time does not exist in ${zoneName}.`);
      return new Date(typed).toISOString();
    },
    text: (value) => (value ? moment(value, 0) : 'not set'),
    input: ({ draft, set }, attributes) => [
      textInput(draft, set, { ...attributes, type: 'datetime-local', step: 'any', max: '9999-12-31T23:59' }), h('p.note.zone', zoneHint(draft))],
  },
  object: {
    empty: {},
    draft: (value, { members }) => Object.fromEntries(members.map((m) => [m.name, types[m.type].draft(value?.[m.name])])),
    parse: (draft, { members }, path) => Object.fromEntries(members.map((m) => [m.name, types[m.type].parse(draft[m.name], m, `${path}.${m.name}`)])),
    text: (value, { members }) => members.filter((m) => m.name in value).map((m) => `${m.label}: ${types[m.type].text(value[m.name])}`).join(', ') || 'off',
    input: ({ field, path, draft, set, errors }) => h('div.members', field.members.map((m) => describeField({
      field: m, path: `${path}.${m.name}`, draft: draft[m.name], set: (typed) => set({ ...draft, [m.name]: typed }), errors,
    }))),
  },
  list: {
    empty: [],
    draft: (items, field) => (items ?? []).map((item) => types.object.draft(item, field)),
    parse: (rows, field, path) => rows.map((row, i) => types.object.parse(row, field, `${path}[${i}]`)),
    text: (items) => number(items.length),
    input: listInput,
  },
};

export const focusField = (path) => document.getElementById(`field-${path}`)?.focus();

function listInput(slot) {
  const { field, path, draft: rows, set } = slot;
  const add = () => {
    set([...rows, types.object.draft({}, field)]);
    focusField(`${path}[${rows.length}].${field.members[0].name}`);
  };
  // After a removal, the next row's button is below the second click of a double click.
  const remove = (event, i) => event.detail < 2 && set(rows.toSpliced(i, 1));
  const row = (draft, i) => h('div.item', { role: 'group', 'aria-label': `${field.item} ${i + 1}`, onpaste: (event) => pasteRows(event, slot, i) },
    types.object.input({ ...slot, path: `${path}[${i}]`, draft, set: (typed) => set(rows.with(i, typed)) }),
    !field.disabled && h('button.small', { type: 'button', 'aria-label': `Remove ${field.item} ${i + 1}`, onclick: (event) => remove(event, i) }, '✕'));
  return [
    h('div.items', rows.map(row)),
    field.disabled ? rows.length === 0 && h('p', 'None')
      : h('button.small', { id: `add-${field.item}`, type: 'button', disabled: rows.length >= field.maxItems, onclick: add }, `Add a ${field.item}`),
  ];
}

// pasteRows replaces a row by the cells of a spreadsheet, which the clipboard separates with tabs.
function pasteRows(event, { field, draft: rows, set }, at) {
  const lines = event.clipboardData.getData('text').split(/\r?\n/).filter((line) => line.trim()).map((line) => line.split('\t'));
  const plain = field.members.every((m) => m.type === 'text' || m.type === 'integer');
  if (!plain || lines.flat().length < 2) return;
  event.preventDefault();
  if (rows.length - 1 + lines.length > field.maxItems) {
    set(rows, `Nothing was pasted. Save at most ${number(field.maxItems)} at once, or use holdfast sku import.`);
    return;
  }
  set(rows.toSpliced(at, 1, ...lines.map((cells) => Object.fromEntries(field.members.map((m, i) => [m.name, cells[i] ?? ''])))));
}

// describeField returns a field with its label, its help and its error. slot.set(draft, error)
// replaces the draft, and slot.errors has the form's messages by path.
export function describeField(slot, remark) {
  const { field, path, errors } = slot, id = `field-${path}`, error = errors[path];
  const label = [field.label, field.immutable && h('span.tag', 'fixed at creation')];
  const attributes = { id, name: path, disabled: field.disabled, 'aria-describedby': `${id}-error ${id}-help` };
  const input = types[field.type].input(slot, { ...attributes, 'aria-invalid': error && 'true' });
  const help = h('p.note', { id: `${id}-help` }, field.help), problem = h('p.error', { id: `${id}-error` }, error);
  if (field.members) return h('fieldset.field.wide', { ...attributes, tabindex: -1 }, h('legend', label), help, problem, input, remark);
  return h(`div.field.type-${field.type}`, h('label', { for: id, title: path }, label), input, problem, help, remark);
}
