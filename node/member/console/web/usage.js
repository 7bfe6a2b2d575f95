// What uses the space below a prefix: the longer prefixes, the largest keys, and the quotas.

import { field } from './bytes.js';
import { h } from './dom.js';
import { count, percent, plural, size } from './format.js';
import { Pager, bar, card, empty, fullness, loaded, name, notice, table } from './parts.js';

/** @import { Amount, Quota, Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Poll } from './live.js' */

const [PAGE_ROWS, LARGEST_ROWS] = [8, 5];
const SIGNS = { exact: '', estimate: '≈ ', at_least: '≥ ' };

/** @param {Amount} amount */
export function keysText({ keys, accuracy }) {
  return SIGNS[accuracy] + count(accuracy === 'estimate' ? Number(keys.toPrecision(3)) : keys);
}

/** @param {Amount} amount */
export function bytesText({ bytes, accuracy }) {
  return SIGNS[accuracy] + size(bytes);
}

/** The larger one of the used shares of a quota's bytes and keys. @param {Quota} quota */
function quotaShare({ bytes = 0, max_bytes, keys = 0, max_keys }) {
  const share = (/** @type {number} */ used, /** @type {number | undefined} */ limit) => (limit === 0 ? 1 : used / (limit ?? Infinity));
  return Math.max(share(bytes, max_bytes), share(keys, max_keys));
}

export class UsageCards {
  #entries = new Pager(PAGE_ROWS);
  #quotas = new Pager(PAGE_ROWS);
  #largest = new Pager(LARGEST_ROWS);

  /** @param {Poll<Usage>} poll @param {Bytes} prefix @param {(prefix: Bytes) => string} linkOf @param {(key: Bytes) => string} keyLink */
  view(poll, prefix, linkOf, keyLink) {
    const total = poll.value?.total;
    const summary = total && `${bytesText(total)} in ${keysText(total)} ${total.keys === 1 ? 'key' : 'keys'}`;
    const quotas = (poll.value?.quotas ?? []).map((quota) => {
      const start = field(quota, 'prefix');
      return { ...quota, id: start, label: h('a', { href: linkOf(start) }, start ? name(start) : 'All keys') };
    });
    return [
      card(
        'Usage',
        summary,
        loaded(poll, 'This token may not see the usage here.', (usage) => this.#entriesView(usage, prefix, linkOf)),
      ),
      poll.value && this.#largestView(poll.value, keyLink),
      quotas.length > 0 && card('Quotas', undefined, quotaTable('Prefix', quotas, this.#quotas)),
    ];
  }

  /** @param {Usage} usage @param {(key: Bytes) => string} keyLink */
  #largestView({ largest = [], largest_is_complete }, keyLink) {
    const list = this.#largest.view(largest, (page) =>
      table('Largest keys', page, (row) => ({ key: field(row, 'name') }), [
        { title: 'Key', cell: (row) => h('a', { href: keyLink(field(row, 'name')) }, name(field(row, 'name'))) },
        { title: 'Size with its name', class: 'number', cell: ({ bytes }) => size(bytes) },
      ]),
    );
    const sampled = !largest_is_complete && h('p.note', 'The member has compared only a part of the keys, so a larger one can be missing.');
    return largest.length > 0 && card('Largest keys', undefined, list, sampled);
  }

  /** @param {Usage} usage @param {Bytes} prefix @param {(prefix: Bytes) => string} linkOf */
  #entriesView({ total, entries, rest, unavailable_partitions: unavailable }, prefix, linkOf) {
    const warning =
      unavailable !== undefined && notice('warn', `This is incomplete, because ${plural(unavailable, 'partition')} did not respond.`);
    const rows = entries.map((entry) => {
      const id = field(entry, 'name');
      return { ...entry, id, label: id === prefix ? h('span.muted', 'Keys at this level') : h('a', { href: linkOf(id) }, name(id)) };
    });
    if (rest) rows.push({ ...rest, id: 'rest', label: h('span.muted', 'All others') });
    if (total.keys === 0) return warning || empty('No keys use space here.');
    const share = (/** @type {Amount} */ amount) => Math.min(amount.bytes / total.bytes || 0, 1);
    rows.sort((a, b) => share(b) - share(a));
    const list = this.#entries.view(rows, (page) =>
      table('Usage', page, ({ id }) => ({ key: id }), [
        { title: 'Prefix', cell: ({ label }) => label },
        { title: 'Share', class: 'gauge', cell: (row) => h('div.meter', bar(share(row)), h('span', percent(share(row)))) },
        { title: 'Keys', class: 'number wide', cell: keysText },
        { title: 'Size', class: 'number', cell: bytesText },
      ]),
    );
    return [
      warning,
      list,
      [total, ...rows].some(({ accuracy }) => accuracy !== 'exact') && h('p.note', '≈ marks an estimate, and ≥ a lower bound.'),
    ];
  }
}

/** @param {string} title @param {(Quota & {id: string, label: Child})[]} rows @param {Pager} pager */
export function quotaTable(title, rows, pager) {
  /** @type {(used: number | undefined, limit: number | undefined, format: (amount: number) => string) => Child} */
  const use = (used, limit, format) => [
    used === undefined ? '–' : format(used),
    limit !== undefined && h('span.muted', ` of ${format(limit)}`),
  ];
  const meter = (/** @type {Quota} */ row) =>
    (row.bytes ?? row.keys) !== undefined &&
    h('div.meter', bar(quotaShare(row), fullness(quotaShare(row))), h('span', percent(quotaShare(row))));
  return pager.view(
    rows.toSorted((a, b) => quotaShare(b) - quotaShare(a)),
    (page) =>
      table(`Quota of each ${title.toLowerCase()}`, page, ({ id }) => ({ key: id }), [
        { title, cell: ({ label }) => label },
        { title: 'Used', class: 'gauge', cell: meter },
        { title: 'Keys', class: 'number wide', cell: (row) => use(row.keys, row.max_keys, count) },
        { title: 'Size', class: 'number', cell: (row) => use(row.bytes, row.max_bytes, size) },
      ]),
  );
}
