// A message at the edge of the page. Screen readers announce it.

import { h, redraw } from './dom.js';
import { button } from './parts.js';

/** @import { Level } from './parts.js' */

const SUCCESS_MS = 6000;

/** @type {{level: Level, text: string} | undefined} */
let current;

/** A success disappears by itself. @param {Level} level @param {string} text */
export function announce(level, text) {
  const message = (current = { level, text });
  redraw();
  if (level !== 'good') return;
  setTimeout(() => {
    if (current === message) current = undefined;
    redraw();
  }, SUCCESS_MS);
}

export function toastView() {
  const dismiss = button('Dismiss', () => (current = undefined), 'quiet');
  return h('div.toasts', { role: 'status' }, current && h('div.toast', { class: current.level }, h('span', current.text), dismiss));
}
