// Judges the health of the store, by the rules of `annulus status`.

import { field } from './bytes.js';
import { toEscaped } from './escapes.js';
import { describeFault, isHungDisk } from './faults.js';
import { count, duration, percent, plural, some } from './format.js';
import { fullness } from './parts.js';
import { describeClosed, roleOf } from './role.js';
import { link } from './route.js';

/** @import { Quota, Ring, Usage } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Level } from './parts.js' */
/** @import { Sample } from './traffic.js' */

/** @typedef {{level: Level, text: string, remedy?: string, action?: {label: string, href: string}}} Finding */

const DAY_MS = 86_400_000;
export const CERTIFICATE_WARNING_MS = 7 * DAY_MS;
/** The share of failed requests that is reported. */
const ERROR_SHARE = 0.05;
const LEVELS = ['bad', 'warn', 'good', 'info'];

/**
 * Returns the findings, worst first. The first one summarizes the health.
 * @param {Ring} ring @param {Map<string, MemberState>} byId @param {Usage | undefined} usage @param {Sample[]} samples
 * @returns {Finding[]}
 */
export function judge(ring, byId, usage, samples) {
  const members = [...byId.values()];
  const findings = [
    ...leaders(ring, members),
    ...closure(members),
    ...faults(ring, byId),
    ...presence(ring, byId),
    ...damage(members),
    ...disks(members),
    ...certificates(members),
    ...(usage ? quotas(usage) : []),
    ...failures(samples.slice(-3)),
    ...changes(ring, members),
  ];
  if (findings.every(({ level }) => level === 'info')) findings.push(allWell(ring, members));
  return findings.sort((a, b) => LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level));
}

/** @param {MemberState[]} members */
function names(members) {
  return some(members.map((member) => member.name));
}

/** @param {Ring} ring @param {MemberState[]} members @returns {Finding} */
function allWell(ring, members) {
  const led = ring.partitions === 1 ? 'the partition has a leader' : `all ${count(ring.partitions)} partitions have a leader`;
  if (!members.every((member) => member.report)) return { level: 'good', text: `The store is available: ${led}.` };
  const ready = members.length === 1 ? 'its member is ready' : `all ${count(members.length)} members are ready`;
  return { level: 'good', text: `The store is healthy: ${ready}, and ${led}.` };
}

/** @param {Ring} ring @param {MemberState[]} members @returns {Generator<Finding>} */
function* leaders(ring, members) {
  const without = ring.assignments.filter(({ leader }) => leader === null);
  const leaderless = without.filter((assignment) => assignment.leaderless).length;
  const silent = members.filter((member) => member.error !== undefined);
  if (leaderless > 0) {
    const start = `Start ${silent.length > 0 ? names(silent) : 'the members that are down'}.`;
    yield {
      level: 'bad',
      text: `${plural(leaderless, 'partition has', 'partitions have')} no leader, so the keys there can't be written.`,
      remedy: `A partition needs a majority of its members. ${start} If their data is permanently lost, see \`docs/recovery.md\`.`,
    };
  } else if (without.length > 0) {
    const text = `This member does not know the leader of ${plural(without.length, 'partition')}.`;
    yield { level: 'warn', text, remedy: 'An election takes a few seconds. If this lasts longer, run `annulus status`.' };
  }
}

/** The notice above the page has the details. @param {MemberState[]} members @returns {Generator<Finding>} */
function* closure(members) {
  const closed = describeClosed(roleOf(members));
  if (closed) yield { level: closed.level, text: 'The store has stopped its writes, and serves only stale reads.' };
}

/** @param {Ring} ring @param {Map<string, MemberState>} byId @returns {Generator<Finding>} */
function* faults(ring, byId) {
  const hung = new Set(ring.faults?.filter(isHungDisk).map((fault) => fault.member));
  const blocked = ring.assignments.filter(({ replicas }) => {
    const working = replicas.filter((id) => !hung.has(id) && byId.get(id)?.error === undefined);
    return replicas.some((id) => hung.has(id)) && 2 * working.length <= replicas.length;
  });
  if (blocked.length > 0) {
    const partitions = plural(blocked.length, 'partition has', 'partitions have');
    yield { level: 'bad', text: `${partitions} no majority with working disks, so the keys there can't be written.` };
  }
  for (const fault of ring.faults ?? []) {
    const { level, label, remedy } = describeFault(fault);
    yield { level, text: `${label}: ${fault.message.replace(/\.$/, '')}.`, remedy };
  }
}

