// A line chart of the recent traffic.

import { h } from './dom.js';
import { bareClock, clock, interval } from './format.js';

/** @import { Sample, Values } from './traffic.js' */

/** @typedef {{label: string, colour: string, field: keyof Values}} Series */
/** The time under the pointer. @typedef {{time?: number}} Cursor */
/** The parts that the charts of a page share. @typedef {{samples: Sample[], start: number, end: number, cursor: Cursor}} Frame */

const [WIDTH, HEIGHT] = [600, 100];
/** The legend has no values if the last sample is older than this and than its own length. */
const CURRENT_MS = 30_000;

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
    if (previous?.[field] === undefined || sample.start > previous.time) all.push([]);
    all[all.length - 1].push(sample);
  });
  return all;
}

/** Returns the sample under the pointer, or else the current one. A gap has none. @param {Frame} frame */
export function shownSample({ samples, end, cursor: { time } }) {
  if (time !== undefined) return samples.find((sample) => sample.start <= time && time <= sample.time);
  const last = samples.at(-1);
  return last && end - last.time <= Math.max(CURRENT_MS, last.time - last.start) ? last : undefined;
}

/** @param {string} title @param {Frame} frame @param {Series[]} series @param {(value: number) => string} format */
export function chart(title, frame, series, format) {
  const { samples, start, end, cursor } = frame;
  const highest = Math.max(0.9, ...samples.flatMap((sample) => series.map(({ field }) => sample[field] ?? 0)));
  const top = series[0].field === 'disk' ? 1 : axisEnd(1.05 * highest);
  const place = (/** @type {number} */ time) => ((WIDTH * Math.max(time - start, 0)) / (end - start)).toFixed(1);
  const x = (/** @type {Sample} */ sample) => place((sample.start + sample.time) / 2);
  const shown = shownSample(frame);

  const paths = series.map(({ field, colour }) => {
    const parts = runs(samples, field).map((run) => {
      const y = (/** @type {Sample} */ sample) => (HEIGHT * (1 - (sample[field] ?? 0) / top)).toFixed(1);
      const [left, right] = [place(run[0].start), place(run[run.length - 1].time)];
      const points = `${left} ${y(run[0])}${run.map((sample) => `L${x(sample)} ${y(sample)}`).join('')}H${right}`;
      return { line: `M${points}`, area: `M${left} ${HEIGHT}L${points}V${HEIGHT}z` };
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
  const pointed = cursor.time !== undefined && h('time', shown ? interval(shown.start, shown.time) : `No record of ${clock(cursor.time)}`);
  const grid = h('path.grid', { d: [0, 0.5, 1].map((share) => `M0 ${share * HEIGHT}H${WIDTH}`).join('') });
  return h(
    'section.card.chart',
    h('header', h('h2', title), h('div.aside', pointed, samples.length > 0 ? legend : 'No records yet')),
    h(
      'div.plot',
      h(
        'div.values',
        { 'aria-hidden': 'true' },
        [top, top / 2, 0].map((value) => h('span', value ? format(value) : '0')),
      ),
      h('svg', plot, grid, paths.toReversed(), pointed && h('path.cursor', { d: `M${place(cursor.time ?? end)} 0V${HEIGHT}` })),
      h(
        'div.times',
        { 'aria-hidden': 'true' },
        [bareClock(start), bareClock((start + end) / 2), clock(end)].map((text) => h('span', text)),
      ),
    ),
  );
}
