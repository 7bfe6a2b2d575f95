// One key: its value, its history, and the buttons that change it.

import { h } from './dom.js';
import { Editor } from './editor.js';
import { plainText } from './escapes.js';
import { date, duration, size } from './format.js';
import { Poll, Slot, now } from './live.js';
import { badge, button, card, empty, facts, focus, focusSelectedRow, loaded, name, staleNotice, table } from './parts.js';
import { writtenText } from './revision_times.js';
import { link } from './route.js';
import { ValueView } from './value.js';

/** @import { Revisions } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Batch, Entry, History, Listed, Source } from './source.js' */

/**
 * @typedef {object} Context
 * @property {string} closeLink
 * @property {(revision: string) => string} linkAt
 * @property {string} [revision] A past revision, which can't be changed.
 * @property {Revisions} [revisions]
 * @property {boolean} mayWrite
 */

const DENIED = 'This token may not read this key.';
const GRANT = 'For all keyspaces, an administrator allows `{keyspace: "*", can: [read]}` in a rule, with `annulus access apply`.';
const INTERVAL_MS = 5000;
const HISTORY_INTERVAL_MS = 60_000;
const PREVIEW_BYTES = 80;
const ENDS = { start: undefined, compacted: 'Earlier revisions are compacted.', limit: 'Only the latest changes are listed.' };

export class KeyPanel {
  #value = new ValueView();
  /** @type {Editor | undefined} */
  #editor;
  /** @type {Slot<Poll<Batch>>} */
  #listed;

  /** @param {Source} source @param {Bytes} key @param {AbortSignal} signal @param {() => void} refreshPage Is called after a write. */
  constructor(source, key, signal, refreshPage) {
    const { history } = source;
    this.source = source;
    this.key = key;
    this.refreshPage = refreshPage;
    this.#listed = new Slot(signal);
    /** @type {Poll<{entry?: Entry, isStale: boolean}>} */
    this.poll = new Poll(signal, INTERVAL_MS, (previous) => source.read(key, previous?.entry, signal));
    /** @type {Poll<History> | undefined} */
    this.history = history && new Poll(signal, HISTORY_INTERVAL_MS, (previous) => history(key, previous, signal));
  }

  refresh() {
    this.poll.refresh();
    this.history?.refresh();
  }

  /** @param {Context} context */
  view(context) {
    const [{ closeLink, revision, mayWrite }, entry] = [context, this.poll.value?.entry];
    const open = (/** @type {'put' | 'delete'} */ action) => () =>
      (this.#editor = new Editor(this.source, this.key, entry, action, this.refreshPage));
    const actions = this.poll.value &&
      mayWrite &&
      !revision && [button(entry ? 'Edit' : 'Create', open('put')), entry && button('Delete', open('delete'), 'warning')];
    const content = loaded(this.poll, this.source.keyspace === undefined ? DENIED : `${DENIED} ${GRANT}`, (result) => [
      staleNotice(result),
      entry
        ? [this.#facts({ ...entry, size: entry.value.length }, context), this.#value.view(entry.value)]
        : empty(`This key ${revision ? 'did not exist at this revision' : 'does not exist'}.`),
    ]);
    const title = h('span.subject', { tabindex: -1, mounted: focus }, name(this.key, Infinity));
    const close = h('a.button.quiet', { href: closeLink, onclick: focusSelectedRow }, 'Close');
    return [
      card(title, [actions, close], this.#listedView(context), content),
      this.#pastView(context),
      this.#editor?.isOpen && this.#editor.view(entry),
    ];
  }

  /** An administrator can list the keys of a keyspace without the right to read their values. @param {Context} context */
  #listedView(context) {
    const { source, key } = this;
    if (source.keyspace === undefined || !this.poll.error?.isDenied) {
      this.#listed.clear();
      return undefined;
    }
    const { value } = this.#listed.use([], (signal) => new Poll(signal, INTERVAL_MS, () => source.list(key, key, 1, false, signal)));
    const found = value?.items.find((item) => item.key === key);
    return found && this.#facts(found, context);
  }

  /** @param {Context} context */
  #pastView(context) {
    if (!this.history) return card('Earlier values', undefined, backupView(this.key));
    const content = loaded(this.history, '', (history) => historyView(history, context));
    return !this.history.error?.isDenied && card('History', undefined, content);
  }

  /** @param {Listed} key @param {Context} context */
  #facts({ version, size: bytes = 0, expiresAt, lease }, { revisions }) {
    const expiry = expiresAt && h('span', { title: date(expiresAt) }, `In ${duration(expiresAt - now())}`);
    return facts([
      [this.source.versionName === 'version' ? 'Version' : 'Revision', version],
      revisions !== undefined && ['Written', writtenText(revisions, version)],
      ['Size', size(bytes)],
      ['Expires', expiry ?? (lease ? 'With its lease' : 'Never')],
      lease !== undefined && ['Lease', h('a', { href: link('locks', { keyspace: this.source.keyspace, lease }) }, name(lease))],
    ]);
  }
}

/** @param {History} history @param {Context} context */
function historyView({ changes, end }, { revision, revisions, linkAt }) {
  const shown = revision && changes.find(({ version }) => BigInt(version) <= BigInt(revision))?.version;
  const list = table('History', changes, ({ version }) => ({ key: version, class: version === shown && 'selected' }), [
    { title: 'Revision', class: 'tight', cell: ({ version }) => h('a', { href: linkAt(version) }, version) },
    { title: 'Value', class: 'names', cell: ({ value }) => (value === undefined ? badge('bad', 'Deleted') : name(value, PREVIEW_BYTES)) },
    revisions !== undefined && { title: 'Written', class: 'period', cell: ({ version }) => writtenText(revisions, version) },
    { title: 'Size', class: 'number wide', cell: (change) => change.size !== undefined && size(change.size) },
  ]);
  return [changes.length > 0 ? list : empty('The history has no change of this key.'), ENDS[end] && h('p.note', ENDS[end])];
}

/** The command names the key only if every shell reads it unchanged between quotes. @param {Bytes} key */
function backupView(key) {
  const text = plainText(key);
  const argument = text !== undefined && /^[^-'\\\n\t][^'\\\n\t]{0,200}$/.test(text) ? `'${text}'` : 'KEY';
  const command = h('code', `annulus backup get URL ${argument} --time '1h ago'`);
  return h('p.note.earlier', 'The keys of /v1 have no history. A backup has their earlier values: ', command);
}
