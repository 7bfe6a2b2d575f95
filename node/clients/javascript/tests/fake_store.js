/** Fake members that have a ring, and accept every request. */

import { Fake, HANG, event, granted, ok, stream } from './fake.js';
import { until } from './waiting.js';

/** @typedef {import('./fake.js').Received} Received */
/** @typedef {import('./fake.js').Reply} Reply */

/** A key of each of the four partitions. Their SHA-256 hashes begin with 0x3e, 0x62, 0xaa and 0xca. */
export const KEYS = ['b', 'm', 'h', 'a'];
const CLUSTER = '00000000-0000-4000-8000-000000000001';

/** A member. Tests can replace its replies. */
export class FakeMember {
  /**
   * Returns a reply that replaces the usual one.
   * @type {(request: Received) => Reply | undefined | Promise<Reply | undefined>}
   */
  override = () => undefined;
  server = new Fake([async (request) => (await this.override(request)) ?? this.#reply(request)]);
  #store;

  /** @param {FakeStore} store */
  constructor(store) {
    this.#store = store;
  }

  get endpoint() {
    return this.server.endpoint;
  }

  freeze() {
    this.override = () => HANG;
  }

  /**
   * Returns the received requests whose path begins with `path`.
   * @param {string} path
   */
  requests(path) {
    return this.server.received.filter((request) => request.path.startsWith(path));
  }

  /** @param {Received} request */
  #reply(request) {
    const reply = this.#result(request);
    return { ...reply, headers: { ...reply.headers, 'annulus-epoch': '1' } };
  }

  /**
   * A write returns the member's number as the version.
   * @param {Received} request
   * @returns {Reply}
   */
  #result(request) {
    const { method, path } = request;
    const version = this.#store.members.indexOf(this);
    if (path === '/v1/ring') return { status: 200, body: this.#store.ring() };
    if (path === '/v1/watch') return stream(event('progress', 'start'));
    return method === 'POST' ? granted() : ok(version);
  }
}

/** Three members with the ids `0` to `2`. */
export class FakeStore {
  /** The leader of each partition. */
  leaders = [0, 1, 2, 1];
  /** @type {FakeMember[]} */
  members = [new FakeMember(this), new FakeMember(this), new FakeMember(this)];

  /** @param {{ after: (work: () => void) => void }} test */
  static async start(test) {
    const store = new FakeStore();
    for (const member of store.members) await member.server.listen(test);
    return store;
  }

  ring() {
    const members = this.members.map(({ endpoint }, id) => ({ id: String(id), client_address: endpoint }));
    const assignments = this.leaders.map((leader, partition) => ({ partition, leader: String(leader), replicas: members.map(({ id }) => id) }));
    return { cluster: CLUSTER, epoch: 1, partitions: assignments.length, members, assignments };
  }

  /**
   * Writes until each key goes to its leader.
   * @param {import('annulus-client').Client} client
   */
  async untilRouted(client) {
    await until(async () => String(await writeEachKey(client)) === String(this.leaders));
    return client;
  }
}

/**
 * Returns the number of the member that got each write.
 * @param {import('annulus-client').Client} client
 */
export function writeEachKey(client) {
  return Promise.all(KEYS.map((key) => client.put(key, '1')));
}
