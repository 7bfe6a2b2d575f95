// The last hours of the store or of one member: its charts, its busiest clients and its events.

import { fromText } from './bytes.js';
import { chart, shownSample } from './chart.js';
import { h } from './dom.js';
import { duration, interval, latency, measure, percent, plural, size, some } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, card, choice, clientView, compared, empty, loaded, memberLink, missingNotice, table, timeView } from './parts.js';

/** @import { BusiestClient, Period, StoreEvent, Timeline } from '../api.js' */
/** @import { Cursor, Frame, Series } from './chart.js' */
/** @import { Level } from './parts.js' */
/** @import { Store } from './store.js' */
/** @import { Sample } from './traffic.js' */

/** @typedef {typeof SPANS[number]} Span */
/** Consecutive periods with the same busiest client, and its highest rates. @typedef {BusiestClient & {start: number, end: number}} Run */

const SPANS = [
  { since: '10m', label: '10 minutes', ms: 600_000, intervalMs: 5000 },
  { since: '1h', label: '1 hour', ms: 3_600_000, intervalMs: 10_000 },
  { since: '6h', label: '6 hours', ms: 21_600_000, intervalMs: 30_000 },
];
const LOADED_EVENTS = 1000;
const CLIENT_ROWS = 8;
const DENIED = 'The past needs the right `metrics`, which this token lacks.';

/** @type {Map<string, [Level | 'plain', string]>} */
const EVENTS = new Map([
  ['start', ['info', 'Start']],
  ['election', ['plain', 'Election']],
  ['member-down', ['bad', 'Member down']],
  ['member-up', ['good', 'Member up']],
  ['fault', ['warn', 'Fault']],
  ['fault-ended', ['good', 'Fault ended']],
  ['damage', ['bad', 'Damage']],
  ['repair', ['good', 'Repair']],
  ['move', ['plain', 'Move']],
  ['membership', ['plain', 'Membership']],
  ['keyspace', ['warn', 'Keyspace']],
]);

/** @type {Record<string, Series[]>} */
const SERIES = {
  requests: [{ label: 'Per second', colour: 'colour-0', field: 'requests' }],
  latency: [
    { label: 'Median', colour: 'colour-1', field: 'median' },
    { label: '99th percentile', colour: 'colour-2', field: 'p99' },
  ],
  errors: [
    { label: 'Failed/s', colour: 'bad', field: 'errors' },
    { label: 'Over a limit/s', colour: 'warn', field: 'limited' },
  ],
  disk: [{ label: 'Used', colour: 'colour-3', field: 'disk' }],
};

/** @param {string | undefined} since A parameter of the address. */
export function spanOf(since) {
  return SPANS.find((span) => span.since === since) ?? SPANS[0];
}

export class Past {
  /** @type {Cursor} */
  #cursor = {};
  #clients = new Pager(CLIENT_ROWS);
  #events;

  /** @param {Span} span @param {string | undefined} member @param {Store} store @param {number} eventRows @param {AbortSignal} signal */
  constructor(span, member, store, eventRows, signal) {
    this.span = span;
    this.member = member;
    this.traffic = store.traffic;
    this.#events = new Pager(eventRows);
    const query = { since: span.since, member: member && fromText(member), limit: String(LOADED_EVENTS) };
    /** @type {Poll<Timeline>} */
    this.poll = new Poll(signal, span.intervalMs, () => json('v1/timeline', { query, signal }));
  }

  /** @param {boolean} isLive Whether the counters of the members continue the periods. @returns {Frame} */
  #frame(isLive) {
    const { periods = [], step_ms = 0 } = this.poll.value ?? {};
    const samples = periods.map((period) => sampleOf(period, step_ms));
    const recorded = samples.at(-1)?.time ?? 0;
    if (isLive && this.member === undefined && (this.span === SPANS[0] || samples.length === 0)) {
      const later = this.traffic.samples.filter(({ time }) => time > recorded);
      samples.push(...later.map((sample) => ({ ...sample, start: Math.max(sample.start, recorded) })));
    }
    const end = Math.max(this.traffic.time, recorded) || Date.now();
    return { samples, start: end - this.span.ms, end, cursor: this.#cursor };
  }

