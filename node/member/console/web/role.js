// The role of the store, if it is not a primary.

import { date, duration } from './format.js';

/** @import { Role } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Level } from './parts.js' */

/** @typedef {{level: Level, text: string, detail: string}} Description */

/** The roles of a store that has stopped its writes. @type {Record<string, Description | undefined>} */
const CLOSED = {
  'handing-over': {
    level: 'warn',
    text: 'This store hands over to its standby, and rejects writes.',
    detail: 'Promote the standby, or run `annulus standby hand-over URL --cancel`.',
  },
  'handed-over': {
    level: 'warn',
    text: 'This store has handed over, and rejects writes.',
    detail: 'Its standby is now the primary, and has all its writes. Send your clients there.',
  },
  replaced: {
    level: 'bad',
    text: 'This store was replaced, and rejects writes.',
    detail: 'Its standby was promoted without the last writes. Send your clients there, and see `docs/standby.md`.',
  },
};
/** A later role in this list has priority while the members differ, as in `annulus status`. */
const ORDER = ['primary', 'handing-over', 'handed-over', 'replaced', 'standby'];

/** A member that is not ready can have an old role. @param {MemberState[]} members @returns {Role | undefined} */
export function roleOf(members) {
  const ready = members.filter(({ report }) => report?.ready && report.role);
  const roles = (ready.length > 0 ? ready : members).flatMap(({ report }) => report?.role ?? []);
  return roles.sort((a, b) => ORDER.indexOf(a.name) - ORDER.indexOf(b.name) || (a.point_ms ?? 0) - (b.point_ms ?? 0)).at(-1);
}

/** @param {Role | undefined} role */
function describeClosed(role) {
  return role && Object.hasOwn(CLOSED, role.name) ? CLOSED[role.name] : undefined;
}

/** Returns nothing for a primary. @param {Role | undefined} role @param {number} nowMs @returns {Description | undefined} */
export function describeRole(role, nowMs) {
  if (role?.name !== 'standby') return describeClosed(role);
  const text = 'This store is a standby, and rejects writes.';
  if (role.point_ms === undefined) return { level: 'warn', text, detail: 'It serves no reads until its first copy is complete.' };
  const point = `${date(role.point_ms)}, ${duration(nowMs - role.point_ms)} ago`;
  return { level: 'info', text, detail: `It has the data of ${point}. Its primary is \`${role.primary}\`.` };
}
