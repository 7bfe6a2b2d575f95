// A line chart of the recent traffic.

import { h } from './dom.js';
import { clock } from './format.js';
import { MAX_GAP_MS } from './traffic.js';

/** @import { Sample } from './traffic.js' */

/** @typedef {{label: string, colour: string, field: Exclude<keyof Sample, 'time'>}} Series */
/** The time under the pointer, which all charts share. @typedef {{time?: number}} Cursor */

const [WIDTH, HEIGHT] = [600, 100];
const MIN_SPAN_MS = 30_000;

/** The next round number whose half is also round. @param {number} value */
function axisEnd(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/** Splits a series where it has no values. @param {Sample[]} samples @param {Series['field']} field */
function runs(samples, field) {
  /** @type {Sample[][]} */
  const all = [];
  samples.forEach((sample, index) => {
    if (sample[field] === undefined) return;
    const previous = samples[index - 1];
    if (previous?.[field] === undefined || sample.time - previous.time > MAX_GAP_MS) all.push([]);
    all[all.length - 1].push(sample);
  });
  return all;
}

/**
 * @param {string} title
 * @param {Sample[]} samples
 * @param {Series[]} series
 * @param {(value: number) => string} format
 * @param {Cursor} cursor
 */
export function chart(title, samples, series, format, cursor) {
  const end = samples.at(-1)?.time ?? Date.now();
  const start = Math.min(samples[0]?.time ?? end, end - MIN_SPAN_MS);
  const top = axisEnd(1.05 * Math.max(0.9, ...samples.flatMap((sample) => series.map(({ field }) => sample[field] ?? 0))));
  const x = (/** @type {Sample} */ sample) => ((WIDTH * (sample.time - start)) / (end - start)).toFixed(1);
  const distance = (/** @type {Sample} */ sample) => Math.abs(sample.time - (cursor.time ?? end));
  const shown = samples.toSorted((a, b) => distance(a) - distance(b)).at(0);

  const paths = series.map(({ field, colour }) => {
    const parts = runs(samples, field).map((run) => {
      const points = run.map((sample) => `${x(sample)} ${(HEIGHT * (1 - (sample[field] ?? 0) / top)).toFixed(1)}`).join('L');
      return { line: `M${points}h0`, area: `M${x(run[0])} ${HEIGHT}L${points}V${HEIGHT}z` };
    });
    const [area, line] = [parts.map((part) => part.area).join(''), parts.map((part) => part.line).join('')];
    // A red line at zero would look like a problem.
    const isZero = samples.every((sample) => !sample[field]);
    return h('g', { class: isZero ? 'absent' : colour }, h('path.area', { d: area }), h('path.line', { d: line }));
  });
  const legend = series.map(({ label, colour, field }) => {
    const value = shown?.[field];
    return h('span.legend', h('span.swatch', { class: colour }), label, h('b', value === undefined ? '–' : format(value)));
  });
  const plot = {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    preserveAspectRatio: 'none',
    'aria-hidden': 'true',
    onpointermove: (/** @type {PointerEvent & {currentTarget: Element}} */ event) => {
      const box = event.currentTarget.getBoundingClientRect();
      cursor.time = start + ((end - start) * (event.clientX - box.left)) / box.width;
    },
    onpointerleave: () => (cursor.time = undefined),
  };
  const pointed = cursor.time === undefined ? undefined : shown;
  const grid = h('path.grid', { d: [0, 0.5, 1].map((share) => `M0 ${share * HEIGHT}H${WIDTH}`).join('') });
  return h(
    'section.card.chart',
    h('header', h('h2', title), h('div.aside', pointed && h('time', clock(pointed.time)), shown ? legend : 'Measuring…')),
    h(
      'div.plot',
      h(
        'div.values',
        { 'aria-hidden': 'true' },
        [top, top / 2, 0].map((value) => h('span', value ? format(value) : '0')),
      ),
      h('svg', plot, grid, paths.toReversed(), pointed && h('path.cursor', { d: `M${x(pointed)} 0V${HEIGHT}` })),
      h(
        'div.times',
        { 'aria-hidden': 'true' },
        [start, (start + end) / 2, end].map((time) => h('span', clock(time))),
      ),
    ),
  );
}
