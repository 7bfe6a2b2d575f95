// The names of the faults that members report.

/** @import { Fault } from '../api.js' */

const LABELS = new Map([
  ['hung_disk', 'Hung disk'],
  ['slow_disk', 'Slow disk'],
  ['slow_reads', 'Slow reads'],
  ['slow_rounds', 'Blocked threads'],
  ['starved_cpu', 'Starved CPU'],
  ['pauses', 'Pauses'],
  ['link_down', 'Link down'],
]);

/** @param {Fault} fault */
function isHungDisk({ cause, probation_ms }) {
  return cause === 'hung_disk' && probation_ms === undefined;
}

/** @param {Fault} fault @returns {{level: 'info' | 'warn' | 'bad', label: string}} */
export function describeFault(fault) {
  if (fault.probation_ms !== undefined) return { level: 'info', label: 'On probation' };
  return { level: isHungDisk(fault) ? 'bad' : 'warn', label: LABELS.get(fault.cause) ?? fault.cause };
}

/** Returns the worst fault of a member or its links. @param {Fault[]} faults @param {string} id */
export function worstFault(faults, id) {
  const own = faults.filter(({ member, other_member }) => member === id || other_member === id);
  return own.find(isHungDisk) ?? own.find((fault) => fault.probation_ms === undefined) ?? own.at(0);
}
