// One key: its value, its history, and the buttons that change it.

import { h } from './dom.js';
import { Editor } from './editor.js';
import { date, duration, size } from './format.js';
import { Poll, now } from './live.js';
import { badge, button, card, empty, facts, focusSelectedRow, loaded, name, staleNotice, table } from './parts.js';
import { ValueView } from './value.js';

/** @import { Bytes } from './bytes.js' */
/** @import { Entry, History, Source } from './source.js' */

const INTERVAL_MS = 5000;
const HISTORY_INTERVAL_MS = 60_000;
const PREVIEW_BYTES = 80;
const ENDS = { start: undefined, compacted: 'Earlier revisions are compacted.', limit: 'Only the latest changes are listed.' };

export class KeyPanel {
  #value = new ValueView();
  /** @type {Editor | undefined} */
  #editor;

  /** @param {Source} source @param {Bytes} key @param {AbortSignal} signal @param {() => void} refreshPage Is called after a write. */
  constructor(source, key, signal, refreshPage) {
    const { history } = source;
    this.source = source;
    this.key = key;
    this.refreshPage = refreshPage;
    /** @type {Poll<{entry?: Entry, isStale: boolean}>} */
    this.poll = new Poll(signal, INTERVAL_MS, (previous) => source.read(key, previous?.entry, signal));
    /** @type {Poll<History> | undefined} */
    this.history = history && new Poll(signal, HISTORY_INTERVAL_MS, (previous) => history(key, previous, signal));
  }

  refresh() {
    this.poll.refresh();
    this.history?.refresh();
  }

  /**
   * @param {string} closeLink
   * @param {string | undefined} revision A past revision, which can't be changed.
   * @param {(revision: string) => string} linkAt
   */
  view(closeLink, revision, linkAt) {
    const entry = this.poll.value?.entry;
    const open = (/** @type {'put' | 'delete'} */ action) => () =>
      (this.#editor = new Editor(this.source, this.key, entry, action, this.refreshPage));
    const actions = this.poll.value &&
      !revision && [button(entry ? 'Edit' : 'Create', open('put')), entry && button('Delete', open('delete'), 'warning')];
    const content = loaded(this.poll, 'This token may not read this key.', (result) => [
      staleNotice(result),
      entry
        ? [this.#facts(entry), this.#value.view(entry.value)]
        : empty(`This key ${revision ? 'did not exist at this revision' : 'does not exist'}.`),
    ]);
    const title = h('span.subject', { tabindex: -1, mounted: (element) => element.focus() }, name(this.key, Infinity));
    return [
      card(title, [actions, h('a.button.quiet', { href: closeLink, onclick: focusSelectedRow }, 'Close')], content),
      this.history &&
        card(
          'History',
          undefined,
          loaded(this.history, 'This token may not read the history.', (it) => historyView(it, revision, linkAt)),
        ),
      this.#editor?.isOpen && this.#editor.view(entry),
    ];
  }

  /** @param {Entry} entry */
  #facts({ version, value, expiresAt, lease }) {
    const expiry = expiresAt && h('span', { title: date(expiresAt) }, `In ${duration(expiresAt - now())}`);
    return facts([
      [this.source.versionName === 'version' ? 'Version' : 'Revision', version],
      ['Size', size(value.length)],
      ['Expires', expiry ?? (lease ? 'With its lease' : 'Never')],
      lease !== undefined && ['Lease', h('code', lease)],
    ]);
  }
}

/** @param {History} history @param {string | undefined} revision @param {(revision: string) => string} linkAt */
function historyView({ changes, end }, revision, linkAt) {
  const list = table('History', changes, ({ version }) => ({ key: version, class: version === revision && 'selected' }), [
    { title: 'Revision', class: 'tight', cell: ({ version }) => h('a', { href: linkAt(version) }, version) },
    { title: 'Value', cell: ({ value }) => (value === undefined ? badge('bad', 'Deleted') : name(value, PREVIEW_BYTES)) },
    { title: 'Size', class: 'number', cell: (change) => change.size !== undefined && size(change.size) },
  ]);
  return [changes.length > 0 ? list : empty('The history has no change of this key.'), ENDS[end] && h('p.note', ENDS[end])];
}
