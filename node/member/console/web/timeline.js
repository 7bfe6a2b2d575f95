// The page "Timeline": what has happened in the last hours.

import { h } from './dom.js';
import { Slot } from './live.js';
import { Past, spanOf } from './past.js';
import { link } from './route.js';

/** @import { Parameters } from './route.js' */
/** @import { Store } from './store.js' */

const EVENT_ROWS = 15;

/** @param {AbortSignal} signal @param {Store} store */
export function timelinePage(signal, store) {
  /** @type {Slot<Past>} */
  const pasts = new Slot(signal);
  return (/** @type {Parameters} */ { since }) => {
    const span = spanOf(since);
    const past = pasts.use([span], (inner) => new Past(span, undefined, store, EVENT_ROWS, inner));
    const isAllowed = !past.poll.error?.isDenied && !store.overview.error?.isDenied;
    return [
      h('h1', 'Timeline'),
      isAllowed && [past.toolsView((it) => link('timeline', { since: it })), h('div.columns.halves', past.chartsView(), past.diskView())],
      past.eventsView(),
      isAllowed && past.clientsView(),
    ];
  };
}
