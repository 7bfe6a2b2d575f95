// The ring as a picture. The outer track has the leader of each partition, and the thin tracks have its other replicas. The members are
// inside, in the sectors of their zones. All arcs of one colour form one path, so 4,096 partitions need only a few elements.

import { h, memo } from './dom.js';
import { count, plural, some } from './format.js';
import { COLOURS, conditionOf } from './members.js';
import { MAX_NAMED_MEMBERS, angleOf, arc, coordinates, layOut, point } from './ring_layout.js';

/** @import { Ring } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Point, Sector } from './ring_layout.js' */

/** @typedef {Map<string, MemberState>} Members */
/** @typedef {ReturnType<typeof layOut>} Layout */

const EXTENT = 216;
const [LEADER_RADIUS, LEADER_WIDTH] = [192, 20];
const [FOLLOWERS_RADIUS, FOLLOWERS_WIDTH] = [180, 18];
const MARK_RADIUS = 209;
const [ZONE_RADIUS, ZONE_WIDTH, ZONE_LABEL_RADIUS] = [102, 104, 143];
const MAX_ARROWS = 48;
const MAX_LABEL_LENGTH = 12;
/** @type {Record<string, number | undefined>} */
const STEPS = { ArrowRight: 1, ArrowLeft: -1, PageDown: 16, PageUp: -16 };

