// Converts between the revisions of a keyspace and times. Members record only some revisions, so most results are intervals.

import { percentEncode } from './bytes.js';
import { h, redraw } from './dom.js';
import { date, day, interval, moment, zone } from './format.js';
import { json } from './http.js';
import { Poll, asFailure } from './live.js';
import { LITERAL, missingNotice, notice, prose } from './parts.js';

/** @import { Revisions } from '../api.js' */

const INTERVAL_MS = 5000;
/** A shorter interval is shown as one time. */
const PRECISE_MS = 3000;
const UNIT_MS = new Map(Object.entries({ s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 }));

/** @param {string} keyspace @param {AbortSignal} signal @returns {Promise<Revisions>} */
function load(keyspace, signal) {
  return json(`v1/keyspaces/${percentEncode(keyspace)}/revisions`, { signal });
}

/** @param {string} keyspace @param {AbortSignal} signal */
export function pollRevisions(keyspace, signal) {
  return new Poll(signal, INTERVAL_MS, () => load(keyspace, signal));
}

/** Describes when a revision was written, as `Revisions::written` computes it. @param {Revisions} revisions @param {string} revision */
export function writtenText({ seen }, revision) {
  const after = seen.findLast((it) => BigInt(it.revision) < BigInt(revision))?.last_ms;
  const before = seen.find((it) => BigInt(it.revision) >= BigInt(revision))?.first_ms;
  if (after === undefined) return before === undefined ? 'at an unknown time' : `before ${moment(before)}`;
  if (before === undefined) return `after ${moment(after)}`;
  return before - after <= PRECISE_MS ? `about ${moment((after + before) / 2)}` : `from ${interval(after, before)}`;
}

/** Warns if there may have been a newer revision at a time. @param {Revisions} revisions @param {string} revision @param {number} ms */
function uncertaintyText({ seen, revision: newest }, revision, ms) {
  const last = seen.findLast((it) => BigInt(it.revision) <= BigInt(revision))?.last_ms;
  if (String(newest) === revision || (last !== undefined && ms <= last)) return undefined;
  return last === undefined ? 'Later changes before that time can be missing.' : `The changes from ${interval(last, ms)} can be missing.`;
}

/** Reads `1h ago`, a time of today, or a date with a time. Without a zone, it is local. @param {string} text @throws {SyntaxError} */
function parseTime(text) {
  const [, amount, unit] = /^(\d+) ?([a-z]+)(?: ago)?$/.exec(text) ?? [];
  if (UNIT_MS.has(unit)) return Date.now() - Number(amount) * (UNIT_MS.get(unit) ?? 0);
  const absolute = /^(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC)?(?:([+-])(\d\d?)(?::(\d\d))?)?$/;
  const [, today = day(Date.now()), time, utc, sign, hours, minutes = '00'] = absolute.exec(text) ?? [];
  const ms = Date.parse(`${today}T${time}${sign ? `${sign}${hours.padStart(2, '0')}:${minutes}` : utc ? 'Z' : ''}`);
  // `Date` would turn the 30th of February into a day of March.
  if (Number.isNaN(ms) || !new Date(today).toJSON()?.startsWith(today)) {
    throw new SyntaxError(`Write the time like \`1h ago\`, \`14:30\` or \`${day(Date.now())} 14:30:00\`. Its zone is ${zone(Date.now())}.`);
  }
  return ms;
}

/** The form that finds the revision of a time. */
export class TimeForm {
  /** @type {import('./dom.js').Child} */
  message;

  /** @param {string} keyspace @param {AbortSignal} signal */
  constructor(keyspace, signal) {
    this.keyspace = keyspace;
    this.signal = signal;
  }

  /** @param {(revision: string, time: string) => string} linkAt */
  view(linkAt) {
    const onsubmit = async (/** @type {Event & {target: HTMLFormElement}} */ event) => {
      event.preventDefault();
      this.message = undefined;
      try {
        const ms = parseTime(String(new FormData(event.target).get('time')).trim());
        location.hash = linkAt(await this.#revisionAt(ms), String(ms));
      } catch (error) {
        this.message = notice('warn', prose(error instanceof SyntaxError ? error.message : asFailure(error).message));
      }
      redraw();
    };
    const field = { name: 'time', 'aria-label': 'Time', placeholder: `1h ago, or 14:30 ${zone(Date.now())}`, required: true, ...LITERAL };
    return h('form.time', { onsubmit }, h('input', field), h('button', 'Show that time'));
  }

  /** As `Revisions::at` computes it. @param {number} ms @throws {SyntaxError} */
  async #revisionAt(ms) {
    if (ms > Date.now()) throw new SyntaxError(`${date(ms)} is in the future.`);
    const { seen, compacted_revision } = await load(this.keyspace, this.signal);
    const found = seen.findLast((it) => it.first_ms <= ms);
    const first = seen.find((it) => BigInt(it.revision) >= BigInt(compacted_revision));
    if (found && BigInt(found.revision) >= BigInt(compacted_revision)) return String(found.revision);
    const cause = found ? `The state of ${date(ms)} is compacted.` : `The members have no record of the revision at ${date(ms)}.`;
    throw new SyntaxError(`${cause}${first ? ` The earliest time is ${date(first.first_ms + 999)}.` : ''} A backup can have older values.`);
  }
}

/**
 * @param {Revisions | undefined} revisions @param {string} revision @param {number | undefined} ms The time that the user has entered.
 * @param {string} currentLink
 */
export function pastNotice(revisions, revision, ms, currentLink) {
  const written = revisions && `, which was written ${writtenText(revisions, revision)}`;
  const uncertainty = revisions && ms !== undefined && uncertaintyText(revisions, revision, ms);
  return [
    notice(
      uncertainty ? 'warn' : 'info',
      [`This is the state at revision ${revision}`, written, '. '],
      ms !== undefined && `It is the last one that is known at ${date(ms)}. `,
      uncertainty && `${uncertainty} `,
      h('a', { href: currentLink }, 'Show the current state'),
    ),
    revisions && missingNotice(revisions),
  ];
}