/** @param {Ring} ring @param {Map<string, MemberState>} byId @returns {Generator<Finding>} */
function* presence(ring, byId) {
  const members = [...byId.values()];
  const silent = members.filter((member) => member.error !== undefined);
  if (silent.length > 0) {
    const last = ring.assignments.filter(({ replicas }) => replicas.filter((id) => byId.get(id)?.error === undefined).length === 1);
    const isLast = last.length > 0 && ring.replication_factor > 1;
    const risk = isLast
      ? `${plural(last.length, 'partition has', 'partitions have')} only one replica left`
      : 'the store has less protection against failures';
    const remedy = `Start ${silent.length === 1 ? 'it' : 'them'}, or repair the network. On Kubernetes, run \`kubectl annulus status\`.`;
    yield {
      level: isLast ? 'bad' : 'warn',
      text: `${names(silent)} ${silent.length === 1 ? 'does' : 'do'} not respond, so ${risk}.`,
      remedy,
    };
  }
  const unready = members.filter(({ report }) => report && !report.ready);
  if (unready.length > 0) {
    const reasons = unready[0].report?.not_ready?.join('; ').replace(/\.$/, '');
    const remedy = `${reasons ? `${unready[0].name} reports: ${reasons}. ` : ''}If this lasts, read the member's log.`;
    yield { level: 'warn', text: `${names(unready)} ${unready.length === 1 ? 'is' : 'are'} not ready.`, remedy };
  }
}

/** @param {MemberState[]} members @returns {Generator<Finding>} */
function* damage(members) {
  const damaged = members.filter(({ report }) => report?.integrity?.damaged);
  if (damaged.length > 0) {
    const remedy = 'The store copies the replicas again if a majority is running and undamaged. See `docs/damage.md#repair-of-a-replica`.';
    yield { level: 'bad', text: `Damaged data on ${names(damaged)} is not repaired yet.`, remedy };
  }
  const lost = members.flatMap(({ report }) => report?.integrity?.lost_writes?.reason ?? []);
  if (lost.length > 0) {
    yield { level: 'bad', text: `Acknowledged writes were lost: ${lost[0]}.`, remedy: 'See `docs/damage.md#lost-writes`.' };
  }
  const rejected = members.flatMap(({ report }) => report?.integrity?.clones ?? []);
  const clones = new Set(rejected.map((clone) => `${clone.name} at ${clone.peer_address}`));
  if (clones.size > 0) {
    yield { level: 'warn', text: `A second process runs as ${some([...clones])}.`, remedy: 'The store rejects it. Stop that process.' };
  }
  const disputed = new Set(members.flatMap(({ report }) => report?.integrity?.disputed ?? []));
  if (disputed.size > 0) {
    const text = `The replicas of partition ${some([...disputed].map(String))} differ, and no majority agrees.`;
    yield { level: 'bad', text, remedy: 'The store keeps serving. Make a backup. Then see `docs/damage.md#when-no-majority-agrees`.' };
  }
  const repaired = members.filter(({ report }) => {
    const recent = report?.integrity?.damage.some((found) => found.repaired && found.found_ms > report.time_ms - DAY_MS);
    return recent || report?.integrity?.quarantine;
  });
  if (repaired.length > 0) {
    const remedy = 'Inspect the disks. `annulus status` has the details.';
    yield { level: 'info', text: `The store has replaced damaged data on ${names(repaired)}.`, remedy };
  }
}

/** @param {MemberState[]} members @returns {Generator<Finding>} */
function* disks(members) {
  const full = members.filter(({ diskShare = 0 }) => fullness(diskShare));
  if (full.length === 0) return;
  const share = Math.max(...full.map(({ diskShare = 0 }) => diskShare));
  yield {
    level: fullness(share) ?? 'warn',
    text:
      full.length === 1
        ? `The disk of ${names(full)} is ${percent(share)} full.`
        : `The disks of ${names(full)} are up to ${percent(share)} full.`,
    remedy: 'The store rejects writes when a disk is full. Delete keys, remove other files or enlarge the volume.',
    action: { label: 'See what uses the space', href: link('keys') },
  };
}

