// The names and the remedies of the faults that members report.

/** @import { Fault } from '../api.js' */

const DISK = 'Check the volume and its limits, and what else uses the disk.';
const CAUSES = new Map([
  ['hung_disk', { label: 'Hung disk', remedy: 'Check the volume and the kernel log. If the disk stays hung, replace the member.' }],
  ['slow_disk', { label: 'Slow disk', remedy: DISK }],
  ['slow_reads', { label: 'Slow reads', remedy: DISK }],
  ['slow_rounds', { label: 'Blocked threads', remedy: 'Check for swapping and a lack of memory. Otherwise restart the member.' }],
  ['starved_cpu', { label: 'Starved CPU', remedy: 'Give the member more CPU, or move other work off its machine.' }],
  ['pauses', { label: 'Pauses', remedy: 'Check the machine for swapping, and for a host that pauses it.' }],
  ['link_down', { label: 'Link down', remedy: 'Check the firewall rules and the routes between the peer ports of both members.' }],
]);

/** @param {Fault} fault */
export function isHungDisk({ cause, probation_ms }) {
  return cause === 'hung_disk' && probation_ms === undefined;
}

/** @param {Fault} fault @returns {{level: 'info' | 'warn' | 'bad', label: string, remedy?: string}} */
export function describeFault(fault) {
  if (fault.probation_ms !== undefined) return { level: 'info', label: 'On probation' };
  return { level: isHungDisk(fault) ? 'bad' : 'warn', ...(CAUSES.get(fault.cause) ?? { label: fault.cause }) };
}

/** Returns the worst fault of a member or its links. @param {Fault[]} faults @param {string} id */
export function worstFault(faults, id) {
  const own = faults.filter(({ member, other_member }) => member === id || other_member === id);
  return own.find(isHungDisk) ?? own.find((fault) => fault.probation_ms === undefined) ?? own.at(0);
}
