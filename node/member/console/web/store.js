// The state of the whole store, which all pages share.

import { memo } from './dom.js';
import { judge } from './health.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { joinMembers } from './members.js';
import { currentRoute } from './route.js';
import { Traffic } from './traffic.js';

/** @import { Caller, Overview, Ring, Usage } from '../api.js' */

const INTERVAL_MS = 2000;
/** The interval for the other pages than the overview, and for large stores. */
const SLOW_INTERVAL_MS = 5000;
const LARGE_MEMBERS = 50;
const RARE_INTERVAL_MS = 60_000;

export class Store {
  traffic = new Traffic();
  #join = memo(joinMembers);
  #judge = memo(judge);

  /** @param {AbortSignal} signal */
  constructor(signal) {
    /** @type {() => number} */
    const intervalMs = () => (currentRoute().page === '' && this.members.size <= LARGE_MEMBERS ? INTERVAL_MS : SLOW_INTERVAL_MS);
    /** @type {Poll<Ring>} */
    this.ring = new Poll(signal, intervalMs, () => json('v1/ring', { signal }));
    /** @type {Poll<Overview>} */
    this.overview = new Poll(signal, intervalMs, async () => {
      const overview = await json('v1/overview', { signal });
      this.traffic.add(overview, Date.now());
      return overview;
    });
    /** For the quotas and the keyspaces. @type {Poll<Usage>} */
    this.usage = new Poll(signal, RARE_INTERVAL_MS, () => json('v1/usage', { query: { limit: '1' }, signal }));
    /** @type {Poll<Caller>} */
    this.caller = new Poll(signal, RARE_INTERVAL_MS, async () => (await json('v1/top', { query: { limit: '1' }, signal })).caller ?? {});
  }

  /** Whether the member that served the page does not respond, directly or through a proxy. */
  get isUnreachable() {
    return this.ring.error?.isUnknown === true;
  }

  /** @returns {ReturnType<typeof joinMembers>} */
  get members() {
    // Old reports beside a current ring would show a failed member as ready.
    const overview = this.overview.error && !this.ring.error ? undefined : this.overview.value;
    return this.ring.value ? this.#join(this.ring.value, overview) : new Map();
  }

  /** Empty while the health is unknown. */
  get findings() {
    const { value: ring, error } = this.ring;
    const hasOverview = this.overview.value || this.overview.error;
    return ring && !error && hasOverview ? this.#judge(ring, this.members, this.usage.value, this.traffic.samples) : [];
  }
}