/** @param {MemberState[]} members @returns {Generator<Finding>} */
function* certificates(members) {
  const leftMs = (/** @type {MemberState} */ { report }) => (report?.certificate_expires_ms ?? Infinity) - (report?.time_ms ?? 0);
  const expiring = members.filter((member) => leftMs(member) < CERTIFICATE_WARNING_MS).sort((a, b) => leftMs(a) - leftMs(b));
  if (expiring.length === 0) return;
  const firstMs = leftMs(expiring[0]);
  const others = expiring.length > 1 ? ` Those of ${plural(expiring.length - 1, 'other member')} also need it.` : '';
  yield {
    level: firstMs < DAY_MS ? 'bad' : 'warn',
    text: `The certificate of ${expiring[0].name} ${firstMs > 0 ? `expires in ${duration(firstMs)}` : 'has expired'}.`,
    remedy: `A member with an expired certificate gets no new connections. Renew it as in \`docs/security.md#certificates\`.${others}`,
  };
}

/** The larger one of the used shares of a quota's bytes and keys. @param {Quota} quota */
export function quotaShare({ bytes = 0, max_bytes, keys = 0, max_keys }) {
  const share = (/** @type {number} */ used, /** @type {number | undefined} */ limit) => (limit === 0 ? 1 : used / (limit ?? Infinity));
  return Math.max(share(bytes, max_bytes), share(keys, max_keys));
}

/** @param {Usage} usage @returns {Generator<Finding>} */
function* quotas(usage) {
  const prefixes = usage.quotas.map((quota) => {
    const prefix = field(quota, 'prefix');
    return { what: `prefix "${toEscaped(prefix)}"`, share: quotaShare(quota), href: link('keys', { prefix }) };
  });
  const keyspaces = (usage.keyspaces ?? []).map((it) => ({ what: `keyspace ${it.name}`, share: quotaShare(it), href: link('keyspace') }));
  const full = [...prefixes, ...keyspaces].filter(({ share }) => fullness(share)).sort((a, b) => b.share - a.share);
  if (full.length === 0) return;
  const others = full.length > 1 ? ` ${plural(full.length - 1, 'other quota is', 'other quotas are')} also nearly used.` : '';
  yield {
    level: 'warn',
    text: `The ${full[0].what} uses ${percent(full[0].share)} of its quota.`,
    remedy: `Writes beyond a quota are rejected. Delete keys, or raise the quota.${others}`,
    action: { label: 'See the usage', href: full[0].href },
  };
}

/** @param {Sample[]} samples @returns {Generator<Finding>} */
function* failures(samples) {
  const [errors, requests] = samples.reduce(([failed, all], sample) => [failed + sample.errors, all + sample.requests], [0, 0]);
  if (errors < samples.length || errors <= ERROR_SHARE * requests) return;
  const action = { label: 'See the load and the slow requests', href: link('top') };
  yield { level: 'warn', text: `${percent(errors / requests)} of the recent requests have failed in the store.`, action };
}

/** @param {Ring} ring @param {MemberState[]} members @returns {Generator<Finding>} */
function* changes(ring, members) {
  if (ring.moves.length > 0) {
    const text = `${plural(ring.moves.length, 'replica is', 'replicas are')} moving.`;
    yield { level: 'info', text, remedy: '`annulus plan --watch` shows the progress.' };
  }
  const versions = [...new Set(members.flatMap(({ report }) => (report ? [report.version] : [])))];
  if (versions.length > 1) yield { level: 'info', text: `The members run different releases: ${some(versions.sort())}.` };
  if (ring.replication_factor < 3) {
    const text = `With ${plural(ring.replication_factor, 'replica')} of each partition, the store tolerates no failure.`;
    yield { level: 'info', text, remedy: 'It needs three members and three replicas for that: see `annulus members replicas`.' };
  }
}
