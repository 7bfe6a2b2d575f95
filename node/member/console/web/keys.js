// The pages "Keys" and "Keyspace". The level of a prefix is on the left. On the right is the chosen key, or else the usage and the changes.

import { AuditLog } from './audit.js';
import { parentOf, toText } from './bytes.js';
import { Changes } from './changes.js';
import { h } from './dom.js';
import { Editor } from './editor.js';
import { keyspace } from './keyspace.js';
import { KeyspaceList } from './keyspace_list.js';
import { KeyPanel } from './key_panel.js';
import { Listing } from './listing.js';
import { Poll, Slot } from './live.js';
import { button, card, deniedView, empty, loaded, name, search } from './parts.js';
import { plainKeys } from './plain_keys.js';
import { TimeForm, pastNotice, pollRevisions } from './revision_times.js';
import { link } from './route.js';
import { UsageCards } from './usage.js';

/** @import { Revisions, Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Parameters } from './route.js' */
/** @import { Change, Source } from './source.js' */
/** @import { Store } from './store.js' */

/** A past revision, and the time in milliseconds that has selected it. @typedef {{revision?: string, time?: string}} Moment */

const USAGE_INTERVAL_MS = 30_000;

/** @param {AbortSignal} signal @param {Store} store */
export function keysPage(signal, store) {
  const browser = new Browser(plainKeys, {}, undefined, store, signal);
  return (/** @type {Parameters} */ parameters) => browser.view(parameters);
}

/** @param {AbortSignal} signal @param {Store} store */
export function keyspacePage(signal, store) {
  const keyspaces = KeyspaceList.load(signal);
  /** @type {Slot<Browser>} */
  const browser = new Slot(signal);
  /** The largest keyspace at the start, for a user without an own one. @type {string | undefined} */
  let largest;
  return (/** @type {Parameters} */ parameters) => {
    const { caller } = store;
    largest ??= keyspaces.names.at(0);
    const chosen = parameters.keyspace || caller.value?.keyspace || ((caller.value || caller.error) && largest);
    if (!chosen) {
      browser.clear();
      const none = 'This token has no keyspace.';
      const state = () => (keyspaces.poll.value && caller.value?.admin ? empty('The store has no keyspace.') : deniedView(none));
      return [
        h('h1', 'Keyspace'),
        card(
          'Keys',
          undefined,
          loaded(keyspaces.poll, none, () => loaded(caller, none, state)),
        ),
      ];
    }
    const revision = /^[1-9]\d{0,17}$/.exec(parameters.revision ?? '')?.[0];
    const moment = { revision, time: revision && /^\d{1,15}$/.exec(parameters.time ?? '')?.[0] };
    return browser
      .use([chosen, moment], (inner) => new Browser(keyspace(chosen, revision), moment, keyspaces, store, inner))
      .view(parameters);
  };
}

class Browser {
  /** @type {Slot<Listing>} */
  #listing;
  /** @type {Slot<{usage: Poll<Usage>, cards: UsageCards, changes: Changes, keyspaces: KeyspaceList}>} */
  #level;
  /** @type {Slot<KeyPanel>} */
  #panel;
  /** @type {Slot<AuditLog>} */
  #audit;
  /** @type {Slot<Poll<Revisions>>} */
  #revisions;
  /** @type {Editor | undefined} */
  #newKey;

  /**
   * @param {Source} source @param {Moment} moment @param {KeyspaceList | undefined} keyspaces
   * @param {Store} store @param {AbortSignal} signal
   */
  constructor(source, moment, keyspaces, store, signal) {
    this.source = source;
    this.moment = moment;
    this.keyspaces = keyspaces;
    this.store = store;
    this.timeForm = source.keyspace === undefined ? undefined : new TimeForm(source.keyspace, signal);
    this.#listing = new Slot(signal);
    this.#level = new Slot(signal);
    this.#panel = new Slot(signal);
    this.#audit = new Slot(signal);
    this.#revisions = new Slot(signal);
  }

