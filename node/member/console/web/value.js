// Shows a value as JSON, as text, or in hexadecimal.

import { hex, toArray, toText } from './bytes.js';
import { h, memo } from './dom.js';
import { size } from './format.js';
import { indented, isDocument } from './json.js';
import { button, choice, cut, empty, marked } from './parts.js';

/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */

/** @typedef {'JSON' | 'Text' | 'Hex'} Format */

/** Limits on what is drawn. The download has the whole value. */
const [TEXT_BYTES, BINARY_BYTES, JSON_LENGTH] = [32 << 10, 4 << 10, 32 << 10];
const ROW_BYTES = 16;

export class ValueView {
  /** @type {Format | undefined} */
  #chosen;
  #formats = memo(formatsOf);
  #content = memo(content);

  /** @param {Bytes} value */
  view(value) {
    if (value === '') return empty('The value is empty.');
    const formats = this.#formats(value);
    const format = formats.find((it) => it === this.#chosen) ?? formats[0];
    const tools = [
      choice('Format', formats, format, (chosen) => (this.#chosen = chosen)),
      button('Download', () => download(value), 'quiet'),
    ];
    return [h('div.tools', tools), this.#content(value, format)];
  }
}

/** The formats that fit a value, best first. @param {Bytes} value @returns {Format[]} */
function formatsOf(value) {
  const text = toText(value);
  if (text === undefined || text.includes('\0')) return ['Hex', 'Text'];
  return isDocument(text) ? ['JSON', 'Text', 'Hex'] : ['Text', 'Hex'];
}

/** @param {Bytes} value @param {Format} format */
function content(value, format) {
  const { children, isWhole } = format === 'JSON' ? asJson(toText(value) ?? '') : format === 'Hex' ? asHex(value) : asText(value);
  return h(
    'div',
    h('pre.value', { class: format.toLowerCase(), dir: 'ltr', tabindex: 0, role: 'region', 'aria-label': 'Value' }, children),
    !isWhole && h('p.note', `This is the start of the value. Download it to get all ${size(value.length)}.`),
  );
}

/** @param {Bytes} value */
function asText(value) {
  const start = cut(value, toText(value) === undefined ? BINARY_BYTES : TEXT_BYTES);
  return { children: marked(start), isWhole: start.length === value.length };
}

/** @param {Bytes} value */
function asHex(value) {
  const rows = [];
  for (let offset = 0; offset < Math.min(value.length, BINARY_BYTES); offset += ROW_BYTES) {
    const row = value.slice(offset, offset + ROW_BYTES);
    const digits = [...row]
      .map(hex)
      .join(' ')
      .padEnd(3 * ROW_BYTES + 1);
    rows.push([h('span.muted', `${offset.toString(16).padStart(4, '0')}  `), digits, h('span.muted', `${row.replace(/[^ -~]/g, '.')}\n`)]);
  }
  return { children: rows, isWhole: value.length <= BINARY_BYTES };
}

/** @param {string} text */
function asJson(text) {
  /** @type {Child[]} */
  const children = [];
  let left = JSON_LENGTH;
  for (const token of indented(text)) {
    const part = token.text.slice(0, left);
    children.push(token.kind === 'mark' ? part : h(`span.json-${token.kind}`, part));
    if (token.text.length > left) return { children, isWhole: false };
    left -= part.length;
  }
  return { children, isWhole: true };
}

/** @param {Bytes} value */
function download(value) {
  // With this type, a browser never shows the value as a page.
  const href = URL.createObjectURL(new Blob([toArray(value)], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: 'value.bin' }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
