// The parts around every page: the navigation, the health, and the notices about the role and the connection.

import { h } from './dom.js';
import { clock, plural } from './format.js';
import { verdictOf } from './health.js';
import { pausedAt, togglePause } from './live.js';
import { badge, button, icon, notice, prose } from './parts.js';
import { link } from './route.js';
import { requestSignIn, session, useToken } from './session.js';
import { recall, remember } from './storage.js';

/** @import { Store } from './store.js' */

const OTHER_MEMBERS = 5;

/** Uses the colours that the user has chosen, or else those of the system. */
export function applyTheme(theme = recall('localStorage', 'theme')) {
  document.documentElement.dataset.theme = theme;
}

function toggleTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const next = (document.documentElement.dataset.theme || system) === 'dark' ? 'light' : 'dark';
  const theme = next === system ? '' : next;
  remember('localStorage', 'theme', theme);
  applyTheme(theme);
}

/** @param {{page: string, title: string}[]} pages @param {string} current @param {Store | undefined} store Absent before the sign-in. */
export function headerView(pages, current, store) {
  const tabs = pages.map(({ page, title }) => h('a', { href: link(page), 'aria-current': page === current && 'page' }, title));
  const pause = pausedAt ? 'Resume updates' : 'Pause updates';
  const theme = 'Switch between light and dark';
  return h(
    'header.top',
    button('Skip to the content', () => document.querySelector('main')?.focus(), 'skip'),
    h('a.brand', { href: link('') }, h('img', { src: 'icon.svg', alt: '', width: 22, height: 22 }), 'Annulus'),
    store && h('nav', { 'aria-label': 'Pages' }, tabs),
    h(
      'div.controls',
      store && h('a', { href: link(''), 'aria-live': 'polite', title: store.health?.summary }, healthBadge(store)),
      store &&
        h('button.quiet', { type: 'button', 'aria-label': pause, title: pause, onclick: togglePause }, icon(pausedAt ? 'play' : 'pause')),
      h('button.quiet', { type: 'button', 'aria-label': theme, title: theme, onclick: toggleTheme }, icon('theme')),
      store && account(store),
    ),
  );
}

/** @param {Store} store */
function healthBadge(store) {
  if (pausedAt) return badge('info', `Paused at ${clock(pausedAt)}`);
  if (store.isUnreachable) return badge('bad', 'No connection');
  const { level, label } = verdictOf(store.health);
  return (store.healthPoll.value || store.healthPoll.error) && badge(level, label);
}

/** @param {Store} store */
function account(store) {
  const subject = store.caller.value?.subject;
  const name = subject && h('bdi.muted.wide', subject);
  if (session.token) return [name, button('Sign out', () => useToken(''), 'quiet')];
  // Members accept tokens only over TLS.
  return [name, location.protocol === 'https:' && button('Sign in', requestSignIn, 'quiet')];
}

/** @param {Store} store */
export function roleView({ role }) {
  return role && h('section.role', { 'aria-label': 'Role' }, notice(role.level, h('b', role.text), ' ', prose(role.detail)));
}

/** The policy of the page forbids requests to other members, so this links to their consoles. @param {Store} store */
export function connectionView(store) {
  if (!store.isUnreachable) return undefined;
  const isAddress = (/** @type {string} */ address) => /^([\w.-]+|\[[\da-f:.]+\]):\d+$/i.test(address) && address !== location.host;
  const others = [...store.members.values()].filter((member) => member.error === undefined && isAddress(member.client_address));
  const links = others
    .slice(0, OTHER_MEMBERS)
    .map(({ name, client_address }, index) => [
      index > 0 && ', ',
      h('a', { href: `${location.protocol}//${client_address}/ui/${location.hash}` }, name),
    ]);
  const rest = others.length > OTHER_MEMBERS && `, and ${plural(others.length - OTHER_MEMBERS, 'other')}`;
  return notice(
    'bad',
    h('b', 'The member that serves this page does not respond.'),
    store.ring.time > 0 && ` The page shows the state of ${clock(store.ring.time)}.`,
    ' The console keeps trying.',
    links.length > 0 && [' Other members have the same console: ', links, rest, '.'],
  );
}
