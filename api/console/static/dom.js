// Views describe elements with h(), and render() updates the page in place, which preserves focus
// and selection. Strings become text nodes: nothing here parses HTML.

class Description {
  constructor(selector, attributes, children) {
    Object.assign(this, { selector, attributes, children });
  }
}

// h describes an element, for example h('a.link', { href }, 'text'). The attributes are optional.
// Children may be nested arrays; null, undefined and false are empty.
export function h(selector, ...children) {
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  return new Description(selector, attributes, children);
}

const svgTags = new Set(['svg', 'path']);
const descriptions = new WeakMap();

// render makes the children of parent match a description.
export function render(parent, ...children) {
  const wanted = children.flat(Infinity);
  wanted.forEach((child, i) => {
    const old = parent.childNodes[i];
    const node = child instanceof Description ? element(old, child) : text(old, child);
    if (!old) parent.append(node);
    else if (node !== old) old.replaceWith(node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

function text(old, value) {
  const data = value === false ? '' : String(value ?? '');
  if (!(old instanceof Text)) return new Text(data);
  if (old.data !== data) old.data = data;
  return old;
}

function element(old, description) {
  const reusable = descriptions.get(old)?.selector === description.selector;
  const node = reusable ? old : create(description.selector);
  const before = descriptions.get(node)?.attributes ?? {};
  for (const name in { ...before, ...description.attributes }) {
    const value = description.attributes[name];
    if (value === before[name]) continue;
    if (name.startsWith('on')) node[name] = value;
    else if (name === 'style') node.style.cssText = value ?? ''; // The CSP forbids the attribute.
    else if (name === 'value' && node.matches('input, textarea')) setValue(node, String(value ?? ''));
    else if (name === 'selected' || name === 'checked') node[name] = value;
    else if (value === false || value == null) node.removeAttribute(name);
    else node.setAttribute(name, value === true ? '' : value);
  }
  descriptions.set(node, description);
  render(node, description.children);
  return node;
}

// Assigning the current value would clear a half-typed number or date, whose value is empty.
function setValue(input, value) {
  if (input.value !== value) input.value = value;
}

function create(selector) {
  const [tag, ...classes] = selector.split('.');
  const node = svgTags.has(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  if (classes.length) node.setAttribute('class', classes.join(' '));
  return node;
}

// card describes a panel. The note follows the title.
export function card(name, title, note, ...content) {
  return h(`section.card.${name}`, h('div.card-head', h('h2', title), note && h('div.note', note)), content);
}

// table describes a table that scrolls if it is too wide. A heading that starts with # is the
// heading of a numeric column.
export function table(label, headings, rows) {
  const heading = (name) => h(name[0] === '#' ? 'th.right' : 'th', { scope: 'col' }, name.replace(/^#/, ''));
  return h('div.scroll', { tabindex: 0, role: 'group', 'aria-label': label },
    h('table', h('thead', h('tr', headings.map(heading))), h('tbody', rows)));
}

// pagerBar describes the bar below a list. previous and next turn the page, and are falsy at the
// ends. The buttons use aria-disabled, because a disabled button would lose the keyboard's focus.
export function pagerBar(range, previous, next) {
  const button = (id, label, turn) => {
    const onclick = () => {
      if (!turn) return;
      turn();
      scrollTo(0, 0);
    };
    return h('button', { id, onclick, 'aria-disabled': !turn && 'true' }, label);
  };
  return h('div.pager', h('span.note', { id: 'range', role: 'status' }, range),
    button('previous', 'Previous', previous), button('next', 'Next', next));
}

export const pill = ([colour, symbol, label], id) => h('span.pill', { id, 'data-colour': colour },
  h('span', { 'aria-hidden': 'true' }, symbol), label);

// submitButton ignores the second click of a double click, whose first click may have opened the form.
export const submitButton = ({ button, danger, id = 'submit' }, busy, error) => h(danger ? 'button.danger' : 'button.primary',
  { id, 'aria-disabled': busy && 'true', onclick: (event) => event.detail < 2 },
  busy ? 'Sending…' : error?.unknown ? 'Retry' : button);

export const brand = () => h('div.brand', h('img', { src: 'console/logo.svg', alt: '' }), 'Holdfast');
