// Joins the ring and the reports into one record for each member.

import { describeFault, worstFault } from './faults.js';

/** @import { Fault, Member, Overview, Report, Ring } from '../api.js' */

/**
 * @typedef {object} Details
 * @property {number} leads
 * @property {number} replicas
 * @property {string} colour A class of pictures.css.
 * @property {Report} [report]
 * @property {string} [error] The reason why the member did not respond.
 * @property {number} [diskShare]
 * @property {Fault} [fault]
 */
/** @typedef {Member & Details} MemberState */

/** The number of colours. A store with more members is coloured by zone. */
export const COLOURS = 8;

const { compare } = new Intl.Collator('en', { numeric: true });

/** Returns the members by their ids, in the order of their names. @param {Ring} ring @param {Overview | undefined} overview */
export function joinMembers(ring, overview) {
  const reports = new Map(overview?.members.map((member) => [member.id, member]));
  const zones = zonesOf(ring.members);
  /** @type {Map<string, MemberState>} */
  const members = new Map();
  for (const member of ring.members.toSorted((a, b) => compare(a.name, b.name))) {
    const { report, error } = reports.get(member.id) ?? {};
    const colour = `colour-${(ring.members.length <= COLOURS ? members.size : zones.indexOf(member.zone)) % COLOURS}`;
    const diskShare = report?.disk_bytes_total ? 1 - (report.disk_bytes_free ?? 0) / report.disk_bytes_total : undefined;
    const fault = worstFault(ring.faults ?? [], member.id);
    members.set(member.id, { ...member, leads: 0, replicas: 0, colour, report, error, diskShare, fault });
  }
  for (const { replicas, leader } of ring.assignments) {
    for (const member of replicas.map((id) => members.get(id))) {
      if (member) member.replicas++;
      if (member && member.id === leader) member.leads++;
    }
  }
  return members;
}

/** @param {Member[]} members */
export function zonesOf(members) {
  return [...new Set(members.map((member) => member.zone))].sort(compare);
}

/** @param {MemberState} member @returns {{level: 'good' | 'info' | 'warn' | 'bad' | 'plain', text: string}} */
export function conditionOf({ error, report, state, fault }) {
  const described = fault && describeFault(fault);
  if (described?.level === 'bad') return { level: 'bad', text: described.label };
  if (error !== undefined) return { level: 'bad', text: 'No response' };
  if (report?.integrity?.damaged) return { level: 'bad', text: 'Damaged' };
  if (report && !report.ready) return { level: 'warn', text: 'Not ready' };
  if (described) return { level: described.level, text: described.label };
  if (state !== 'active') return { level: 'info', text: state[0].toUpperCase() + state.slice(1) };
  return report ? { level: 'good', text: 'Ready' } : { level: 'plain', text: 'Active' };
}
