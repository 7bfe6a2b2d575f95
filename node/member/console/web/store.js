// The state of the whole store, which all pages share.

import { memo } from './dom.js';
import { json } from './http.js';
import { Poll, now } from './live.js';
import { joinMembers } from './members.js';
import { Rights } from './rights.js';
import { describeRole, roleOf } from './role.js';
import { currentRoute } from './route.js';
import { Traffic } from './traffic.js';

/** @import { Caller, Health, Overview, Ring } from '../api.js' */

const INTERVAL_MS = 2000;
/** The interval for the other pages than the overview, and for large stores. */
const SLOW_INTERVAL_MS = 5000;
const LARGE_MEMBERS = 50;
const RARE_INTERVAL_MS = 60_000;
/** Age from which a report of the health is no longer shown. */
const MAX_HEALTH_AGE_MS = 15_000;

export class Store {
  traffic = new Traffic();
  #join = memo(joinMembers);

  /** @param {AbortSignal} signal */
  constructor(signal) {
    /** @type {() => number} */
    const intervalMs = () => (currentRoute().page === '' && this.members.size <= LARGE_MEMBERS ? INTERVAL_MS : SLOW_INTERVAL_MS);
    /** @type {Poll<Ring>} */
    this.ring = new Poll(signal, intervalMs, () => json('v1/ring', { signal }));
    /** @type {Poll<Overview>} */
    this.overview = new Poll(signal, intervalMs, async () => {
      const overview = await json('v1/overview', { signal });
      this.traffic.add(overview);
      return overview;
    });
    /** @type {Poll<Health>} */
    this.healthPoll = new Poll(signal, intervalMs, () => json('v1/health', { signal }));
    /** @type {Poll<Caller>} */
    this.caller = new Poll(signal, RARE_INTERVAL_MS, () => json('v1/caller', { signal }));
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

  /** Absent without a current report. */
  get health() {
    const { value, error, time } = this.healthPoll;
    return !error && !this.isUnreachable && now() - time < MAX_HEALTH_AGE_MS ? value : undefined;
  }

  /** Absent for a primary. */
  get role() {
    return describeRole(roleOf([...this.members.values()]), now());
  }

  get rights() {
    return new Rights(this.caller, this.role === undefined);
  }
}
