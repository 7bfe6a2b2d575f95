// The pages "Keys" and "Keyspace". The level of a prefix is on the left. On the right is the chosen key, or else the usage and the changes.

import { AuditLog } from './audit.js';
import { fromText, parentOf, toText } from './bytes.js';
import { Changes } from './changes.js';
import { h } from './dom.js';
import { keyspace } from './keyspace.js';
import { KeyPanel } from './key_panel.js';
import { Listing } from './listing.js';
import { Poll, Slot } from './live.js';
import { name, notice, search } from './parts.js';
import { plainKeys } from './plain_keys.js';
import { link } from './route.js';
import { UsageCards } from './usage.js';

/** @import { Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Parameters } from './route.js' */
/** @import { Change, Source } from './source.js' */
/** @import { Store } from './store.js' */

const USAGE_INTERVAL_MS = 30_000;

/** @param {AbortSignal} signal @param {Store} store */
export function keysPage(signal, store) {
  const browser = new Browser(plainKeys, undefined, store, signal);
  return (/** @type {Parameters} */ parameters) => browser.view(parameters);
}

/** @param {AbortSignal} signal @param {Store} store */
export function keyspacePage(signal, store) {
  /** @type {Slot<Browser>} */
  const browser = new Slot(signal);
  return (/** @type {Parameters} */ parameters) => {
    const revision = /^[1-9]\d{0,17}$/.exec(parameters.revision ?? '')?.[0];
    return browser.use([revision], (inner) => new Browser(keyspace(revision), revision, store, inner)).view(parameters);
  };
}

class Browser {
  /** @type {Slot<Listing>} */
  #listing;
  /** @type {Slot<{usage: Poll<Usage>, cards: UsageCards, changes?: Changes}>} */
  #level;
  /** @type {Slot<KeyPanel>} */
  #panel;
  /** @type {Slot<AuditLog>} */
  #audit;

  /** @param {Source} source @param {string | undefined} revision @param {Store} store @param {AbortSignal} signal */
  constructor(source, revision, store, signal) {
    this.source = source;
    this.revision = revision;
    this.store = store;
    this.#listing = new Slot(signal);
    this.#level = new Slot(signal);
    this.#panel = new Slot(signal);
    this.#audit = new Slot(signal);
  }

  /** @param {Parameters} parameters */
  #link = (parameters) => link(this.source.page, { ...parameters, revision: this.revision });

  /** @param {Bytes} key */
  #keyLink = (key) => this.#link({ prefix: parentOf(key), key });

  /** @param {Change} [change] */
  #notify = (change) => {
    this.#listing.state?.notify(change);
    if (!change || change.key === this.#panel.state?.key) this.#panel.state?.refresh();
  };

  #refreshAll = () => {
    this.#notify();
    this.#level.state?.usage.refresh();
    this.#audit.state?.poll.refresh();
  };

  /** @param {Parameters} parameters */
  view({ prefix = '', start = '', key: chosen }) {
    const { source, revision, store } = this;
    const key = chosen || undefined;
    const listing = this.#listing.use([prefix, start], (signal) => new Listing(source, prefix, start, signal));
    const { usage, cards, changes } = this.#level.use([prefix], (signal) => ({
      usage: new Poll(signal, USAGE_INTERVAL_MS, () => source.usage(prefix, signal)),
      cards: new UsageCards(),
      changes: revision ? undefined : new Changes(source, prefix, signal, this.#notify),
    }));
    if (!key) this.#panel.clear();
    const panel = key && this.#panel.use([key], (signal) => new KeyPanel(source, key, signal, this.#refreshAll));
    const isKeyspace = source !== plainKeys;
    const space = isKeyspace ? store.caller.value?.keyspace : undefined;
    const query = { ...(key ? { key } : { prefix }), keyspace: space };
    const audit = (!isKeyspace || space) && this.#audit.use([query], (signal) => new AuditLog(query, signal));

    const go = (/** @type {Bytes} */ text, /** @type {string} */ action) =>
      (location.hash = action === 'Open key' && text ? this.#keyLink(text) : this.#link({ prefix: text }));
    const linkAt = (/** @type {string | undefined} */ at) => link(source.page, { prefix, start, key, revision: at });
    // An administrator sees the usage and the audit log of `/v1` without the right to list its keys.
    const isDenied = isKeyspace && listing.poll.error?.isDenied;
    const details = panel
      ? h(
          'div.stack.details',
          { key: `key ${key}` },
          panel.view(this.#link({ prefix, start }), revision, linkAt),
          audit && audit.view(this.#keyLink),
        )
      : h(
          'div.stack',
          !isDenied && [
            cards.view(usage, prefix, (it) => this.#link({ prefix: it })),
            audit && audit.view(this.#keyLink),
            changes?.view(this.#keyLink),
          ],
          isKeyspace && cards.keyspacesView(store.usage.value, space),
        );
    return [
      h(
        'div.title',
        h('h1', isKeyspace ? ['Keyspace ', space && name(fromText(space))] : 'Keys'),
        search('Prefix or key', toText(prefix) ?? '', ['List', 'Open key'], go),
      ),
      revision &&
        notice('info', `This is the state at revision ${revision}. `, h('a', { href: linkAt(undefined) }, 'Show the current state')),
      h('div.columns.browser', listing.view(key, usage.value, this.#link), details),
    ];
  }
}
