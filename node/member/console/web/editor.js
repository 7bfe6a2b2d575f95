// The dialog that creates, changes or deletes a key.
//
//   edit ─▶ confirm ─▶ sending ─▶ closed, conflict, rejected or unknown
//
// # Invariants
//
// - A write has the condition that the key still has the version that the user has seen.
// - Only the user repeats a write. After an unknown outcome, no later message claims that nothing was changed.

import { fromText } from './bytes.js';
import { differenceView } from './difference.js';
import { ENCODINGS, decode, draftOf, encode, parseTtl } from './draft.js';
import { h, memo, redraw } from './dom.js';
import { plainText } from './escapes.js';
import { count, duration, plural } from './format.js';
import { asFailure } from './live.js';
import { LITERAL, button, choice, facts, focus, name, notice, prose } from './parts.js';
import { announce } from './toast.js';
import { ValueView } from './value.js';

/** @import { Bytes } from './bytes.js' */
/** @import { Encoding } from './draft.js' */
/** @import { Entry, Source, Write } from './source.js' */

/** @typedef {{level: 'warn' | 'bad', text: string}} Message */

const UNKNOWN = 'The outcome is unknown: the change may or may not have been applied. Close this dialog, and check the key.';
const PREVIEWS = /** @type {const} */ (['Difference', 'New value']);
const HINTS = {
  Text: 'Saved as UTF-8.',
  Escaped: 'Escapes: `\\\\` `\\r` `\\t` `\\xff` `\\u{202e}`',
  Base64: 'Saved as the decoded bytes.',
};

export class Editor {
  isOpen = true;
  /** @type {'edit' | 'confirm' | 'sending' | 'conflict'} */
  #step;
  /** @type {Message | undefined} */
  #message;
  /** @type {HTMLDialogElement | undefined} */
  #dialog;
  /** @type {Write} */
  #write;
  #hadUnknownOutcome = false;
  #ttl = '';
  #preview = new ValueView();
  #difference = memo(differenceView);
  /** @type {typeof PREVIEWS[number]} */
  #shown = 'Difference';
  /** Present if the user enters the name of the key. @type {{text: string, open: (key: Bytes) => void} | undefined} */
  #naming;

  /** @param {Source} source @param {Bytes} prefix @param {() => void} refresh @param {(key: Bytes) => void} open Gets the saved key. */
  static forNewKey(source, prefix, refresh, open) {
    const editor = new Editor(source, prefix, undefined, 'put', refresh);
    editor.#naming = { text: plainText(prefix) ?? '', open };
    return editor;
  }

  /**
   * @param {Source} source @param {Bytes} key @param {Entry | undefined} base The state that the user has seen.
   * @param {'put' | 'delete'} action @param {() => void} refresh Loads the key again.
   */
  constructor(source, key, base, action, refresh) {
    this.source = source;
    this.base = base;
    this.isDelete = action === 'delete';
    this.refresh = refresh;
    this.draft = draftOf(this.isDelete ? '' : (base?.value ?? ''));
    /** @type {'keep' | 'none' | 'set'} */
    this.expiry = base ? 'keep' : 'none';
    this.#write = { key, version: base?.version ?? '0', expiry: 'none' };
    this.#step = this.isDelete ? 'confirm' : 'edit';
  }

