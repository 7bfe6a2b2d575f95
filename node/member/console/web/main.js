// Starts the console, and shows the page of the current address.

import { h, mount, redraw } from './dom.js';
import { keysPage, keyspacePage } from './keys.js';
import { Slot, isLive } from './live.js';
import { locksPage } from './locks.js';
import { memberPage } from './member_page.js';
import { overviewPage } from './overview.js';
import { currentRoute } from './route.js';
import { session, takeTokenFromAddress } from './session.js';
import { applyTheme, connectionView, headerView, roleView } from './shell.js';
import { signInView } from './sign_in.js';
import { Store } from './store.js';
import { timelinePage } from './timeline.js';
import { toastView } from './toast.js';
import { topPage } from './top.js';
import { watchesPage } from './watches.js';

/** @import { Child } from './dom.js' */
/** @import { Parameters } from './route.js' */

/** @typedef {(parameters: Parameters) => Child} PageView */

/**
 * `open` starts the requests of a page, which end with the signal.
 * @type {{page: string, title: string, open: (signal: AbortSignal, store: Store) => PageView}[]}
 */
const TABS = [
  { page: '', title: 'Overview', open: overviewPage },
  { page: 'keys', title: 'Keys', open: keysPage },
  { page: 'keyspace', title: 'Keyspace', open: keyspacePage },
  { page: 'locks', title: 'Locks', open: locksPage },
  { page: 'watches', title: 'Watches', open: watchesPage },
  { page: 'top', title: 'Top', open: topPage },
  { page: 'timeline', title: 'Timeline', open: timelinePage },
];
const PAGES = [...TABS, { page: 'member', title: 'Member', open: memberPage }];

/** @type {Slot<Store>} */
const stores = new Slot();
/** @type {Slot<PageView>} */
const views = new Slot();

function view() {
  if (session.signIn) {
    stores.clear();
    views.clear();
    document.title = 'Sign in · Annulus';
    return [headerView(TABS, '', undefined), h('main', { tabindex: -1 }, signInView()), toastView()];
  }
  const route = currentRoute();
  const { page, title, open } = PAGES.find((it) => it.page === route.page) ?? PAGES[0];
  const store = stores.use([session.number], (signal) => new Store(signal));
  const content = views.use([session.number, page], (signal) => open(signal, store))(route.parameters);
  document.title = `${title} · Annulus`;
  return [
    headerView(TABS, page, store),
    h(
      'main',
      { tabindex: -1 },
      h('div.connection', { role: 'alert' }, connectionView(store)),
      h('div', roleView(store)),
      h('div.stack', { key: `${session.number} ${page}`, class: store.isUnreachable && 'outdated' }, content),
    ),
    toastView(),
  ];
}

let shownPage = currentRoute().page;
window.addEventListener('hashchange', () => {
  takeTokenFromAddress();
  if (currentRoute().page !== shownPage) window.scrollTo(0, 0);
  shownPage = currentRoute().page;
  redraw();
});

window.addEventListener('keydown', (event) => {
  const field = document.querySelector('.search input');
  const isTyping = event.target instanceof Element && event.target.closest('input, textarea, select, dialog');
  if (event.key !== '/' || event.ctrlKey || event.metaKey || isTyping || !(field instanceof HTMLElement)) return;
  event.preventDefault();
  field.focus();
});

// Countdowns and ages change without new data.
setInterval(() => isLive() && redraw(), 1000);

takeTokenFromAddress();
applyTheme();
mount(/** @type {Element} */ (document.getElementById('console')), view);
