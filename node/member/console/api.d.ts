// The parts of the API's bodies that the console reads. openapi.json describes them.

/** A number with 64 bits. json.js returns it as a string if a `number` would lose digits. */
export type Integer = number | string;

/** Bytes in the field `Name` if they are UTF-8, or else in `Name_base64`. */
export type Field<Name extends string> = { [key in Name | `${Name}_base64`]?: string };

export interface Member {
  id: string;
  name: string;
  zone: string;
  state: string;
  client_address: string;
}

export interface Assignment {
  partition: number;
  replicas: string[];
  leader: string | null;
  leaderless?: boolean;
}

export interface Move {
  group: number;
  partition: number | null;
  from: string | null;
  to: string | null;
  cancelled?: boolean;
}

export interface Fault {
  member: string;
  name: string;
  cause: string;
  other_member?: string;
  probation_ms?: number;
  message: string;
}

export interface Ring {
  cluster: string;
  epoch: Integer;
  partitions: number;
  replication_factor: number;
  members: Member[];
  assignments: Assignment[];
  moves: Move[];
  faults?: Fault[];
}

export interface Integrity {
  checked_ms: number | null;
  damaged: number;
  damage: { partition: number | null; reason: string; found_ms: number; repaired: boolean }[];
  disputed: number[];
  lost_writes?: { reason: string };
  clones?: { name: string; peer_address: string }[];
  quarantine: { folder: string; reason: string } | null;
}

export interface Role {
  name: string;
  primary?: string;
  point_ms?: number;
}

export interface Report {
  version: string;
  ready: boolean;
  not_ready?: string[];
  uptime_seconds: number;
  disk_bytes_free?: number;
  disk_bytes_total?: number;
  data_bytes?: number;
  certificate_expires_ms?: number;
  integrity?: Integrity;
  role?: Role;
  time_ms: number;
  requests: number;
  errors: number;
  limited: number;
  latency_counts: number[];
}

export interface Overview {
  latency_bounds_ms: number[];
  last_backup?: { id: string; finished_ms: number };
  last_point?: { time_ms: number };
  members: { id: string; name: string; error?: string; report?: Report }[];
}

export interface Client {
  subject?: string;
  address?: string;
  agent?: string;
}

/** A response that is gathered from all members. */
export interface Gathered {
  members: number;
  missing: string[];
}

export interface TopRow extends Field<'name'> {
  truncated?: boolean;
  keyspace?: string;
  requests_per_second: number;
  writes_per_second: number;
  bytes_per_second: number;
  keys_per_second?: number;
  client?: Client;
}

export type TopList = 'keys' | 'prefixes' | 'locks' | 'keyspaces' | 'subjects' | 'conflicts';

/** Prefixes of keys. */
export interface KeyRights {
  read: string[];
  write: string[];
}

export interface Caller {
  subject?: string;
  open: boolean;
  admin: boolean;
  keys: KeyRights;
  inspect: string[];
  keyspace?: string;
  keyspace_keys: KeyRights;
  all_keyspaces: KeyRights;
}

export interface Finding {
  kind: string;
  severity: string;
  message: string;
  remedy?: string;
  members?: string[];
  names?: string[];
}

export interface Health {
  verdict: string;
  summary: string;
  findings: Finding[];
  unchecked: string[];
}

export interface BusiestClient {
  client: Client;
  requests_per_second: number;
  bytes_per_second: number;
}

export interface Period {
  start_ms: number;
  requests_per_second: number;
  errors_per_second: number;
  limited_per_second: number;
  median_ms?: number;
  p99_ms?: number;
  disk_used?: number;
  busiest?: BusiestClient;
}

export interface StoreEvent {
  time_ms: number;
  kind: string;
  members: string[];
  message: string;
}

export interface Timeline extends Gathered {
  step_ms: number;
  periods: Period[];
  events: StoreEvent[];
  omitted_events: number;
  lacks_moves: boolean;
}

export interface Revisions extends Gathered {
  revision: Integer;
  compacted_revision: Integer;
  seen: { revision: Integer; first_ms: number; last_ms: number }[];
}

