// Finds the lines in which two values differ, in a bounded time. The algorithm is the greedy one of Myers, "An O(ND) Difference Algorithm
// and Its Variations", 1986.

/** @import { Bytes } from './bytes.js' */

/** The lines `from` up to `to` of the old value are replaced by `added`. @typedef {{from: number, to: number, added: Bytes[]}} Edit */

/** Limits on the changed lines, and on the compared bytes. */
const [MAX_CHANGES, MAX_WORK] = [1000, 50_000_000];

/** Returns `undefined` if the values differ too much. @param {Bytes[]} old @param {Bytes[]} lines @returns {Edit[] | undefined} */
export function lineEdits(old, lines) {
  /** For each number of changes and each diagonal, the furthest old line that they reach. @type {number[][]} */
  const rounds = [];
  let work = 0;
  for (let changes = 0; changes <= MAX_CHANGES; changes++) {
    const [last, reached] = [rounds.at(-1) ?? [0], /** @type {number[]} */ ([])];
    rounds.push(reached);
    // `index` is the number of removed lines. The other changes are added lines.
    for (let index = 0; index <= changes; index++) {
      let x = isAddition(last, index) ? last[index] : last[index - 1] + 1;
      let y = x + changes - 2 * index;
      for (; x < old.length && y < lines.length; x++, y++) {
        work += 16 + Math.min(old[x].length, lines[y].length);
        if (work > MAX_WORK) return undefined;
        if (old[x] !== lines[y]) break;
      }
      reached.push(x);
      if (x >= old.length && y >= lines.length) return traceBack(rounds, index, lines);
    }
  }
  return undefined;
}

/** Whether the best path to a diagonal ends with an added line. @param {number[]} last The previous round. @param {number} index */
function isAddition(last, index) {
  return index === 0 || (index < last.length && last[index - 1] < last[index]);
}

/** @param {number[][]} rounds @param {number} end The index in the last round. @param {Bytes[]} lines */
function traceBack(rounds, end, lines) {
  /** @type {Edit[]} */
  const edits = [];
  for (let [changes, index] = [rounds.length - 1, end]; changes > 0; changes--) {
    const last = rounds[changes - 1];
    const isAdded = isAddition(last, index);
    if (!isAdded) index--;
    const from = last[index];
    const edit = { from, to: isAdded ? from : from + 1, added: isAdded ? [lines[from + changes - 1 - 2 * index]] : [] };
    const next = edits.at(-1);
    if (next?.from === edit.to) [next.from, next.added] = [from, [...edit.added, ...next.added]];
    else edits.push(edit);
  }
  return edits.reverse();
}
