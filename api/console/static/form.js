// Forms that edit stored values. A form sends only the fields that the user has changed, and shows
// each error at its field.

import { errorText, keepDoubt } from './api.js';
import { h, submitButton } from './dom.js';
import { describeField, focusField, InputError, types } from './fields.js';
import { plural } from './format.js';

const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);
const draftOf = (field, value) => types[field.type].draft(value, field);
const textOf = (field, value) => types[field.type].text(value, field);
const valueOf = (field, draft) => types[field.type].parse(draft, field, field.name) ?? types[field.type].empty;

export class Form {
  // base has the values that the user has seen. That of an edited field stays until a save, so that
  // the save can detect a colleague's change.
  base = {};
  drafts = {};
  errors = {}; // messages by path
  failure = null; // of the last save; while its outcome is unknown, the input is locked
  busy = false;
  reason = '';

  constructor(fields, values = {}) {
    this.fields = fields;
    this.reset(values);
  }

  reset(values) {
    for (const field of this.fields) this.#take(field, values[field.name]);
    Object.assign(this, { errors: {}, failure: null, reason: '' });
  }

  #take(field, value) {
    this.base[field.name] = value;
    this.drafts[field.name] = draftOf(field, value);
  }

  // edited compares drafts, because a draft can be less precise than its value, as that of a time is.
  get edited() {
    return this.fields.filter((field) => !same(this.drafts[field.name], draftOf(field, this.base[field.name])));
  }

  // follow shows the stored values in the fields that the user has not edited.
  follow(values) {
    const { edited } = this;
    for (const field of this.fields) {
      if (!edited.includes(field)) this.#take(field, values[field.name]);
    }
  }

  // rejectConflicts throws if someone else has given an edited field another value. The user then
  // sees that value, so the next save may replace it.
  rejectConflicts(values) {
    const conflicts = this.edited.filter((f) => !same(values[f.name], this.base[f.name]) && !same(values[f.name], valueOf(f, this.drafts[f.name])));
    this.follow(values);
    for (const { name } of this.edited) this.base[name] = values[name];
    for (const field of conflicts) {
      this.errors[field.name] = `Someone else changed this to ${textOf(field, values[field.name])}. Save again to replace that, or undo your change.`;
    }
    if (conflicts.length > 0) throw new InputError(conflicts[0].name, this.errors[conflicts[0].name]);
  }

  async #submit(state, save) {
    if (this.busy) return;
    const page = location.hash;
    Object.assign(this, { busy: true, errors: {} });
    state.draw();
    try {
      const changes = Object.fromEntries(this.edited.map((field) => [field.name, valueOf(field, this.drafts[field.name])]));
      const notice = await save(changes, this.reason || undefined);
      this.failure = null;
      state.notify(notice);
    } catch (error) {
      this.failure = error instanceof InputError ? error : this.#atField(keepDoubt(this.failure, error));
      if (this.failure.path) this.errors[this.failure.path] = this.failure.message;
      if (location.hash !== page) state.notify(`Saving failed. ${errorText(this.failure)}`);
    }
    this.busy = false;
    state.draw();
    focusField(this.failure?.path);
  }

  // atField turns a problem that names an input into an InputError with the form's labels and units.
  #atField(problem) {
    const { field: path, reason = 'is required' } = problem.body ?? {};
    if (problem.unknown || !document.getElementById(`field-${path}`)) return problem;
    const named = (name) => this.fields.flatMap((f) => [f, ...f.members ?? []]).find((f) => f.name === name);
    const field = named(path.split('.').at(-1));
    let text = reason.replace(/\b[a-z]+(_[a-z]+)+\b/g, (name) => (named(name) ? `“${named(name).label}”` : name));
    if (field.type === 'duration') text = text.replace(/\b\d+\b/g, (ms) => textOf(field, Number(ms)));
    return new InputError(path, `${field.label} ${text}.`);
  }

  #describeField(state, field, creates) {
    const { name } = field;
    const set = (draft, error) => {
      if (this.busy) return;
      this.drafts[name] = draft;
      this.errors = Object.fromEntries(Object.entries(this.errors).filter(([path]) => path.split(/[.[]/)[0] !== name));
      this.errors[name] = error;
      this.failure = null;
      state.draw();
    };
    const undo = () => {
      set(draftOf(field, this.base[name]));
      focusField(name);
    };
    const remark = !creates && this.edited.includes(field) && h('p.was', `Was ${textOf(field, this.base[name])} · `,
      h('button.link', { type: 'button', onclick: undo, 'aria-label': `Undo ${field.label}` }, 'Undo'));
    return describeField({ field, path: name, draft: this.drafts[name], set, errors: this.errors }, remark);
  }

  // describe returns the form, with a section for each group of fields. action.save(changes, reason)
  // returns the text of the notice, and action.effect describes it beforehand. action.creates is set
  // if there are no earlier values, and action.readOnly if the key cannot save.
  describe(state, action) {
    const { creates, readOnly, save, hidden = [] } = action;
    const onsubmit = (event) => {
      event.preventDefault();
      if (creates || this.edited.length > 0) this.#submit(state, save);
    };
    const shown = this.fields.filter((field) => !hidden.includes(field.name));
    const disabled = Boolean(readOnly || this.busy || this.failure?.unknown);
    const section = (group) => h('section.card.group', h('h2', group),
      h('fieldset.fields', { disabled }, shown.filter((field) => field.group === group).map((field) => this.#describeField(state, field, creates))));
    return h('form.settings', { onsubmit },
      // A creation cannot be undone. This default button keeps Enter from submitting a half-filled form.
      creates && h('button', { disabled: true, hidden: true }),
      readOnly && h('p.note', 'Only a key with the role admin can change these settings.'),
      [...new Set(shown.map((field) => field.group))].map(section),
      (this.edited.length > 0 || action.alwaysOffered) && this.#saveBar(action, disabled));
  }

  #saveBar(action, disabled) {
    const { failure } = this;
    const oninput = (event) => { this.reason = event.target.value; };
    return h('div.card.save-bar',
      h('div',
        h('p.error', { role: 'alert' }, failure && (failure.path ? 'Not saved. See the marked field.' : errorText(failure))),
        !failure && h('p', !action.creates && h('b', `${plural(this.edited.length, 'unsaved change')}. `), action.effect)),
      !action.creates && h('input', {
        name: 'why', maxlength: 256, autocomplete: 'off', placeholder: 'Reason, optional', 'aria-label': 'Reason for the audit log', value: this.reason, disabled, oninput,
      }),
      submitButton({ id: 'save', ...action }, this.busy, failure));
  }
}