export class RingPicture {
  /** The id of the member whose replicas are highlighted. @type {string | undefined} */
  selected;
  /** The partition that the pointer or the keyboard has chosen. @type {number | undefined} */
  #partition;
  #tracks = memo(tracks);
  #inside = memo((/** @type {Ring} */ ring, /** @type {Members} */ members, /** @type {string | undefined} */ selected) => {
    const layout = layOut([...members.values()]);
    const dots = [...members.values()].map((member) => dot(member, layout, member.id === selected, () => this.toggle(member.id)));
    return h('g', layout.sectors.map(sector), dots, arrows(ring, layout));
  });

  /** @param {string} id */
  toggle(id) {
    this.selected = this.selected === id ? undefined : id;
  }

  /** @param {Ring} ring @param {Members} members */
  view(ring, members) {
    const selected = members.get(this.selected ?? '');
    const partition = this.#partition === undefined ? undefined : this.#partition % ring.partitions;
    const properties = {
      viewBox: `${-EXTENT} ${-EXTENT} ${2 * EXTENT} ${2 * EXTENT}`,
      role: 'img',
      tabindex: 0,
      'aria-label': `Ring of ${plural(ring.partitions, 'partition')}. The arrow keys choose one.`,
      onpointermove: (/** @type {PointerEvent & {currentTarget: Element}} */ event) => (this.#partition = partitionAt(event, ring)),
      onpointerleave: () => (this.#partition = undefined),
      onblur: () => (this.#partition = undefined),
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        const step = STEPS[event.key];
        if (step === undefined || event.altKey) return;
        event.preventDefault();
        this.#partition = partition === undefined ? 0 : (partition + step + 16 * ring.partitions) % ring.partitions;
      },
    };
    const head = h(
      'marker',
      { id: 'arrow', viewBox: '0 0 8 8', refX: 5, refY: 4, markerWidth: 5, markerHeight: 5, orient: 'auto' },
      h('path', { d: 'M0 0L8 4L0 8z' }),
    );
    const centre = [
      h('text.total', { y: 2 }, count(ring.partitions)),
      h('text.unit', { y: 18 }, ring.partitions === 1 ? 'partition' : 'partitions'),
    ];
    const pointer = partition !== undefined && h('path.pointer', { d: wedge(partition, ring.partitions) });
    const caption = partition === undefined ? selected && describeMember(selected) : describePartition(ring, members, partition);
    return h(
      'figure.ring',
      h('svg', properties, head, this.#tracks(ring, members, selected?.id), this.#inside(ring, members, selected?.id), centre, pointer),
      h('figcaption', { 'aria-live': 'polite' }, caption ?? legend(ring, members)),
    );
  }
}

/** @param {PointerEvent & {currentTarget: Element}} event @param {Ring} ring */
function partitionAt(event, ring) {
  const box = event.currentTarget.getBoundingClientRect();
  const scale = (2 * EXTENT) / Math.min(box.width, box.height);
  const place = { x: (event.clientX - box.left - box.width / 2) * scale, y: (event.clientY - box.top - box.height / 2) * scale };
  const radius = Math.hypot(place.x, place.y);
  return radius > FOLLOWERS_RADIUS - FOLLOWERS_WIDTH && radius < EXTENT ? Math.floor(angleOf(place) * ring.partitions) : undefined;
}

/** The outline of a partition. @param {number} partition @param {number} partitions */
function wedge(partition, partitions) {
  const [from, to] = [partition / partitions, (partition + 1) / partitions];
  return `${arc(LEADER_RADIUS + LEADER_WIDTH / 2 + 1, from, to)}L${arc(FOLLOWERS_RADIUS - FOLLOWERS_WIDTH, to, from).slice(1)}z`;
}

/** @param {Ring} ring @param {Members} members @param {string | undefined} selected */
function tracks(ring, members, selected) {
  const followerTracks = Math.max(ring.replication_factor - 1, ...ring.assignments.map(({ replicas }) => replicas.length - 1), 1);
  const pitch = Math.min(FOLLOWERS_WIDTH / followerTracks, 8);
  const gap = ring.partitions > 1 && ring.partitions <= 256 ? 0.0006 : 0;
  /** @type {Map<string, {width: number, d: string}>} */
  const paths = new Map();
  /** @type {(classes: string, radius: number, width: number, partition: number, minAngle?: number) => void} */
  const add = (classes, radius, width, partition, minAngle = 0) => {
    const [middle, half] = [(partition + 0.5) / ring.partitions, Math.max(0.5 / ring.partitions - gap, minAngle / 2)];
    paths.set(classes, { width, d: (paths.get(classes)?.d ?? '') + arc(radius, middle - half, middle + half) });
  };
  /** @type {(id: string | null, role: string, radius: number, width: number, partition: number) => void} */
  const addReplica = (id, role, radius, width, partition) => {
    const member = members.get(id ?? '');
    const emphasis = selected === undefined ? '' : id === selected ? 'chosen' : 'dimmed';
    const colour = member && member.error === undefined ? member.colour : 'absent';
    add(`${role} ${colour} ${emphasis}`, radius, width, partition, id === selected ? 0.002 : 0);
  };
  for (const { partition, replicas, leader } of ring.assignments) {
    addReplica(leader, 'leader', LEADER_RADIUS, LEADER_WIDTH, partition);
    const followers = replicas.filter((id) => id !== leader).slice(0, followerTracks);
    followers.forEach((id, track) => addReplica(id, 'follower', FOLLOWERS_RADIUS - (track + 0.5) * pitch, 0.8 * pitch, partition));
  }
  for (const { partition } of ring.moves) if (partition !== null) add('mark moving', MARK_RADIUS, 7, partition, 0.003);
  for (const { partition, leader, leaderless } of ring.assignments) {
    if (leader === null) add(`mark ${leaderless ? 'bad' : 'warn'}`, MARK_RADIUS, 9, partition, 0.006);
  }
  // Smoothing would mix the colours of arcs that are narrower than a pixel.
  const rendering = { 'shape-rendering': ring.partitions > 512 ? 'crispEdges' : undefined };
  return h(
    'g.tracks',
    rendering,
    [...paths].map(([classes, { width, d }]) => h('path', { key: classes, class: classes, 'stroke-width': width, d })),
  );
}

/** @param {Sector} sector @param {number} index */
function sector({ zone, from, to }, index) {
  const middle = (from + to) / 2;
  const isBelow = middle > 0.25 && middle < 0.75;
  const baseline = isBelow ? arc(ZONE_LABEL_RADIUS + 3, to, from) : arc(ZONE_LABEL_RADIUS - 4, from, to);
  const label = shorten(zone, Math.min(Math.floor((to - from) * 120), 32));
  return h(
    'g',
    h('path.zone', { d: arc(ZONE_RADIUS, from, to), 'stroke-width': ZONE_WIDTH }),
    h('path.baseline', { id: `zone-${index}`, d: baseline }),
    label.length > 1 && h('text.zone-name', h('textPath', { href: `#zone-${index}`, startOffset: '50%' }, label)),
  );
}

/** Keeps the end, in which the names of members and zones differ. @param {string} text @param {number} length */
function shorten(text, length) {
  return text.length > length ? `…${text.slice(text.length - length + 1)}` : text;
}

/** @param {MemberState} member @param {Layout} layout @param {boolean} isSelected @param {() => void} onclick */
function dot(member, { places, radius, isNamed }, isSelected, onclick) {
  const { level } = conditionOf(member);
  const classes = `${member.colour} is-${level} ${isSelected ? 'chosen' : ''}`;
  const place = coordinates(places.get(member.id) ?? { x: 0, y: 0 });
  return h(
    'g.member',
    { key: member.id, class: classes, transform: `translate(${place})`, onclick },
    h('title', describeMember(member)),
    h('circle', { r: level === 'bad' ? Math.max(radius, 4) : radius }),
    isNamed && h('text.leads', { y: 4 }, level === 'bad' ? '!' : count(member.leads)),
    isNamed && h('text.member-name', { y: radius + 13 }, shorten(member.name, MAX_LABEL_LENGTH)),
  );
}

/**
 * One arrow for each pair of members between which replicas move. A new replica comes from its leader.
 * @param {Ring} ring
 * @param {Layout} layout
 */
function arrows(ring, { places, radius }) {
  const pairs = new Set(ring.moves.map(({ from, to, partition }) => `${from ?? ring.assignments[partition ?? -1]?.leader} ${to}`));
  return [...pairs].slice(0, MAX_ARROWS).map((pair) => {
    const [from, to] = pair.split(' ').map((id) => places.get(id));
    if (!from || !to || from === to) return undefined;
    // The curve bends to one side, so that it passes the centre, and the arrow in the other direction.
    const bend = { x: (from.x + to.x) / 2 + (to.y - from.y) * 0.2, y: (from.y + to.y) / 2 - (to.x - from.x) * 0.2 };
    const [start, end] = [towards(from, bend, radius + 2), towards(to, bend, radius + 6)].map(coordinates);
    return h('path.arrow', { key: pair, d: `M${start}Q${coordinates(bend)} ${end}`, 'marker-end': 'url(#arrow)' });
  });
}

/** @param {Point} from @param {Point} to @param {number} distance */
function towards(from, to, distance) {
  const step = point(distance, angleOf({ x: to.x - from.x, y: to.y - from.y }));
  return { x: from.x + step.x, y: from.y + step.y };
}

/** @param {MemberState} member */
function describeMember(member) {
  const where = member.zone ? ` in ${member.zone}` : '';
  const state = conditionOf(member).text.toLowerCase();
  return `${member.name}${where}: ${state}, leads ${count(member.leads)} of its ${plural(member.replicas, 'replica')}.`;
}

/** @param {Ring} ring @param {Members} members @param {number} partition */
function describePartition(ring, members, partition) {
  const { leader, leaderless, replicas } = ring.assignments[partition];
  const nameOf = (/** @type {string} */ id) => members.get(id)?.name ?? id;
  const lead = leader === null ? (leaderless ? 'no leader' : 'the leader is unknown') : `led by ${nameOf(leader)}`;
  const isMoving = ring.moves.some((move) => move.partition === partition);
  return `Partition ${partition}: ${lead}, with replicas on ${some(replicas.map(nameOf))}.${isMoving ? ' A replica is moving.' : ''}`;
}

/** @param {Ring} ring @param {Members} members */
function legend(ring, members) {
  const item = (/** @type {string} */ kind, /** @type {string} */ text) => h('span.legend', h('span.swatch', { class: kind }), text);
  return [
    item('thick', members.size <= COLOURS ? 'Leader' : 'Leader, by zone'),
    item('thin', 'Other replicas'),
    members.size <= MAX_NAMED_MEMBERS && item('round', 'Member, with its leaders'),
    ring.moves.length > 0 && item('moving', 'Moving'),
    ring.assignments.some(({ leader }) => leader === null) && item('bad', 'No leader'),
  ];
}
