// The ring as a picture: the partitions outside, and the members inside, in the sectors of their zones.

import { h, memo } from './dom.js';
import { count, plural, some } from './format.js';
import { COLOURS, conditionOf } from './members.js';
import { MAX_NAMED_MEMBERS, angleOf, arc, coordinates, layOut, point } from './ring_layout.js';
import { MAX_COLUMNS, outline, partitionAt, tracks } from './ring_tracks.js';

/** @import { Ring } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Point, Sector } from './ring_layout.js' */

/** @typedef {Map<string, MemberState>} Members */
/** @typedef {ReturnType<typeof layOut>} Layout */

const EXTENT = 216;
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
      onpointermove: (/** @type {PointerEvent & {currentTarget: Element}} */ event) =>
        (this.#partition = partitionAt(placeOf(event), ring.partitions)),
      onpointerleave: () => (this.#partition = undefined),
      onblur: () => (this.#partition = undefined),
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        const step = STEPS[event.key];
        if (step === undefined || event.altKey) return;
        event.preventDefault();
        // Several keys can arrive before the next frame, so `partition` can be outdated.
        this.#partition = this.#partition === undefined ? 0 : (this.#partition + step + 16 * ring.partitions) % ring.partitions;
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
    const pointer = partition !== undefined && h('path.pointer', { d: outline(partition, ring.partitions) });
    const caption = partition === undefined ? selected && describeMember(selected) : describePartition(ring, members, partition);
    return h(
      'figure.ring',
      h('svg', properties, head, this.#tracks(ring, members, selected?.id), this.#inside(ring, members, selected?.id), centre, pointer),
      h('figcaption', { 'aria-live': 'polite' }, caption ?? legend(ring, members)),
    );
  }
}

/** @param {PointerEvent & {currentTarget: Element}} event @returns {Point} */
function placeOf({ currentTarget, clientX, clientY }) {
  const box = currentTarget.getBoundingClientRect();
  const scale = (2 * EXTENT) / Math.min(box.width, box.height);
  return { x: (clientX - box.left - box.width / 2) * scale, y: (clientY - box.top - box.height / 2) * scale };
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
    ring.partitions <= MAX_COLUMNS && item('thin', 'Other replicas'),
    members.size <= MAX_NAMED_MEMBERS && item('round', 'Partitions led'),
    ring.moves.length > 0 && item('moving', 'Moving'),
    ring.assignments.some(({ leader }) => leader === null) && item('bad', 'No leader'),
  ];
}
