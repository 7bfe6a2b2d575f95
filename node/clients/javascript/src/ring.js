/** The members of a store, and the replicas and the leader of each partition. */

import { createHash } from 'node:crypto';

import { whole } from './wire.js';

/** The body of `GET /v1/ring`. */
export class Ring {
  /** @type {{ leader: string | null, replicas: string[] }[]} */
  #partitions;

  /**
   * Throws if the body has another form.
   * @param {Buffer} body
   */
  constructor(body) {
    /** @type {{ cluster: string, epoch: number, partitions: number, members: any[], assignments: any[], batches?: boolean }} */
    const { cluster, epoch, partitions, members, assignments, batches } = JSON.parse(body.toString());
    if (!/^[0-9a-f-]+$/i.test(cluster)) throw new Error('the ring has no id of a store');
    if (!Number.isInteger(Math.log2(partitions)) || assignments.length !== partitions) throw new Error('the ring lacks partitions');
    this.cluster = cluster;
    this.epoch = whole(epoch);
    this.hasBatches = batches === true;
    /**
     * The client address of each member, by its id.
     * @type {Map<string, string>}
     */
    this.members = new Map(members.map(({ id, client_address: address }) => [id, String(address)]));
    this.#partitions = assignments.map(({ leader, replicas }) => ({ leader, replicas: [...replicas] }));
  }

  /**
   * Returns the ids of the members that have a key or a lock. The leader is first, and can appear twice.
   * @param {Uint8Array} key
   */
  holders(key) {
    const { leader, replicas } = this.#partitionOf(key);
    return leader ? [leader, ...replicas] : replicas;
  }

  /**
   * Records the leader that a response has named. Leaders change without a new epoch.
   * @param {Uint8Array} key
   * @param {string} leader
   */
  setLeader(key, leader) {
    this.#partitionOf(key).leader = leader;
  }

  /**
   * The number of a partition is the first bits of the key's hash.
   * @param {Uint8Array} key
   */
  #partitionOf(key) {
    const position = createHash('sha256').update(key).digest().readUInt32BE(0) / 2 ** 32;
    return this.#partitions[Math.floor(position * this.#partitions.length)];
  }
}
