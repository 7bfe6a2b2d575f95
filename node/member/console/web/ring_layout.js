// The geometry of the ring's picture. Angles are in turns, clockwise from the top.

import { zonesOf } from './members.js';

/** @import { MemberState } from './members.js' */

/** @typedef {{x: number, y: number}} Point */
/** @typedef {{zone: string, from: number, to: number}} Sector */

/** Up to this number, members are drawn with their names. */
export const MAX_NAMED_MEMBERS = 9;
const MAX_SECTORS = 12;
const NAMED_ORBIT = 94;
const [DOTS_INNER, DOTS_OUTER] = [54, 134];

/** @param {number} radius @param {number} angle @returns {Point} */
export function point(radius, angle) {
  return { x: radius * Math.sin(2 * Math.PI * angle), y: -radius * Math.cos(2 * Math.PI * angle) };
}

/** @param {Point} point */
export function angleOf({ x, y }) {
  return (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1;
}

/** @param {Point} point */
export function coordinates({ x, y }) {
  return `${x.toFixed(2)} ${y.toFixed(2)}`;
}

/**
 * The path of an arc. It has two halves if it is long, so that it can be a whole circle.
 * @param {number} radius
 * @param {number} from
 * @param {number} to
 */
export function arc(radius, from, to) {
  const ends = Math.abs(to - from) > 0.4 ? [(from + to) / 2, to] : [to];
  const parts = ends.map((end) => `A${radius} ${radius} 0 0 ${Number(to > from)} ${coordinates(point(radius, end))}`);
  return `M${coordinates(point(radius, from))}${parts.join('')}`;
}

/** Gives each zone a sector, and places its members in it. @param {MemberState[]} members */
export function layOut(members) {
  const zones = zonesOf(members);
  const groups = zones.map((zone) => ({ zone, inside: members.filter((member) => member.zone === zone) }));
  if (groups.length > MAX_SECTORS) groups.splice(0, Infinity, { zone: '', inside: groups.flatMap((group) => group.inside) });
  const isNamed = members.length <= MAX_NAMED_MEMBERS;
  const spacing = Math.sqrt((Math.PI * (DOTS_OUTER ** 2 - DOTS_INNER ** 2)) / members.length);
  const rows = Math.max(Math.floor((DOTS_OUTER - DOTS_INNER) / spacing), 1);
  const orbits = Array.from({ length: rows }, (_, row) => DOTS_INNER + ((row + 0.5) * (DOTS_OUTER - DOTS_INNER)) / rows);
  /** @type {Map<string, Point>} */
  const places = new Map();
  let start = -groups[0].inside.length / members.length / 2;
  const sectors = groups.map(({ zone, inside }) => {
    const width = inside.length / members.length;
    const gap = groups.length > 1 ? Math.min(0.004, width / 4) : 0;
    const sector = { zone, from: start + gap, to: start + width - gap };
    start += width;
    const points = spread(inside.length, isNamed ? [NAMED_ORBIT] : orbits, sector);
    inside.forEach((member, index) => places.set(member.id, points[index]));
    return sector;
  });
  return { sectors, places, isNamed, radius: isNamed ? (members.length <= 6 ? 19 : 15) : Math.min(0.34 * spacing, 11) };
}

/**
 * Returns points on the orbits of a sector, with more on the longer ones.
 * @param {number} count
 * @param {number[]} orbits
 * @param {Sector} sector
 */
function spread(count, orbits, { from, to }) {
  let [left, length] = [count, orbits.reduce((sum, orbit) => sum + orbit, 0)];
  return orbits.flatMap((orbit, row) => {
    const here = row === orbits.length - 1 ? left : Math.round((left * orbit) / length);
    [left, length] = [left - here, length - orbit];
    return Array.from({ length: here }, (_, index) => point(orbit, from + ((index + 0.5) * (to - from)) / here));
  });
}
