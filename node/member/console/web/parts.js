// Small views that several pages use.

import { fromText } from './bytes.js';
import { h } from './dom.js';
import { escapeAll, pieces } from './escapes.js';
import { clock, count, moment, some } from './format.js';
import { link } from './route.js';
import { requestSignIn } from './session.js';

/** @import { Client, Gathered } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Poll } from './live.js' */

/** @typedef {'good' | 'info' | 'warn' | 'bad'} Level */

/** Lists show this many bytes of a name. */
const SHORT_NAME_BYTES = 160;

/** Paths in a box of 16 by 16. */
const ICONS = {
  good: 'M3.5 8.5l3 3 6-7',
  info: 'M8 7.5v5M8 4v.1',
  warn: 'M8 3.5v5.5M8 12.4v.1',
  bad: 'M4.5 4.5l7 7M11.5 4.5l-7 7',
  unknown: 'M5.6 5.8a2.4 2.4 0 1 1 3.6 2.1C8.4 8.4 8 8.8 8 9.5M8 12.4v.1',
  folder: 'M1.8 4a1 1 0 0 1 1-1h3.4l1.5 1.8h5.5a1 1 0 0 1 1 1V12a1 1 0 0 1-1 1H2.8a1 1 0 0 1-1-1z',
  key: 'M4.5 2h4.7l3.3 3.3V13a1 1 0 0 1-1 1h-7a1 1 0 0 1-1-1V3a1 1 0 0 1 1-1zM9 2.2v3.3h3.3',
  lock: 'M4 7h8a1 1 0 0 1 1 1v5a1 1 0 0 1-1 1H4a1 1 0 0 1-1-1V8a1 1 0 0 1 1-1zM5.3 7V4.7a2.7 2.7 0 0 1 5.4 0V7',
  pause: 'M5.5 3.5v9M10.5 3.5v9',
  play: 'M5 3.2v9.6L12.5 8z',
  theme: 'M13.5 9.5A5.8 5.8 0 0 1 6.5 2.5a5.8 5.8 0 1 0 7 7z',
};

/** @param {keyof typeof ICONS} kind */
export function icon(kind) {
  return h('svg.icon', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, h('path', { d: ICONS[kind] }));
}

/** Bytes as text. Escapes are marked, so that they differ from the same characters in the text. @param {Bytes} bytes @returns {Child[]} */
export function marked(bytes) {
  return pieces(bytes).map(({ text, isEscape }) => (isEscape ? h('span.escape', text) : text));
}

/** The name of a key, a prefix or a lock. It also marks line breaks, and spaces at its ends. @param {Bytes} bytes */
export function name(bytes, maxBytes = SHORT_NAME_BYTES) {
  const parts = cut(bytes, maxBytes).split(/(^ +| +$|[\t\n]+)/);
  const children = parts.map((part, index) => (index % 2 === 0 ? marked(part) : h('span.escape', escapeAll(part))));
  return h('bdi.name', { dir: 'ltr' }, children, bytes.length > maxBytes && h('span.escape', '…'));
}

/** Shortens bytes without splitting a character of UTF-8. @param {Bytes} bytes @param {number} maxBytes */
export function cut(bytes, maxBytes) {
  let end = maxBytes;
  while (end > maxBytes - 3 && (bytes.charCodeAt(end) & 0xc0) === 0x80) end--;
  return bytes.slice(0, end);
}

/** Shows the parts of a sentence between backticks as code. @param {string} text @returns {Child[]} */
export function prose(text) {
  return text.split('`').map((part, index) => (index % 2 === 0 ? part : h('code', part)));
}

/** @param {Child} title @param {Child} aside Text or controls beside the title. @param {...Child} content */
export function card(title, aside, ...content) {
  return h('section.card', h('header', h('h2', title), aside && h('div.aside', aside)), content);
}

/** @param {Level | 'plain'} level @param {Child} text */
export function badge(level, text) {
  return h('span.badge', { class: level }, text);
}

/** @param {Level} level @param {...Child} content */
export function notice(level, ...content) {
  return h('div.notice', { class: level }, content);
}

/** The text in place of a list without items. @param {...Child} content */
export function empty(...content) {
  return h('p.empty', content);
}

/** @param {string} label @param {(event: any) => void} onclick @param {string} [style] */
export function button(label, onclick, style) {
  return h('button', { type: 'button', class: style, onclick }, label);
}

/** A bar beside a number that has the same information. @param {number} share @param {Level} [level] */
export function bar(share, level) {
  const width = `${share > 0 ? Math.min(Math.max(100 * share, 1), 100).toFixed(1) : 0}%`;
  return h('svg.bar', { class: level, 'aria-hidden': 'true' }, h('rect', { width, height: '100%', rx: 3 }));
}

/** The colour of the bar of a disk or a quota. @param {number} share @returns {Level | undefined} */
export function fullness(share) {
  return share >= 0.95 ? 'bad' : share >= 0.8 ? 'warn' : undefined;
}

/**
 * @template Row
 * @typedef {{title: string, cell: (row: Row) => Child, class?: string}} Column A narrow screen omits the class `wide`.
 */

/**
 * @template Row
 * @param {string} label
 * @param {Row[]} rows
 * @param {(row: Row) => {key: string, class?: string | false}} identify
 * @param {(Column<Row> | false)[]} columns
 */
export function table(label, rows, identify, columns) {
  const shown = columns.filter((column) => column !== false);
  const head = h(
    'tr',
    shown.map((column) => h('th', { scope: 'col', class: column.class }, column.title)),
  );
  const body = rows.map((row) =>
    h(
      'tr',
      identify(row),
      shown.map((column) => h('td', { class: column.class }, column.cell(row))),
    ),
  );
  return h('div.scroll', h('table', { 'aria-label': label }, h('thead', head), h('tbody', body)));
}

