// Who changed a key, or the keys below a prefix.

import { field } from './bytes.js';
import { h } from './dom.js';
import { count } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, card, clientView, empty, loaded, missingNotice, name, prose, table, timeView } from './parts.js';

/** @import { Audit, AuditEvent } from '../api.js' */
/** @import { Bytes } from './bytes.js' */

const INTERVAL_MS = 5000;
const [LOADED_EVENTS, PAGE_ROWS] = [100, 8];
/** @type {Record<string, string | undefined>} */
const ACTIONS = {
  put: 'Put',
  delete: 'Deleted',
  delete_prefix: 'Deleted by prefix',
  delete_range: 'Deleted range',
  revoke: 'Deleted with its lease',
  touch: 'Changed TTL',
  increment: 'Incremented',
  update: 'Put',
};

export class AuditLog {
  #pager = new Pager(PAGE_ROWS);

  /** @param {{key?: Bytes, prefix?: Bytes, keyspace?: string}} query @param {AbortSignal} signal */
  constructor(query, signal) {
    this.key = query.key;
    this.command = `annulus access audit PREFIX${query.keyspace ? ` --keyspace ${query.keyspace}` : ''}`;
    /** @type {Poll<Audit>} */
    this.poll = new Poll(signal, INTERVAL_MS, () => json('v1/audit', { query: { ...query, limit: String(LOADED_EVENTS + 1) }, signal }));
  }

  /** @param {(key: Bytes) => string} linkOf */
  view(linkOf) {
    const content = loaded(this.poll, 'This token may not see who changed these keys.', (audit) => {
      const hasOtherKeys = audit.events.some((event) => field(event, 'key') !== this.key || event.action === 'delete_range');
      const list = this.#pager.view(audit.events.slice(0, LOADED_EVENTS), (page) =>
        table('Audit log', page, (event) => ({ key: `${event.time} ${event.member} ${field(event, 'key')}` }), [
          { title: 'Time', class: 'tight', cell: (event) => [timeView(event.time), h('div.narrow', actionCell(event))] },
          { title: 'Change', class: 'tight wide', cell: actionCell },
          hasOtherKeys && { title: 'Key', cell: (event) => keyCell(event, linkOf) },
          { title: 'Client', cell: ({ client }) => clientView(client) },
        ]),
      );
      const none = audit.audited
        ? 'The audit log has no changes here.'
        : `Changes here are not recorded. An administrator starts that with \`${this.command}\`.`;
      const since = audit.kept_since && h('p.note', 'The list may lack changes before ', timeView(audit.kept_since), '.');
      const cut = audit.events.length > LOADED_EVENTS && h('p.note', `Only the latest ${count(LOADED_EVENTS)} changes are listed.`);
      return [missingNotice(audit), audit.events.length > 0 ? list : empty(prose(none)), cut, since];
    });
    return card(this.key === undefined ? 'Who changed these keys' : 'Who changed this key', undefined, content);
  }
}

/** @param {AuditEvent} event */
function actionCell({ action, outcome }) {
  return [
    badge(action.startsWith('delete') || action === 'revoke' ? 'bad' : 'plain', ACTIONS[action] ?? action),
    outcome !== 'applied' && h('small', 'outcome unknown'),
  ];
}

/** @param {AuditEvent} event @param {(key: Bytes) => string} linkOf */
function keyCell(event, linkOf) {
  const [key, end] = [field(event, 'key'), field(event, 'end')];
  if (event.action !== 'delete_range') return h('a', { href: linkOf(key) }, name(key));
  return ['From ', name(key), h('small', end ? ['up to ', name(end)] : 'to the last key')];
}
