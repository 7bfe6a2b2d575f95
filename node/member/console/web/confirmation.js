// The dialog that ends a watch or revokes a lease, after it has explained the effect.

import { h, redraw } from './dom.js';
import { send } from './http.js';
import { asFailure } from './live.js';
import { facts, focus, notice, prose } from './parts.js';
import { announce } from './toast.js';

/** @import { Child } from './dom.js' */

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {Parameters<typeof facts>[0]} facts
 * @property {string} effect
 * @property {string} action The label of the button.
 * @property {string} path The target of the `DELETE`.
 * @property {Record<string, string>} [query]
 * @property {string} success
 */

const UNKNOWN = 'The outcome is unknown: it may or may not have ended. Close this dialog, and check the list.';

export class Confirmation {
  isOpen = true;
  #isSending = false;
  /** @type {string | undefined} */
  #message;
  /** @type {HTMLDialogElement | undefined} */
  #dialog;

  /** @param {Question} question @param {() => void} refresh Loads the list again. */
  constructor(question, refresh) {
    this.question = question;
    this.refresh = refresh;
  }

  /** @returns {Child} */
  view() {
    const { question } = this;
    const properties = {
      'aria-labelledby': 'confirmation-title',
      mounted: (/** @type {HTMLDialogElement} */ dialog) => (this.#dialog = dialog).showModal(),
      oncancel: (/** @type {Event} */ event) => this.#isSending && event.preventDefault(),
      onclose: () => (this.isOpen = false),
    };
    const cancel = { type: 'button', disabled: this.#isSending, onclick: () => this.#dialog?.close(), mounted: focus };
    const confirm = { type: 'button', 'aria-disabled': String(this.#isSending), onclick: () => this.#send() };
    return (
      this.isOpen &&
      h(
        'dialog',
        properties,
        h('header', h('h2', { id: 'confirmation-title' }, question.title)),
        h('div', { role: 'alert' }, this.#message && notice('bad', prose(this.#message))),
        facts(question.facts),
        notice('warn', question.effect),
        h('footer', h('button', cancel, this.#message ? 'Close' : 'Cancel'), h('button.danger', confirm, question.action)),
      )
    );
  }

  async #send() {
    if (this.#isSending) return;
    [this.#isSending, this.#message] = [true, undefined];
    const { path, query, success } = this.question;
    try {
      await send(path, { method: 'DELETE', query });
      this.#dialog?.close();
      announce('good', success);
    } catch (error) {
      const failure = asFailure(error);
      this.#message = failure.isUnknown ? `${UNKNOWN} ${failure.message}` : failure.message;
      // The user can leave the page while the request runs.
      if (!(this.#dialog?.isConnected && this.#dialog.open)) announce('bad', this.#message);
    }
    this.#isSending = false;
    this.refresh();
    redraw();
  }
}