/** Returns the focus to the row whose details are closing. */
export function focusSelectedRow() {
  /** @type {HTMLElement | null} */ (document.querySelector('tr.selected a'))?.focus();
}

/** @param {HTMLElement} element */
export function focus(element) {
  element.focus();
}

/** Shows a long list in pages. */
export class Pager {
  #page = 0;

  /** @param {number} rows The length of a page. */
  constructor(rows) {
    this.rows = rows;
  }

  /** @template Item @param {Item[]} items @param {(page: Item[]) => Child} view @returns {Child} */
  view(items, view) {
    const last = Math.max(Math.ceil(items.length / this.rows) - 1, 0);
    const page = (this.#page = Math.min(this.#page, last));
    const [start, end] = [page * this.rows, Math.min((page + 1) * this.rows, items.length)];
    // A disabled button would lose the focus.
    const turn = (/** @type {string} */ label, /** @type {number} */ target) =>
      h('button', { type: 'button', 'aria-disabled': String(target === page), onclick: () => (this.#page = target) }, label);
    const range = h('span', `${count(start + 1)} to ${count(end)} of ${count(items.length)}`);
    const controls = [range, turn('Previous', Math.max(page - 1, 0)), turn('Next', Math.min(page + 1, last))];
    return [view(items.slice(start, end)), last > 0 && h('footer', controls)];
  }
}

/** Names and values. @param {([string, Child] | false)[]} pairs */
export function facts(pairs) {
  return h(
    'dl.facts',
    pairs.map((pair) => pair && h('div', h('dt', pair[0]), h('dd', pair[1]))),
  );
}

/**
 * Buttons of which one is pressed.
 * @template {string} Option
 * @param {string} label @param {readonly Option[]} options @param {Option} current @param {(option: Option) => void} choose
 */
export function choice(label, options, current, choose) {
  const buttons = options.map((option) =>
    h('button', { key: option, type: 'button', 'aria-pressed': String(option === current), onclick: () => choose(option) }, option),
  );
  return h('div.choice', { role: 'group', 'aria-label': label }, buttons);
}

/**
 * Shows the value of a poll, or why there is none.
 * @template Value
 * @param {Poll<Value>} poll @param {string} denied The text for a token that lacks the right. @param {(value: Value) => Child} view
 * @returns {Child}
 */
export function loaded({ value, error, time }, denied, view) {
  if (error?.isDenied) return deniedView(denied);
  if (value === undefined) return error ? notice('warn', prose(error.message), ' The console keeps trying.') : empty('Loading…');
  // The whole page has a notice if the member does not respond.
  const warning = error && error.status !== 0 && notice('warn', `This is the state of ${clock(time)}. `, prose(error.message));
  return [warning, view(value)];
}

/** @param {string} text */
export function deniedView(text) {
  return h('div.empty.denied', h('p', icon('lock'), prose(text)), button('Use another token', requestSignIn));
}

/** @param {{isStale: boolean}} result */
export function staleNotice({ isStale }) {
  return isStale && notice('warn', 'A leader is unavailable, or the store is not a primary. This data can be outdated.');
}

/** @param {Gathered} result */
export function missingNotice({ missing }) {
  return missing.length > 0 && notice('warn', `This is incomplete, because ${some(missing)} did not respond.`);
}

/** @param {Client | undefined} client @returns {Child} */
export function clientView(client) {
  const [first, ...rest] = [client?.subject, client?.address, client?.agent].filter((part) => part !== undefined);
  if (first === undefined) return h('span.muted', { title: 'This token may not see the client.' }, 'not shown');
  return [
    h('bdi.strong', first),
    rest.length > 0 &&
      h(
        'small',
        rest.map((part, index) => [index > 0 && ' · ', h('bdi', part)]),
      ),
  ];
}

/** The time of day, with the date unless that is today. @param {string | number} time */
export function timeView(time) {
  const ms = new Date(time).getTime();
  return h('time', { title: new Date(ms).toJSON() ?? undefined }, moment(ms));
}

/** A link to the page of a member. @param {string} member Its name. */
export function memberLink(member) {
  return h('a.unbroken', { href: link('member', { name: fromText(member) }) }, member);
}

/** @param {string} title @param {Child} value @param {Child} detail @param {Level | false} [level] */
export function tile(title, value, detail, level) {
  return h('div.tile', { class: level }, h('dt', title), h('dd.figure', value), h('dd.detail', detail));
}

/** A number above a bar that compares it with the largest one of its column. @param {string} text @param {number} share */
export function compared(text, share) {
  return h('div.compared', h('span', { class: share === 1 && 'strong' }, text), bar(share));
}

/**
 * A form with one field for a name.
 * @param {string} label @param {string} value @param {string[]} actions @param {(name: Bytes, action: string) => void} submit
 */
export function search(label, value, actions, submit) {
  const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    submit(fromText(String(new FormData(event.target).get('name'))), event.submitter?.textContent ?? actions[0]);
  };
  const properties = { name: 'name', value, placeholder: label, 'aria-label': label, 'aria-keyshortcuts': '/', ...LITERAL };
  return h(
    'form.search',
    { role: 'search', onsubmit },
    h('input', properties),
    actions.map((action) => h('button', action)),
  );
}

/** Attributes of a field whose text the browser must not correct, store or send to a spelling service. */
export const LITERAL = { autocomplete: 'off', autocapitalize: 'off', autocorrect: 'off', spellcheck: 'false' };