  /** @param {Parameters} parameters */
  #link = (parameters) => link(this.source.page, { keyspace: this.source.keyspace, ...this.moment, ...parameters });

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
    const [{ source, store }, { revision, time }, key] = [this, this.moment, chosen || undefined];
    const space = source.keyspace;
    const listing = this.#listing.use([prefix, start], (signal) => new Listing(source, prefix, start, signal));
    // The store knows only the current usage.
    const level = revision ? undefined : this.#level.use([prefix], (signal) => this.#openLevel(prefix, signal));
    if (!key) this.#panel.clear();
    if (!key && !revision) this.#revisions.clear();
    const panel = key && this.#panel.use([key], (signal) => new KeyPanel(source, key, signal, this.#refreshAll));
    const revisions = space && (key || revision) ? this.#revisions.use([], (signal) => pollRevisions(space, signal)).value : undefined;
    const query = { ...(key ? { key } : { prefix }), keyspace: space };
    const audit = this.#audit.use([query], (signal) => new AuditLog(query, signal)).view(this.#keyLink);

    const linkAt = (/** @type {string | undefined} */ at, /** @type {string | undefined} */ ms = undefined) =>
      this.#link({ prefix, start, key, revision: at, time: ms });
    const mayWrite = key !== undefined && store.rights.mayWrite(space, key);
    const details = panel
      ? h(
          'div.stack.details',
          { key: `key ${key}` },
          panel.view({ closeLink: this.#link({ prefix, start }), linkAt, revision, revisions, mayWrite }),
          audit,
        )
      : h(
          'div.stack',
          level?.cards.view(level.usage, prefix, (it) => this.#link({ prefix: it }), this.#keyLink),
          (space || level?.usage.value?.keyspaces) && level?.keyspaces.view(space),
          audit,
          level?.changes.view(this.#keyLink),
        );
    return [
      this.#titleView(prefix),
      this.timeForm && [
        h('div.title', this.#ownersView(), this.timeForm.view(linkAt)),
        h('div.optional', { role: 'alert' }, this.timeForm.message),
      ],
      revision && pastNotice(revisions, revision, time ? Number(time) : undefined, linkAt(undefined)),
      h('div.columns.browser', listing.view(key, level?.usage.value, this.#link, this.#newKeyButton(prefix)), details),
      this.#newKey?.isOpen && this.#newKey.view(undefined),
    ];
  }

  /** @param {Bytes} prefix @param {AbortSignal} signal */
  #openLevel(prefix, signal) {
    const usage = new Poll(signal, USAGE_INTERVAL_MS, () => this.source.usage(prefix, signal));
    return {
      usage,
      // The keyspaces also fill the disks, so the usage of all keys of `/v1` lists them.
      keyspaces: this.keyspaces ?? new KeyspaceList(usage),
      cards: new UsageCards(),
      changes: new Changes(this.source, prefix, signal, this.#notify),
    };
  }

  /** @param {Bytes} prefix */
  #titleView(prefix) {
    const space = this.source.keyspace;
    const go = (/** @type {Bytes} */ text, /** @type {string} */ action) =>
      (location.hash = action === 'Open key' && text ? this.#keyLink(text) : this.#link({ prefix: text }));
    const chooser = this.keyspaces?.chooser(space, (it) => link('keyspace', { keyspace: it }));
    return h(
      'div.title',
      h('div.heading', h('h1', space ? ['Keyspace ', h('span', { class: chooser && 'unseen' }, name(space))] : 'Keys'), chooser),
      search('Prefix or key', toText(prefix) ?? '', ['List', 'Open key'], go),
    );
  }

  #ownersView() {
    const parameters = { keyspace: this.source.keyspace };
    return h(
      'div.heading',
      h('a', { href: link('locks', parameters) }, 'Its locks, elections and leases'),
      h('a', { href: link('watches', parameters) }, 'Its watches'),
    );
  }

  /** @param {Bytes} prefix */
  #newKeyButton(prefix) {
    const writable = this.moment.revision ? [] : this.store.rights.writable(this.source.keyspace);
    const start = writable.some((it) => prefix.startsWith(it)) ? prefix : (writable.find((it) => it.startsWith(prefix)) ?? writable[0]);
    const open = () =>
      (this.#newKey = Editor.forNewKey(this.source, start, this.#refreshAll, (key) => (location.hash = this.#keyLink(key))));
    return writable.length > 0 && button('New key', open);
  }
}
