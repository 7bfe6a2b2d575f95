// What uses the space below a prefix, and the quotas.

import { field, fromText } from './bytes.js';
import { h } from './dom.js';
import { count, percent, size } from './format.js';
import { quotaShare } from './health.js';
import { Pager, badge, bar, card, empty, fullness, loaded, name, table } from './parts.js';

/** @import { Amount, Quota, Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Poll } from './live.js' */

const PAGE_ROWS = 8;
const SIGNS = { exact: '', estimate: '≈ ', at_least: '≥ ' };

/** @param {Amount} amount */
export function keysText({ keys, accuracy }) {
  return SIGNS[accuracy] + count(accuracy === 'estimate' ? Number(keys.toPrecision(3)) : keys);
}

/** @param {Amount} amount */
export function bytesText({ bytes, accuracy }) {
  return bytes === undefined ? '' : SIGNS[accuracy] + size(bytes);
}

export class UsageCards {
  #entries = new Pager(PAGE_ROWS);
  #quotas = new Pager(PAGE_ROWS);
  #keyspaces = new Pager(PAGE_ROWS);

  /** @param {Poll<Usage>} poll @param {Bytes} prefix @param {(prefix: Bytes) => string} linkOf */
  view(poll, prefix, linkOf) {
    const total = poll.value?.total;
    const summary = total && [bytesText(total), `${keysText(total)} ${total.keys === 1 ? 'key' : 'keys'}`].filter(Boolean).join(' in ');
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
      quotas.length > 0 && card('Quotas', undefined, quotaTable('Prefix', quotas, this.#quotas)),
    ];
  }

  /** @param {Usage | undefined} usage That of the whole store. @param {string | undefined} own */
  keyspacesView(usage, own) {
    const rows = (usage?.keyspaces ?? []).map((it) => ({
      ...it,
      id: it.name,
      label: [name(fromText(it.name)), ' ', it.name === own && badge('info', 'Shown')],
    }));
    return rows.length > 0 && card('Keyspaces', 'Each token reaches one keyspace', quotaTable('Keyspace', rows, this.#keyspaces));
  }

  /** @param {Usage} usage @param {Bytes} prefix @param {(prefix: Bytes) => string} linkOf */
  #entriesView({ total, entries, rest }, prefix, linkOf) {
    const rows = entries.map((entry) => {
      const id = field(entry, 'name');
      return { ...entry, id, label: id === prefix ? h('span.muted', 'Keys at this level') : h('a', { href: linkOf(id) }, name(id)) };
    });
    if (rest) rows.push({ ...rest, id: 'rest', label: h('span.muted', 'All others') });
    if (total.keys === 0) return empty('No keys use space here.');
    const share = (/** @type {Amount} */ amount) => Math.min((amount.bytes ?? amount.keys) / (total.bytes ?? total.keys) || 0, 1);
    rows.sort((a, b) => share(b) - share(a));
    const list = this.#entries.view(rows, (page) =>
      table('Usage', page, ({ id }) => ({ key: id }), [
        { title: 'Prefix', cell: ({ label }) => label },
        { title: 'Share', class: 'gauge', cell: (row) => h('div.meter', bar(share(row)), h('span', percent(share(row)))) },
        { title: 'Keys', class: total.bytes === undefined ? 'number' : 'number wide', cell: keysText },
        total.bytes !== undefined && { title: 'Size', class: 'number', cell: bytesText },
      ]),
    );
    return [
      list,
      [total, ...rows].some(({ accuracy }) => accuracy !== 'exact') && h('p.note', '≈ marks an estimate, and ≥ a lower bound.'),
    ];
  }
}

/** @param {string} title @param {(Quota & {id: string, label: Child})[]} rows @param {Pager} pager */
function quotaTable(title, rows, pager) {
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
