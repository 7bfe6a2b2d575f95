// Turns the counters of the members into rates and latencies. They continue the charts after the last period of the timeline.

/** @import { BusiestClient, Overview, Report } from '../api.js' */

/**
 * The latencies are absent without requests.
 * @typedef {{requests: number, errors: number, limited: number, median?: number, p99?: number, disk?: number}} Values
 */
/**
 * Rates for each second from `start` to `time`, by the clocks of the members.
 * @typedef {Values & {start: number, time: number, busiest?: BusiestClient}} Sample
 */

const WINDOW_MS = 600_000;
/** Reports that are further apart give no sample, and the charts have a gap there. */
const MAX_GAP_MS = 30_000;

export class Traffic {
  /** @type {Sample[]} */
  samples = [];
  /** Requests for each second, by the id of the member. @type {Map<string, number>} */
  rates = new Map();
  /** The time of the last reports, or 0. The clock of the browser can differ. */
  time = 0;
  /** @type {Map<string, Report>} */
  #reports = new Map();

  /** @param {Overview} overview */
  add(overview) {
    const reports = new Map(overview.members.flatMap(({ id, report }) => (report ? [[id, report]] : [])));
    const times = [...reports.values()].map((report) => report.time_ms).sort((a, b) => a - b);
    const time = times[times.length >> 1] ?? this.time;
    const sample = { start: this.time, time, requests: 0, errors: 0, limited: 0 };
    const counts = Array(overview.latency_bounds_ms.length + 1).fill(0);
    const rates = new Map();
    for (const [id, report] of reports) {
      const old = this.#reports.get(id);
      if (!old || !continues(old, report)) continue;
      const seconds = (report.time_ms - old.time_ms) / 1000;
      rates.set(id, (report.requests - old.requests) / seconds);
      sample.requests += (report.requests - old.requests) / seconds;
      sample.errors += (report.errors - old.errors) / seconds;
      sample.limited += (report.limited - old.limited) / seconds;
      report.latency_counts.forEach((count, index) => (counts[index] += count - old.latency_counts[index]));
    }
    [this.#reports, this.time] = [reports, time];
    if (rates.size === 0 || time <= sample.start) return;
    const [median, p99] = [0.5, 0.99].map((share) => quantile(overview.latency_bounds_ms, counts, share));
    this.rates = rates;
    this.samples = [...this.samples.filter((old) => old.time > time - WINDOW_MS), { ...sample, median, p99 }];
  }
}

/** Whether a report is a recent successor of another one, without a restart in between. @param {Report} old @param {Report} report */
function continues(old, report) {
  const elapsedMs = report.time_ms - old.time_ms;
  const hasRestarted = report.requests < old.requests || report.uptime_seconds + 2 < old.uptime_seconds + elapsedMs / 1000;
  return elapsedMs > 0 && elapsedMs <= MAX_GAP_MS && !hasRestarted;
}

/**
 * Interpolates within a bucket. The last one has no upper bound.
 * @param {number[]} bounds
 * @param {number[]} counts
 * @param {number} share
 */
function quantile(bounds, counts, share) {
  let rank = share * counts.reduce((sum, count) => sum + count, 0);
  for (const [index, count] of counts.entries()) {
    const lower = bounds[index - 1] ?? 0;
    if (count > 0 && rank <= count) return lower + (((bounds[index] ?? lower) - lower) * rank) / count;
    rank -= count;
  }
  return undefined;
}
