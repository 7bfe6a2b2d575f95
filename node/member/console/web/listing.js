// The keys and the longer prefixes of one level.

import { DELIMITER, childPrefix, field, parentOf } from './bytes.js';
import { h } from './dom.js';
import { duration, size } from './format.js';
import { currentOrStale } from './http.js';
import { Poll, now } from './live.js';
import { card, empty, icon, loaded, name, staleNotice, table } from './parts.js';
import { listLevel } from './source.js';
import { bytesText, keysText } from './usage.js';

/** @import { Amount, Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Parameters } from './route.js' */
/** @import { Change, Row, Source } from './source.js' */

/** A watch reports most changes at once. It does not report a new TTL. */
const INTERVAL_MS = 15_000;
const MAX_CRUMBS = 8;

export class Listing {
  /** @param {Source} source @param {Bytes} prefix @param {Bytes} start @param {AbortSignal} signal */
  constructor(source, prefix, start, signal) {
    this.source = source;
    this.prefix = prefix;
    this.start = start;
    this.poll = new Poll(signal, INTERVAL_MS, () => currentOrStale((isStale) => listLevel(source, prefix, start, isStale, signal)));
  }

  /** Loads the page again if the change can affect it. @param {Change | undefined} change */
  notify(change) {
    const page = this.poll.value;
    if (change && page) {
      if (change.key < this.start || (page.next !== undefined && change.key >= page.next)) return;
      const child = childPrefix(change.key, this.prefix);
      if (change.action === 'put' && page.rows.some((row) => row.name === child)) return;
    }
    this.poll.refresh();
  }

  /**
   * @param {Bytes | undefined} selected @param {Usage | undefined} usage @param {(parameters: Parameters) => string} link
   * @param {Child} action A button beside the title.
   */
  view(selected, usage, link, action) {
    const { prefix, start } = this;
    const amounts = new Map(usage?.entries.map((entry) => [field(entry, 'name'), entry]));
    const content = loaded(this.poll, 'This token may not read keys with this prefix.', (page) => {
      const paging = [
        start && h('a.button', { href: link({ prefix }) }, 'First page'),
        page.next && h('a.button', { href: link({ prefix, start: page.next }) }, 'Next page'),
      ];
      const open = prefix && !start && [' ', h('a', { href: link({ prefix: parentOf(prefix), key: prefix }) }, 'Open it as a key'), '.'];
      const none = empty(start ? 'There are no further keys.' : prefix ? 'No key has this prefix.' : 'There are no keys yet.', open);
      return [
        staleNotice(page),
        page.rows.length > 0 ? this.#table(page.rows, selected, amounts, link) : none,
        (start || page.next) && h('footer', paging),
      ];
    });
    return card(crumbs(prefix, start, link), action, h('div', { key: `${prefix} ${start}` }, content));
  }

  /**
   * @param {Row[]} rows
   * @param {Bytes | undefined} selected
   * @param {Map<Bytes, Amount>} amounts
   * @param {(parameters: Parameters) => string} link
   */
  #table(rows, selected, amounts, link) {
    const { prefix, start } = this;
    const nameCell = (/** @type {Row} */ row) => {
      const href = link(row.item ? { prefix, start, key: row.name } : { prefix: row.name });
      const label = row.name.slice(parentOf(prefix).length) || row.name;
      return h(
        'a.entry',
        { href, 'aria-current': row.item && row.name === selected && 'true' },
        icon(row.item ? 'key' : 'folder'),
        name(label),
      );
    };
    const amountCell = (/** @type {(amount: Amount) => string} */ format) => (/** @type {Row} */ row) => {
      const amount = row.item ? undefined : amounts.get(row.name);
      return amount && format(amount);
    };
    const sizeCell = (/** @type {Row} */ row) => (row.item?.size === undefined ? amountCell(bytesText)(row) : size(row.item.size));
    const expiryCell = (/** @type {Row} */ { item }) =>
      item?.expiresAt ? `in ${duration(item.expiresAt - now())}` : item?.lease && 'with a lease';
    const versionTitle = this.source.versionName === 'version' ? 'Version' : 'Revision';
    return table('Keys', rows, (row) => ({ key: row.name, class: row.item && row.name === selected && 'selected' }), [
      { title: 'Name', cell: nameCell },
      rows.some(amountCell(keysText)) && { title: 'Keys', class: 'number', cell: amountCell(keysText) },
      rows.some(sizeCell) && { title: 'Size', class: 'number', cell: sizeCell },
      rows.some(expiryCell) && { title: 'Expires', class: 'number', cell: expiryCell },
      rows.some((row) => row.item) && { title: versionTitle, class: 'number wide', cell: ({ item }) => item?.version },
    ]);
  }
}

/** Links to the shorter prefixes. @param {Bytes} prefix @param {Bytes} start @param {(parameters: Parameters) => string} link */
function crumbs(prefix, start, link) {
  const parts = prefix ? prefix.split(new RegExp(`(?<=${DELIMITER})`)) : [];
  const hidden = Math.max(parts.length - MAX_CRUMBS, 0);
  const links = parts
    .slice(hidden)
    .map((part, index) => h('a', { href: link({ prefix: parts.slice(0, hidden + index + 1).join('') }) }, name(part)));
  // The link that has led here has disappeared, so the keyboard continues from this title.
  const mounted = (/** @type {HTMLElement} */ title) => document.activeElement === document.body && title.focus();
  return h(
    'span.crumbs',
    { key: `${prefix} ${start}`, tabindex: -1, mounted },
    h('a', { href: link({}) }, 'All keys'),
    hidden > 0 && h('span', '…'),
    links,
  );
}
