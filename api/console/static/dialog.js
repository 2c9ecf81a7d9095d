// The dialog that confirms an action. The page has one dialog element, which all views share.

import { errorText, keepDoubt } from './api.js';
import { h, render, submitButton } from './dom.js';

const dialog = document.getElementById('dialog');
let current; // identifies the open dialog, so that a late response cannot draw into another
const unresolved = new Map(); // by action.subject, a function that shows the dialog again

function show(...content) {
  dialog.replaceChildren();
  render(dialog, content);
  if (dialog.open) dialog.querySelector('input, button').focus(); // The focused element is gone.
  else dialog.showModal();
}

// ask shows the dialog of an action. action.run gets the form's values and returns the text of the
// notice. The dialog stays open until the action has succeeded or the operator closes it.
// action.fields may be a function of the form's values. action.errors replaces the API's text for
// some codes, where that text names routes instead of buttons. action.dismiss replaces "Cancel".
// An action with next instead of run changes nothing, and returns the action that follows it.
// An action that must not run twice has a subject. While its outcome is pending or unknown, ask
// shows its dialog instead of a new one with that subject, which could have another idempotency key.
export function ask(state, action) {
  if (unresolved.has(action.subject)) return unresolved.get(action.subject)();
  let busy = false, error = null;
  let typed = {};
  let values; // kept after an unknown outcome, so that a retry repeats the same request
  const onsubmit = async (event) => {
    event.preventDefault();
    if (busy) return;
    if (!error?.unknown) values = Object.fromEntries(new FormData(event.target));
    if (action.subject) unresolved.set(action.subject, resume);
    busy = true;
    update();
    try {
      if (action.next) {
        const next = await action.next(values).catch((e) => Promise.reject(Object.assign(e, { unknown: false })));
        if (current === action && dialog.open) ask(state, next);
        return;
      }
      const notice = await action.run({ ...values, reason: values.reason || undefined });
      unresolved.delete(action.subject);
      if (current === action) dialog.close();
      state.notify(notice);
    } catch (problem) {
      problem.message = action.errors?.[problem.code]?.(problem.body) ?? problem.message;
      error = keepDoubt(error, problem);
      if (!error.unknown) unresolved.delete(action.subject);
      if (current !== action || !dialog.open) state.notify(`${action.button}: ${errorText(error)}`);
    }
    busy = false;
    update();
  };
  const oninput = (event) => {
    typed = Object.fromEntries(new FormData(event.currentTarget));
    update();
  };
  const describe = () => h('form', { onsubmit, oninput },
    h('h2', { id: 'dialog-title' }, action.title),
    h('p', action.effect),
    h('fieldset', { disabled: Boolean(error?.unknown) },
      typeof action.fields === 'function' ? action.fields(typed) : action.fields,
      !action.noReason && h('label', h('span', 'Reason ', h('span.note', action.needsReason ? 'for the audit log' : 'for the audit log, optional')),
        h('input', { name: 'reason', maxlength: 256, autocomplete: 'off', required: action.needsReason }))),
    h('p.error', { role: 'alert' }, error && errorText(error)),
    h('div.buttons',
      h('button', { type: 'button', autofocus: action.irreversible, onclick: () => dialog.close() }, error?.unknown ? 'Close' : action.dismiss ?? 'Cancel'),
      submitButton(action, busy, error)));
  const update = () => current === action && render(dialog, describe());
  const resume = () => {
    current = action;
    show(describe());
    for (const input of dialog.querySelectorAll('[name]')) {
      if (input.type === 'checkbox') input.checked = input.name in values;
      else input.value = values[input.name] ?? '';
    }
  };
  current = action;
  show(describe());
}

// askAfter is ask for an action that needs data first. failure is the title if that data is missing.
export async function askAfter(state, failure, prepare) {
  const { view } = state;
  const { action, error } = await prepare().then((a) => ({ action: a }), (e) => ({ error: e }));
  if (dialog.open || state.view !== view || !state.watch) return; // The operator has moved on.
  if (error) inform(failure, h('p.error', error.message));
  else ask(state, action);
}

export function inform(title, ...content) {
  current = null;
  show(h('h2', { id: 'dialog-title' }, title), content,
    h('div.buttons', h('button', { onclick: () => dialog.close() }, 'Close')));
}

export const closeDialog = () => dialog.close();