export interface OpenWatch {
  id: string;
  member: string;
  keyspace?: string;
  client: Client;
  names: (Field<'name'> & { kind: string })[];
  name_count: number;
  age_ms: number;
  lag_ms: number;
  lag_revisions?: number;
}

export interface WatchList extends Gathered {
  watches: OpenWatch[];
  total: number;
}

export interface Lease {
  id: string;
  ttl_ms: number;
  left_ms: number;
  client?: Client;
  age_ms?: number;
  is_age_exact: boolean;
  keys: Field<'name'>[];
  more_keys: boolean;
}

export interface LeaseList extends Gathered {
  leases: Lease[];
  total: number;
  more: boolean;
}

export interface KeyspaceLock extends Field<'name'> {
  is_election: boolean;
  holder: { lease: Lease };
  blocked_by?: Field<'name'>;
  waiting: { lease: Lease }[];
  waiting_count: number;
}

export interface KeyspaceLockList extends Gathered {
  locks: KeyspaceLock[];
  more: boolean;
}

export interface KeyspaceKeys {
  keys: (Field<'name'> & { value_bytes: number; mod_revision: Integer; lease?: string })[];
  next?: Field<'name'>;
}

export interface Top extends Gathered, Record<TopList, TopRow[]> {
  seconds: number;
  cut_lists?: string[];
  requests_per_second: number;
}

export interface SlowRequest extends Field<'name'> {
  time: string;
  member: string;
  operation: string;
  keyspace?: string;
  client?: Client;
  status?: number;
  total_ms: number;
  queue_ms: number;
  consensus_ms: number;
  disk_ms: number;
  holds_ms: number;
  waited_for?: string;
  traceparent?: string;
}

export interface Slow extends Gathered {
  threshold_ms: number;
  requests: SlowRequest[];
}

export interface Amount {
  keys: number;
  bytes: number;
  accuracy: 'exact' | 'estimate' | 'at_least';
}

export interface Quota extends Field<'prefix'> {
  keys?: number;
  bytes?: number;
  max_keys?: number;
  max_bytes?: number;
}

export interface Usage {
  total: Amount;
  entries: (Amount & Field<'name'>)[];
  rest?: Amount;
  largest?: (Field<'name'> & { bytes: number })[];
  largest_is_complete?: boolean;
  keyspaces?: { name: string; keys: number; bytes: number; history_bytes: number; max_bytes: number }[];
  more_keyspaces?: number;
  unavailable_partitions?: number;
  quotas: Quota[];
}

export interface AuditEvent extends Field<'key'>, Field<'end'> {
  time: string;
  member: string;
  action: string;
  client?: Client;
  outcome: string;
}

export interface Audit extends Gathered {
  audited: boolean;
  kept_since?: string;
  events: AuditEvent[];
}

export interface Page<Item> {
  items: Item[];
  cursor: string | null;
}

export interface Item extends Field<'key'> {
  version: Integer;
  ttl_ms?: number;
  value_bytes?: number;
}

/** A holder of a lock, or a client in its queue. */
export interface Place extends Field<'owner'>, Field<'description'> {
  token: Integer;
  mode: string;
  ttl_ms: number;
  left_ms: number;
  disconnected?: boolean;
}

export interface Lock extends Field<'name'> {
  holders: (Place & { held_ms: number })[];
  waiting: (Place & { waited_ms: number })[];
  waiting_count: number;
}

export interface OpenTxn {
  id: string;
  attempt: number;
  partition: number;
  anchor: number;
  state: string;
  age_ms: number;
  keys: number;
  holds?: (Field<'key'> & Field<'lock'>)[];
  blocked?: number;
}

export interface TxnList {
  items: OpenTxn[];
  more: boolean;
}

/** A key of the etcd API. Bytes are in base64, numbers are strings, and empty fields are absent. */
export interface EtcdKey {
  key: string;
  value?: string;
  mod_revision: string;
  version?: string;
  lease?: string;
}

export interface EtcdRange {
  header: { revision: string };
  kvs?: EtcdKey[];
  more?: boolean;
  count?: string;
}

export interface EtcdWatch {
  header: { revision?: string };
  created?: boolean;
  canceled?: boolean;
  cancel_reason?: string;
  compact_revision?: string;
  events?: { type?: string; kv: EtcdKey }[];
}
