// Shows the difference between two values.

import { fromText, toText } from './bytes.js';
import { h } from './dom.js';
import { plural } from './format.js';
import { indented, isDocument } from './json.js';
import { lineEdits } from './line_edits.js';
import { cut, empty, marked } from './parts.js';

/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Edit } from './line_edits.js' */

/** Limits on what is compared. */
const [MAX_LINES, MAX_JSON_BYTES] = [200_000, 256 << 10];
/** Limits on what is drawn. */
const [MAX_ROWS, CONTEXT_LINES, CONTEXT_BYTES, CHANGED_BYTES] = [200, 2, 100, 400];

/** @param {Bytes} old @param {Bytes} value @returns {Child} */
export function differenceView(old, value) {
  if (old === value) return empty('The value is unchanged.');
  const [oldJson, json] = [indentedLine(old), indentedLine(value)];
  const isIndented = oldJson !== undefined && json !== undefined && oldJson !== json;
  const [before, after] = (isIndented ? [oldJson, json] : [old, value]).map((it) => it.split('\n', MAX_LINES));
  const edits = Math.max(before.length, after.length) < MAX_LINES ? lineEdits(before, after) : undefined;
  /** @type {Child[]} */
  const shown = [];
  for (const row of edits ? rows(before, edits) : [changedRow('del', old, value), changedRow('ins', value, old)]) {
    if (shown.push(row) > MAX_ROWS) break;
  }
  const notes = [
    edits ? summary(edits) : 'The values are too large or too different to compare their lines. This is the first difference.',
    isIndented && ' The JSON is indented only for this comparison.',
    shown.length > MAX_ROWS && ' Only the first changes are shown.',
  ];
  const properties = { dir: 'ltr', tabindex: 0, role: 'region', 'aria-label': 'Difference' };
  return h('div', h('pre.value.difference', properties, shown.slice(0, MAX_ROWS)), h('p.note', notes));
}

/** @param {Edit[]} edits */
function summary(edits) {
  const [removed, added] = edits.reduce(([less, more], edit) => [less + edit.to - edit.from, more + edit.added.length], [0, 0]);
  return `This removes ${plural(removed, 'line')}, and adds ${plural(added, 'line')}.`;
}

/** Indents JSON that has only one line. @param {Bytes} value */
function indentedLine(value) {
  const text = value.length <= MAX_JSON_BYTES && !value.trimEnd().includes('\n') ? toText(value) : undefined;
  return text && isDocument(text) ? fromText([...indented(text)].map((token) => token.text).join('')) : undefined;
}

/** @param {Bytes[]} old @param {Edit[]} edits @returns {Generator<Child>} */
function* rows(old, edits) {
  const same = (/** @type {number} */ start, /** @type {number} */ end) =>
    old.slice(start, end).map((line) => h('span.line', shortened(line, 2 * CONTEXT_BYTES)));
  const skipped = (/** @type {number} */ lines) => (lines > 0 ? [h('span.line.muted', `… ${plural(lines, 'unchanged line')}`)] : []);
  let next = 0;
  for (const [index, { from, to, added }] of edits.entries()) {
    const start = Math.max(from - CONTEXT_LINES, next);
    yield* [...skipped(start - next), ...same(start, from)];
    for (let line = from; line < to; line++) yield changedRow('del', old[line], added[line - from]);
    for (const [place, line] of added.entries()) yield changedRow('ins', line, from + place < to ? old[from + place] : undefined);
    next = Math.min(to + CONTEXT_LINES, edits[index + 1]?.from ?? old.length);
    yield* same(to, next);
  }
  yield* skipped(old.length - next);
}

/** Marks the part that differs, and shortens the rest. @param {'del' | 'ins'} tag @param {Bytes} line @param {Bytes} [other] */
function changedRow(tag, line, other) {
  if (other === undefined) return h(`${tag}.line`, shortened(line, CHANGED_BYTES));
  const length = Math.min(line.length, other.length);
  let [start, tail] = [0, 0];
  while (start < length && line[start] === other[start]) start++;
  while (start + tail < length && line[line.length - 1 - tail] === other[other.length - 1 - tail]) tail++;
  // The bounds must not split a character.
  start = cut(line, start).length;
  for (let step = 0; step < 3 && tail > 0 && (line.charCodeAt(line.length - tail) & 0xc0) === 0x80; step++) tail--;
  const [first, end] = [start > CONTEXT_BYTES + 3 ? cut(line, start - CONTEXT_BYTES).length : 0, line.length - tail];
  return h(
    `${tag}.line`,
    first > 0 && omitted(first),
    marked(line.slice(first, start)),
    h('mark', shortened(line.slice(start, end), CHANGED_BYTES)),
    shortened(line.slice(end), CONTEXT_BYTES),
  );
}

/** @param {Bytes} bytes @param {number} maxBytes */
function shortened(bytes, maxBytes) {
  const start = cut(bytes, maxBytes);
  return [marked(start), start.length < bytes.length && omitted(bytes.length - start.length)];
}

/** @param {number} bytes */
function omitted(bytes) {
  return h('span.escape', `… ${plural(bytes, 'byte')} …`);
}
