// Shows the findings of `/v1/health`. The store judges its health, so that all tools report the same.

import { fromText } from './bytes.js';
import { h } from './dom.js';
import { plural } from './format.js';
import { icon, memberLink, name, prose } from './parts.js';
import { link } from './route.js';

/** @import { Finding, Health } from '../api.js' */
/** @import { Child } from './dom.js' */
/** @import { Level } from './parts.js' */
/** @import { Store } from './store.js' */

const MAX_LINKS = 5;
/** @type {Map<string | undefined, {level: Level, label: string}>} */
const VERDICTS = new Map([
  ['healthy', { level: 'good', label: 'Healthy' }],
  ['warning', { level: 'warn', label: 'Needs attention' }],
  ['critical', { level: 'bad', label: 'Critical' }],
]);
const ACTIONS = new Map([
  ['disk-space', { label: 'See what uses the space', page: 'keys' }],
  ['failed-requests', { label: 'See the load and the slow requests', page: 'top' }],
]);

/** @param {Health | undefined} health @returns {{level: Level | 'plain', label: string}} */
export function verdictOf(health) {
  return VERDICTS.get(health?.verdict) ?? { level: 'plain', label: 'Health unknown' };
}

/** A severity of a later release counts as a warning. @param {Finding} finding @returns {Level} */
function findingLevel({ severity }) {
  return severity === 'critical' ? 'bad' : severity === 'info' ? 'info' : 'warn';
}

/** The level of the worst finding of these kinds that needs an action. @param {Health | undefined} health @param {...string} kinds */
export function levelOf(health, ...kinds) {
  const worst = health?.findings.find(({ kind, severity }) => kinds.includes(kind) && severity !== 'info');
  return worst && findingLevel(worst);
}

/** @param {Store} store */
export function healthView({ health, healthPoll: { error, value } }) {
  if (health) return panel(verdictOf(health).level, health);
  const reason = error?.status === 404 ? 'The member runs an older release, which does not report it.' : error?.message;
  const summary = error || value ? 'The health of the store is unknown.' : 'Checking the health…';
  return panel('plain', { verdict: 'unknown', summary, findings: [], unchecked: [] }, reason);
}

/** The findings that name a member. @param {Health | undefined} health @param {string} member */
export function memberHealthView(health, member) {
  const findings = health?.findings.filter(({ members }) => members?.includes(member)) ?? [];
  return findings.length > 0 && panel(findingLevel(findings[0]), { summary: findings[0].message, findings, unchecked: [] });
}

/** @param {Level | 'plain'} level @param {Omit<Health, 'verdict'> & {verdict?: string}} health @param {string} [reason] */
function panel(level, { verdict, summary, findings, unchecked }, reason) {
  const first = findings.find(({ message }) => message === summary);
  const others = findings.filter((finding) => finding !== first);
  const items = [
    others.map((it) => h('li', { class: findingLevel(it), ...labels(it) }, h('b.message', it.message), ' ', advice(it))),
    unchecked.map((text) => h('li.plain.unchecked', prose(text))),
  ];
  return h(
    'section.health',
    { class: level, 'aria-label': 'Health', 'data-verdict': verdict },
    h('span.sign', icon(level === 'plain' ? 'unknown' : level)),
    h(
      'div',
      h('div', labels(first), h('p.headline.message', summary), first && h('p', advice(first)), reason && h('p', prose(reason))),
      others.length + unchecked.length > 0 && h('ul', items),
    ),
  );
}

/** @param {Finding | undefined} finding */
function labels(finding) {
  return { 'data-kind': finding?.kind, 'data-severity': finding?.severity };
}

/** @param {Finding} finding */
function advice({ kind, remedy, members = [], names = [] }) {
  const action = ACTIONS.get(kind);
  const keyspaceLink = (/** @type {string} */ keyspace) => h('a', { href: link('keyspace', { keyspace }) }, keyspace);
  const prefixLink = (/** @type {string} */ prefix) => h('a', { href: link('keys', { prefix }) }, prefix ? name(prefix) : 'all keys');
  return [
    remedy && [prose(remedy), ' '],
    links('See ', members.map(memberLink)),
    kind === 'keyspace-quota' && links('See the usage of ', names.map(keyspaceLink)),
    kind === 'prefix-quota' && links('See the usage of ', names.map(fromText).map(prefixLink)),
    action && [h('a', { href: link(action.page) }, action.label), '.'],
  ];
}

/** @param {string} start @param {Child[]} all */
function links(start, all) {
  const rest = all.length > MAX_LINKS && ` and at least ${plural(all.length - MAX_LINKS, 'other')}`;
  return all.length > 0 && [start, all.slice(0, MAX_LINKS).map((it, index) => [index > 0 && ', ', it]), rest, '. '];
}