  /** The choice of the time, and the busiest client of the period under the pointer. @param {(since: string) => string} linkOf */
  toolsView(linkOf) {
    const choose = (/** @type {string} */ label) => (location.hash = linkOf(SPANS.find((span) => span.label === label)?.since ?? ''));
    const labels = SPANS.map(({ label }) => label);
    const missing = this.poll.value?.missing.filter((name) => name === (this.member ?? name)) ?? [];
    const { client } = shownSample(this.#frame(false))?.busiest ?? {};
    const text = client && [client.subject, client.address, client.agent].filter(Boolean).join(' · ');
    return h(
      'div.span',
      choice('Period', labels, this.span.label, choose),
      missing.length > 0 && h('span.muted', `Without the requests of ${some(missing)}`),
      h('p.muted.busiest', { title: text }, text && ['Busiest client: ', h('bdi', text)]),
    );
  }

  chartsView() {
    const frame = this.#frame(true);
    return [
      chart('Requests', frame, SERIES.requests, measure),
      chart('Latency', frame, SERIES.latency, latency),
      chart('Errors', frame, SERIES.errors, measure),
    ];
  }

  diskView() {
    return chart(this.member === undefined ? 'Fullest disk' : 'Disk', this.#frame(false), SERIES.disk, percent);
  }

  eventsView() {
    const content = loaded(this.poll, DENIED, (timeline) => [
      missingNotice(timeline),
      timeline.events.length > 0
        ? this.#events.view(timeline.events, eventTable)
        : empty(`No event is recorded for the last ${duration(this.span.ms)}.`),
      timeline.lacks_moves && h('p.note', 'The list omits moves and changes of members, because the map has no leader.'),
      timeline.omitted_events > 0 && h('p.note', `The list omits ${plural(timeline.omitted_events, 'older event')}.`),
    ]);
    return card('Events', `Last ${duration(this.span.ms)}, newest first`, content);
  }

  clientsView() {
    const content = loaded(this.poll, DENIED, (timeline) => {
      const runs = runsOf(timeline);
      const cell = (/** @type {'requests_per_second' | 'bytes_per_second'} */ rate, /** @type {typeof size} */ format) => {
        const most = Math.max(...runs.map((run) => run[rate]));
        return (/** @type {Run} */ run) => compared(format(run[rate]), run[rate] / most);
      };
      if (runs.length === 0) return empty('No client is recorded. Only administrators see the clients.');
      return this.#clients.view(runs, (page) =>
        table('Busiest clients', page, ({ start }) => ({ key: String(start) }), [
          { title: 'Time', class: 'period wide', cell: ({ start, end }) => interval(start, end) },
          { title: 'Client', cell: (run) => [clientView(run.client), h('small.narrow', interval(run.start, run.end))] },
          { title: 'Requests/s', class: 'number', cell: cell('requests_per_second', measure) },
          { title: 'Data/s', class: 'number', cell: cell('bytes_per_second', size) },
        ]),
      );
    });
    return card('Busiest clients', 'Newest first, with lower bounds of their highest rates', content);
  }
}

/** @param {Period} period @param {number} stepMs @returns {Sample} */
function sampleOf(period, stepMs) {
  return {
    start: period.start_ms,
    time: period.start_ms + stepMs,
    requests: period.requests_per_second,
    errors: period.errors_per_second,
    limited: period.limited_per_second,
    median: period.median_ms,
    p99: period.p99_ms,
    disk: period.disk_used,
    busiest: period.busiest,
  };
}

/** Returns the newest first. @param {Timeline} timeline */
function runsOf({ periods, step_ms }) {
  /** @type {Run[]} */
  const runs = [];
  for (const { start_ms: start, busiest } of periods) {
    const last = runs.at(-1);
    if (busiest && last?.end === start && JSON.stringify(last.client) === JSON.stringify(busiest.client)) {
      last.end += step_ms;
      last.requests_per_second = Math.max(last.requests_per_second, busiest.requests_per_second);
      last.bytes_per_second = Math.max(last.bytes_per_second, busiest.bytes_per_second);
    } else if (busiest) {
      runs.push({ ...busiest, start, end: start + step_ms });
    }
  }
  return runs.reverse();
}

/** @param {StoreEvent[]} events */
function eventTable(events) {
  const kindCell = (/** @type {StoreEvent} */ { kind }) => badge(...(EVENTS.get(kind) ?? ['plain', kind]));
  const membersCell = (/** @type {StoreEvent} */ { members }) => members.map((member, index) => [index > 0 && ', ', memberLink(member)]);
  return table('Events', events, (event) => ({ key: `${event.time_ms} ${event.message}` }), [
    { title: 'Time', class: 'tight', cell: (event) => [timeView(event.time_ms), h('div.narrow', kindCell(event))] },
    { title: 'Event', class: 'tight wide', cell: kindCell },
    { title: 'Description', cell: (event) => [event.message, h('div.narrow', membersCell(event))] },
    { title: 'Members', class: 'wide', cell: membersCell },
  ]);
}
