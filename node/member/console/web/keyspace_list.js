// The keyspaces that the user may see, and the choice between them.

import { h } from './dom.js';
import { plural, size } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, card, empty, loaded, name, notice } from './parts.js';
import { link } from './route.js';
import { quotaTable } from './usage.js';

/** @import { Usage } from '../api.js' */

const INTERVAL_MS = 30_000;
/** The largest page of the API. */
const LOADED_KEYSPACES = 1000;
const PAGE_ROWS = 8;

export class KeyspaceList {
  #pager = new Pager(PAGE_ROWS);

  /** @param {AbortSignal} signal */
  static load(signal) {
    const query = { limit: String(LOADED_KEYSPACES) };
    return new KeyspaceList(new Poll(signal, INTERVAL_MS, () => json('v1/usage', { query, signal })));
  }

  /** @param {Poll<Usage>} poll The usage of the whole store. */
  constructor(poll) {
    this.poll = poll;
  }

  /** The largest first. */
  get names() {
    return this.poll.value?.keyspaces?.map((keyspace) => keyspace.name) ?? [];
  }

  /**
   * Returns nothing if there is no choice.
   * @param {string | undefined} current
   * @param {(keyspace: string) => string} linkOf
   * @param {string} [none] The label of an option without a keyspace.
   */
  chooser(current, linkOf, none) {
    const names = [...new Set(current ? [current, ...this.names] : this.names)].sort();
    const option = (/** @type {string} */ value) => h('option', { key: value, value }, value || none);
    const more = this.poll.value?.more_keyspaces;
    const onchange = (/** @type {{target: HTMLSelectElement}} */ event) => (location.hash = linkOf(event.target.value));
    const select = h(
      'select',
      { 'aria-label': 'Keyspace', value: current ?? '', onchange },
      none && option(''),
      names.map(option),
      more !== undefined && h('option', { disabled: true }, `${plural(more, 'smaller keyspace is', 'smaller keyspaces are')} not listed`),
    );
    return names.length > (none ? 0 : 1) && select;
  }

  /** @param {string | undefined} current */
  view(current) {
    if (this.poll.error?.isDenied) return undefined;
    const content = loaded(this.poll, '', ({ keyspaces = [], more_keyspaces: more, unavailable_partitions: unavailable }) => {
      const rows = keyspaces.map((keyspace) => ({
        ...keyspace,
        id: keyspace.name,
        label: [
          h('a', { href: link('keyspace', { keyspace: keyspace.name }) }, name(keyspace.name)),
          keyspace.name === current && [' ', badge('info', 'Shown')],
          keyspace.history_bytes > 0 && h('small', `and ${size(keyspace.history_bytes)} of history`),
        ],
      }));
      return [
        unavailable !== undefined &&
          notice('warn', `Keyspaces can be missing, because ${plural(unavailable, 'partition')} did not respond.`),
        rows.length > 0 ? quotaTable('Keyspace', rows, this.#pager) : unavailable === undefined && empty('This token sees no keyspace.'),
        more !== undefined && h('p.note', `The list omits ${plural(more, 'smaller keyspace')}.`),
      ];
    });
    return card('Keyspaces', 'Fullest first', content);
  }
}