  /** @param {Entry | undefined} current The latest state of the key. */
  view(current) {
    const title = this.isDelete
      ? 'Delete this key?'
      : this.#step === 'edit'
        ? `${this.base ? 'Edit the' : this.#naming ? 'Create a' : 'Create the'} key`
        : 'Save this value?';
    const properties = {
      'aria-labelledby': 'editor-title',
      mounted: (/** @type {HTMLDialogElement} */ dialog) => (this.#dialog = dialog).showModal(),
      oncancel: (/** @type {Event} */ event) => this.#step === 'sending' && event.preventDefault(),
      onclose: () => (this.isOpen = false),
    };
    const message = this.#message && notice(this.#message.level, prose(this.#message.text));
    const subject = !(this.#naming && this.#step === 'edit') && h('div.subject', name(this.#write.key, Infinity));
    return h(
      'dialog',
      properties,
      h('header', h('h2', { id: 'editor-title' }, title), subject),
      h('div', { role: 'alert' }, message),
      this.#step === 'edit' ? this.#form() : this.#step === 'conflict' ? this.#conflict(current) : this.#confirmation(),
    );
  }

  /** Shows a mistake in the user's input. @param {() => void} step */
  #attempt(step) {
    try {
      this.#message = undefined;
      step();
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      this.#message = { level: 'bad', text: error.message };
    }
  }

  #form() {
    const recode = (/** @type {Encoding} */ encoding) => this.#attempt(() => (this.draft = encode(decode(this.draft), encoding)));
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      this.#attempt(() => {
        const expiry = this.expiry === 'set' ? parseTtl(this.#ttl) : this.expiry;
        const key = this.#naming ? fromText(this.#naming.text) : this.#write.key;
        if (key === '') throw new SyntaxError('Enter the name of the key.');
        this.#write = { ...this.#write, key, value: decode(this.draft), expiry };
        this.#step = 'confirm';
      });
    };
    const oninput = (/** @type {{target: HTMLTextAreaElement}} */ event) => (this.draft.text = event.target.value);
    const { encoding, text } = this.draft;
    const field = { key: encoding, 'aria-label': 'Value', dir: 'ltr', rows: 12, oninput, ...LITERAL };
    const mounted = (/** @type {HTMLTextAreaElement} */ area) => {
      area.value = text;
      area.setSelectionRange(0, 0);
      if (!this.#naming) area.focus();
    };
    return h(
      'form',
      { onsubmit },
      this.#nameField(),
      h('div.tools', choice('Encoding', ENCODINGS, encoding, recode), h('span.muted', prose(HINTS[encoding]))),
      h('textarea', { ...field, mounted }),
      this.#expiryField(),
      h(
        'footer',
        button('Cancel', () => this.#dialog?.close()),
        h('button.primary', 'Review'),
      ),
    );
  }

  #nameField() {
    const naming = this.#naming;
    if (!naming) return undefined;
    const oninput = (/** @type {{target: HTMLInputElement}} */ event) => (naming.text = event.target.value);
    const mounted = (/** @type {HTMLInputElement} */ input) => {
      input.value = naming.text;
      input.focus();
    };
    return h('div.field', h('span.strong', 'Key'), h('input', { 'aria-label': 'Key', dir: 'ltr', oninput, mounted, ...LITERAL }));
  }

  #expiryField() {
    const option = (/** @type {typeof this.expiry} */ kind, /** @type {string} */ label) =>
      h('label', h('input', { type: 'radio', name: 'expiry', checked: this.expiry === kind, onchange: () => (this.expiry = kind) }), label);
    const oninput = (/** @type {{target: HTMLInputElement}} */ event) => (this.#ttl = event.target.value);
    const ttl = h('input', { 'aria-label': 'TTL', placeholder: '30s, 15m, 7d', size: 12, value: this.#ttl, oninput, ...LITERAL });
    return h(
      'fieldset',
      h('legend', 'Expiry'),
      this.base && option('keep', 'Keep as it is'),
      option('none', 'Never'),
      this.source.hasTtl && [option('set', 'After a TTL'), this.expiry === 'set' && ttl],
    );
  }

  #confirmation() {
    const [{ base, source }, { value, expiry }] = [this, this.#write];
    const kept = base?.expiresAt ? `Unchanged: in ${duration(base.expiresAt - Date.now())}` : 'Unchanged';
    const never = base?.expiresAt ? 'Never. The current expiry is removed.' : 'Never';
    const sizes = value === base?.value ? ', unchanged' : base && value !== undefined ? `, ${count(base.value.length)} before` : '';
    const isSending = this.#step === 'sending';
    const back = () => (this.isDelete ? this.#dialog?.close() : this.#attempt(() => (this.#step = 'edit')));
    const save = {
      type: 'button',
      class: this.isDelete ? 'danger' : 'primary',
      'aria-disabled': String(isSending),
      onclick: () => this.#send(),
    };
    return h(
      'div',
      { key: 'confirm' },
      facts([
        ['Only if', base ? `its ${source.versionName} is still ${base.version}` : 'the key does not exist'],
        ['Size', `${plural((value ?? base?.value ?? '').length, 'byte')}${sizes}`],
        !this.isDelete && ['Expiry', expiry === 'keep' ? kept : expiry === 'none' ? never : `In ${duration(expiry)}`],
      ]),
      this.#changeView(),
      h(
        'footer',
        !this.isDelete && h('button', { type: 'button', disabled: isSending, onclick: back }, 'Back'),
        h(
          'button',
          { type: 'button', disabled: isSending, onclick: () => this.#dialog?.close(), mounted: focus },
          this.#message ? 'Close' : 'Cancel',
        ),
        h('button', save, isSending ? 'Sending…' : this.isDelete ? 'Delete' : 'Save'),
      ),
    );
  }

  #changeView() {
    const [old, { value }] = [this.base?.value, this.#write];
    if (old === undefined || value === undefined) return this.#preview.view(value ?? old ?? '');
    return [
      h(
        'div.tools',
        choice('Preview', PREVIEWS, this.#shown, (shown) => (this.#shown = shown)),
      ),
      this.#shown === 'Difference' ? this.#difference(old, value) : this.#preview.view(value),
    ];
  }

  /** Offers to continue from the current state, after showing it. @param {Entry | undefined} current */
  #conflict(current) {
    const isLoaded = current?.version !== this.base?.version;
    const rebase = () => {
      [this.base, this.#message] = [current, undefined];
      this.#write = { ...this.#write, version: current?.version ?? '0' };
      if (!current && this.expiry === 'keep') this.expiry = 'none';
      this.#step = this.isDelete ? 'confirm' : 'edit';
    };
    const state = current ? `The key now has ${this.source.versionName} ${current.version}, with this value:` : 'The key no longer exists.';
    return h(
      'div',
      { key: 'conflict' },
      h('p.note', isLoaded ? state : 'Loading the current state…'),
      isLoaded && current && this.#preview.view(current.value),
      h(
        'footer',
        h('button', { type: 'button', onclick: () => this.#dialog?.close(), mounted: focus }, 'Close'),
        isLoaded && (current || !this.isDelete) && button(this.isDelete ? 'Continue' : 'Continue with my value', rebase),
      ),
    );
  }

  async #send() {
    if (this.#step === 'sending') return;
    [this.#step, this.#message] = ['sending', undefined];
    const result = await this.source.write(this.#write).catch(asFailure);
    this.#step = result === 'conflict' ? 'conflict' : 'confirm';
    const effect = this.#hadUnknownOutcome ? 'The outcome of the earlier attempt is still unknown.' : 'Nothing was changed.';
    if (result === 'applied') {
      this.#dialog?.close();
      announce('good', this.isDelete ? 'The key was deleted.' : 'The value was saved.');
      if (this.#dialog?.isConnected) this.#naming?.open(this.#write.key);
    } else if (result === 'conflict' && this.#naming) {
      [this.#step, this.#message] = ['edit', { level: 'warn', text: `A key with this name exists. Choose another name. ${effect}` }];
    } else if (result === 'conflict') {
      this.#message = { level: 'warn', text: `The key has changed since you opened it. ${effect}` };
    } else if (result === 'unknown' || result.isUnknown) {
      this.#hadUnknownOutcome = true;
      this.#message = { level: 'warn', text: result === 'unknown' ? UNKNOWN : `${UNKNOWN} ${result.message}` };
    } else {
      this.#message = { level: 'bad', text: `${result.message.replace(/[;.] nothing was changed\.$/i, '.')} ${effect}` };
    }
    // The user can leave the page while the write runs.
    if (this.#message && !(this.#dialog?.isConnected && this.#dialog.open)) announce(this.#message.level, this.#message.text);
    this.refresh();
    redraw();
  }
}
