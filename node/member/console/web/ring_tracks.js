// The partitions in the picture of the ring. Each is a column, with its leader outside and its other replicas on thin tracks. In a large
// ring, several partitions share a column, and show only their leaders. All arcs of one colour form one path.

import { h } from './dom.js';
import { angleOf, arc } from './ring_layout.js';

/** @import { Ring } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Point } from './ring_layout.js' */

export const MAX_COLUMNS = 256;
const [OUTER, INNER, LEADER_WIDTH] = [202, 160, 20];
const MAX_FOLLOWER_PITCH = 8;
const MARK_RADIUS = 209;
const GAP = 0.0006;

/** The size of the grid. Both numbers are powers of two, like the number of partitions. @param {number} partitions */
function gridOf(partitions) {
  const columns = Math.min(partitions, MAX_COLUMNS);
  return { columns, rows: partitions / columns };
}

/** @param {number} partition @param {number} partitions */
function cellOf(partition, partitions) {
  const { columns, rows } = gridOf(partitions);
  const [column, height] = [Math.floor(partition / rows), (OUTER - INNER) / rows];
  return { from: column / columns, to: (column + 1) / columns, outer: OUTER - (partition % rows) * height, height };
}

/** @param {Point} place @param {number} partitions */
export function partitionAt(place, partitions) {
  const { columns, rows } = gridOf(partitions);
  const row = Math.floor((rows * (OUTER - Math.hypot(place.x, place.y))) / (OUTER - INNER));
  return row >= 0 && row < rows ? Math.floor(angleOf(place) * columns) * rows + row : undefined;
}

/** The path around a partition. @param {number} partition @param {number} partitions */
export function outline(partition, partitions) {
  const { from, to, outer, height } = cellOf(partition, partitions);
  return `${arc(outer + 1, from, to)}L${arc(outer - height - 1, to, from).slice(1)}z`;
}

/** @param {Ring} ring @param {Map<string, MemberState>} members @param {string | undefined} selected The id of a member. */
export function tracks(ring, members, selected) {
  const followerTracks = Math.max(...ring.assignments.map(({ replicas }) => replicas.length - 1), 1);
  const pitch = Math.min((OUTER - INNER - LEADER_WIDTH - 2) / followerTracks, MAX_FOLLOWER_PITCH);
  const gap = ring.partitions > 1 ? GAP * (ring.partitions < MAX_COLUMNS ? 1 : 0.5) : 0;
  /** @type {Map<string, {width: number, d: string}>} */
  const paths = new Map();
  /** @type {(classes: string, partition: number, outer: number, width: number) => void} */
  const add = (classes, partition, outer, width) => {
    const { from, to } = cellOf(partition, ring.partitions);
    paths.set(classes, { width, d: (paths.get(classes)?.d ?? '') + arc(outer - width / 2, from + gap, to - gap) });
  };
  const colourOf = (/** @type {string | null} */ id) => {
    const member = members.get(id ?? '');
    const emphasis = selected === undefined ? '' : id === selected ? 'chosen' : 'dimmed';
    return `${member && member.error === undefined ? member.colour : 'absent'} ${emphasis}`;
  };
  for (const { partition, replicas, leader, leaderless } of ring.assignments) {
    if (ring.partitions > MAX_COLUMNS) {
      const { outer, height } = cellOf(partition, ring.partitions);
      const colour = leaderless ? 'bad' : colourOf(selected !== undefined && replicas.includes(selected) ? selected : leader);
      add(`leader ${colour}`, partition, outer, height - 0.5);
    } else {
      add(`leader ${leaderless ? 'bad' : colourOf(leader)}`, partition, OUTER, LEADER_WIDTH);
      const followers = replicas.filter((id) => id !== leader).slice(0, followerTracks);
      followers.forEach((id, track) => add(`follower ${colourOf(id)}`, partition, OUTER - LEADER_WIDTH - 2 - track * pitch, 0.8 * pitch));
    }
  }
  for (const { partition } of ring.moves) if (partition !== null) add('mark moving', partition, MARK_RADIUS, 4);
  for (const { partition, leader, leaderless } of ring.assignments) {
    if (leader === null) add(`mark ${leaderless ? 'bad' : 'warn'}`, partition, MARK_RADIUS + 5, 9);
  }
  return h(
    'g.tracks',
    [...paths].map(([classes, { width, d }]) => h('path', { key: classes, class: classes, 'stroke-width': width, d })),
  );
}
