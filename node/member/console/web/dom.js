// Describes the page as a tree of views, and changes the document to match it.
//
// # Invariants
//
// - A string becomes a text node, with escapes for its invisible characters. It is never parsed as markup.
// - An element stays in place while its view has the same key, or the same position if it has no key. So a refresh keeps the focus, the
//   selection, the scroll positions and the text in fields.

import { escapeInvisible } from './escapes.js';

/** @typedef {View | string | number | false | null | undefined | Children} Child */
/** @typedef {Child[]} Children */
/**
 * Attributes and event handlers. `key` identifies an item of a list. `mounted` is called once, when the element is in the document.
 * `value` is written to a field only when it differs from that of the previous view.
 * @typedef {{key?: string, mounted?: (element: any) => void, [name: string]: string | number | boolean | undefined | Handler}} Properties
 */
/** @typedef {(event: any) => void} Handler */

const SVG = 'http://www.w3.org/2000/svg';

export class View {
  /** @param {string} tag @param {Properties} properties @param {Child[]} children */
  constructor(tag, properties, children) {
    this.tag = tag;
    this.properties = properties;
    this.children = children;
  }
}

/** @type {WeakMap<Node, View>} */
const views = new WeakMap();
/** @type {WeakMap<Element, Map<string, Element | Text>>} */
const childNodes = new WeakMap();
/** @type {(() => void)[]} */
const mounts = [];
let draw = () => {};
let isScheduled = false;

/**
 * Describes an element, as in `h('a.button', { href }, 'Open')`.
 * @param {string} selector The tag, and classes after dots.
 * @param {Properties | Child} [first]
 * @param {...Child} rest
 */
export function h(selector, first, ...rest) {
  const [tag, ...classes] = selector.split('.');
  const hasProperties = typeof first === 'object' && first !== null && !(first instanceof View) && !Array.isArray(first);
  const properties = hasProperties ? first : {};
  const className = [...classes, properties.class].filter(Boolean).join(' ') || undefined;
  return new View(tag, { ...properties, class: className }, hasProperties ? rest : [first, ...rest]);
}

/** Shows the result of `view` in `root`, now and after each `redraw`. @param {Element} root @param {() => Child} view */
export function mount(root, view) {
  draw = () => {
    isScheduled = false;
    updateChildren(root, [view()]);
    for (const mounted of mounts.splice(0)) mounted();
  };
  draw();
}

/** Draws the page before the next frame. Event handlers need not call it. */
export function redraw() {
  if (!isScheduled) requestAnimationFrame(draw);
  isScheduled = true;
}

/**
 * Returns a function that repeats its last result while its arguments stay the same. Drawing skips a view that is repeated.
 * @template {unknown[]} Arguments
 * @template Result
 * @param {(...values: Arguments) => Result} compute
 * @returns {(...values: Arguments) => Result}
 */
export function memo(compute) {
  /** @type {{values: Arguments, result: Result} | undefined} */
  let last;
  return (...values) => {
    if (!last || last.values.some((value, index) => value !== values[index])) last = { values, result: compute(...values) };
    return last.result;
  };
}

/** @param {Child[]} children @param {string} path @param {Map<string, View | string>} flat */
function flatten(children, path, flat) {
  children.forEach((child, index) => {
    if (Array.isArray(child)) {
      flatten(child, `${path}${index}.`, flat);
    } else if (child instanceof View) {
      const key = `${path}${child.tag}=${child.properties.key}`;
      flat.set(child.properties.key === undefined || flat.has(key) ? `${path}${index}${child.tag}` : key, child);
    } else if (child || child === 0) {
      flat.set(`${path}${index}`, escapeInvisible(String(child)));
    }
  });
  return flat;
}

/** @param {Element} parent @param {Child[]} children */
function updateChildren(parent, children) {
  const [old, nodes] = [childNodes.get(parent), new Map()];
  for (const [key, child] of flatten(children, '', new Map())) {
    const node = old?.get(key) ?? create(parent, child);
    if (node instanceof Element && child instanceof View) update(node, child);
    else if (node.nodeValue !== child) node.nodeValue = String(child);
    nodes.set(key, node);
  }
  for (const [key, node] of old ?? []) if (!nodes.has(key)) node.remove();
  childNodes.set(parent, nodes);

  let next = parent.firstChild;
  for (const node of nodes.values()) {
    // A node that is moved loses the focus and the selection, so the others move around it.
    if (node === next || (node.parentNode && isInUse(node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Node} node */
function isInUse(node) {
  const selection = getSelection();
  return node.contains(selection?.type === 'Range' ? selection.anchorNode : null) || node.contains(document.activeElement);
}

/** @param {Element} parent @param {View | string} child */
function create(parent, child) {
  if (typeof child === 'string') return new Text();
  const isPicture = child.tag === 'svg' || parent.namespaceURI === SVG;
  const element = isPicture ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
  const { mounted } = child.properties;
  if (mounted) mounts.push(() => mounted(element));
  return element;
}

/** @param {Element} element @param {View} view */
function update(element, view) {
  const previous = views.get(element);
  if (previous === view) return;
  views.set(element, view);
  updateChildren(element, view.children);
  for (const name of Object.keys({ ...previous?.properties, ...view.properties })) {
    const [old, value] = [previous?.properties[name], view.properties[name]];
    if (old === value || name === 'key' || name === 'mounted') continue;
    if (name.startsWith('on')) element.addEventListener(name.slice(2), dispatch);
    else if (name === 'value' && 'value' in element) element.value = value ?? '';
    else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? '' : escapeInvisible(String(value)));
  }
}

/** @param {Event} event */
function dispatch(event) {
  const handler = views.get(/** @type {Node} */ (event.currentTarget))?.properties[`on${event.type}`];
  if (typeof handler === 'function') handler(event);
  redraw();
}
