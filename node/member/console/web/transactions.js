// The open transactions, and what they block.

import { field } from './bytes.js';
import { h } from './dom.js';
import { count, latency, plural, some } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, card, empty, icon, loaded, name, table } from './parts.js';
import { keyLink, link } from './route.js';

/** @import { OpenTxn, TxnList } from '../api.js' */

const INTERVAL_MS = 2000;
const LOADED_ITEMS = 200;
const PAGE_ROWS = 10;
const SHOWN_HOLDS = 6;

export class Transactions {
  #pager = new Pager(PAGE_ROWS);

  /** @param {AbortSignal} signal */
  constructor(signal) {
    /** @type {Poll<TxnList>} */
    this.poll = new Poll(signal, INTERVAL_MS, () => json('v1/txns', { query: { limit: String(LOADED_ITEMS), timeout: '3s' }, signal }));
  }

  view() {
    const content = loaded(this.poll, 'This token may not see transactions.', ({ items, more }) => {
      if (items.length === 0) return empty('No transaction is open. Most are open for only a few milliseconds.');
      const list = this.#pager.view(attempts(items), (page) =>
        table('Open transactions', page, ([{ id, attempt }]) => ({ key: `${id} ${attempt}` }), [
          { title: 'Transaction', cell: ([{ id, attempt }]) => [h('span.name', id), attempt > 1 && h('small', `attempt ${attempt}`)] },
          { title: 'State', class: 'tight', cell: stateCell },
          { title: 'Age', class: 'number', cell: ([oldest]) => latency(oldest.age_ms) },
          { title: 'Partitions', class: 'wide', cell: (parts) => some(parts.map(({ partition }) => String(partition))) },
          { title: 'Holds', cell: holdsCell },
          items.some(({ blocked }) => blocked !== undefined) && { title: 'Blocks', class: 'number', cell: blockedCell },
        ]),
      );
      return [list, more && h('p.note', 'Only the oldest transactions are listed.')];
    });
    return card('Open transactions', 'Oldest first', content);
  }
}

/** Groups the items, of which the API has one for each partition of an attempt. @param {OpenTxn[]} items */
function attempts(items) {
  /** @type {Map<string, OpenTxn[]>} */
  const groups = new Map();
  for (const item of items) {
    const id = `${item.id} ${item.attempt}`;
    groups.set(id, [...(groups.get(id) ?? []), item]);
  }
  return [...groups.values()];
}

/** @param {OpenTxn[]} parts */
function stateCell(parts) {
  const { state } = parts.find((part) => part.state !== 'prepared') ?? parts[0];
  return badge(state === 'prepared' ? 'info' : 'plain', state[0].toUpperCase() + state.slice(1));
}

/** @param {OpenTxn[]} parts */
function holdsCell(parts) {
  const holds = parts.flatMap((part) => part.holds ?? []).slice(0, SHOWN_HOLDS);
  const others = parts.reduce((sum, part) => sum + part.keys, 0) - holds.length;
  const links = holds.map((hold) => {
    const [key, lock] = [field(hold, 'key'), field(hold, 'lock')];
    return h('a.entry', { href: key ? keyLink(key) : link('locks', { lock }) }, icon(key ? 'key' : 'lock'), name(key || lock));
  });
  return [
    links,
    others > 0 && (holds.length > 0 ? h('small', `and ${plural(others, 'other')}`) : plural(others, 'key or lock', 'keys or locks')),
  ];
}

/** @param {OpenTxn[]} parts */
function blockedCell(parts) {
  const blocked = parts.reduce((sum, part) => sum + (part.blocked ?? 0), 0);
  return blocked > 0 ? badge('warn', plural(blocked, 'request')) : count(0);
}
