// The router's responses, as far as the page reads them. Times are in Unix milliseconds.

/** The response to `GET /overview`. */
export interface Overview {
  now_ms: number;
  version: string;
  router: {
    id: string;
    name: string;
    uptime_ms: number;
    clients: number;
    memory: Memory | null;
    transactions: Transactions;
  };
  kubernetes: { name: string; namespace: string } | null;
  login: {
    required: boolean;
    role: "monitor" | "read" | "write" | "admin" | "custom";
    /** Set if the user is confined to some databases. */
    databases?: number[] | null;
    user: string;
    /** Otherwise, `users` has only the user's own load. */
    sees_other_users: boolean;
  };
  /** Null if the coordinator does not respond. */
  status: Status | null;
  /** Null if the page already has the current version. */
  ring: Ring | null;
  history: Sample[];
  events: ClusterEvent[];
  problems: Problem[];
  backup: { finished_ms: number; bytes: number | null } | null;
  certificates: Certificate[];
  /** Null unless the role is admin. */
  slow_commands: SlowCommand[] | null;
  users: User[];
  /** Whether a router or one of its threads is missing from `users`. */
  users_partial: boolean;
  /** This router's latest entries, newest first. Null unless the role is admin. */
  audit: AuditEntry[] | null;
}

export interface AuditEntry {
  at_ms: number;
  user: string;
  client: string;
  protocol: string;
  action: string;
  object: string;
  database: number | null;
  outcome: string;
  count: number;
}

export interface SlowCommand {
  at_ms: number;
  duration_ms: number;
  command: string;
  user: string;
  database: number;
}

export interface User {
  name: string;
  connections: number;
  commands_per_second: number;
  execution_seconds_per_second: number;
}

export interface Status {
  epoch: number;
  state: "starting" | "bootstrapping" | "converged" | "moving" | "blocked" | "lost" | "superseded";
  reasons: string[];
  servers: Shard[];
  volumes?: { host: string; usage: Shard["usage"] }[];
  rebalance: Rebalance | null;
  lost: { server: { name: string } }[];
  databases: Database[];
  /** Whether some shards are missing from those figures. */
  databases_partial: boolean;
  balance: { completed_request: string | null };
  /** Missing until the operator, and the router that answers, have been upgraded. */
  version?: { current: string; message: string } | null;
  hot_keys: (ListedKey & { commands_per_second: number; share: number })[];
  large_keys: (ListedKey & { bytes: number; collection?: Collection })[];
}

export interface Database {
  database: number;
  keys: number;
  expiring_keys: number;
  bytes: number;
  commands_per_second: number;
  evicted_keys: number;
  evictions_per_second: number;
  eviction_policy: string;
  colocated: boolean;
  /** Null unless the database is colocated on a shard that is reachable. */
  shard: string | null;
}

export interface Storage {
  tables: number;
  table_bytes: number;
  tombstones: number;
  garbage_bytes: number;
  level0_runs: number;
  compactions: number;
  retained_log_bytes: number;
}

/** `keys` and `bytes` can be read only after a check of `counted`. */
export type Shard = ShardState &
  ({ counted: false } | { counted: true; keys: number; bytes: number });

interface ShardState {
  name: string;
  ready: boolean;
  role: "joining" | "member" | "leaving" | "retired";
  arc_share: number;
  commands_per_second?: number;
  usage: {
    disk_bytes: number;
    disk_free_bytes: number;
    memory: Memory | null;
    /** The time of the newest restore point, if the cluster is being archived. */
    restorable_ms?: number;
    storage?: Storage;
  } | null;
  copies?: Replication;
}

export interface Memory {
  bytes: number;
  limit_bytes: number | null;
  /** Identifies the process or container that was measured. */
  source?: number;
}

export interface Collection {
  type: string;
  length: number | null;
}

export interface Replication {
  wanted: number;
  complete: number;
  leader: string | null;
  hosts: Record<string, SyncState>;
  /** The hosts whose new replicas have not responded yet. */
  joining?: string[];
  lag_ms?: Record<string, number>;
}

export interface SyncState {
  state: "complete" | "filling" | "behind" | "empty" | "different" | "away";
  percent?: number;
}

export interface Rebalance {
  from: number;
  to: number;
  pairs: {
    source: string;
    target: string;
    keys_moved: number;
    bytes_moved: number;
    bytes_total: number;
  }[];
  keys_moved: number;
  bytes_moved: number;
  bytes_total: number;
  duration_ms: number;
}

export interface Transactions {
  /** Why they are off, or null if they are on. */
  reason: string | null;
  requests_per_second: number;
  retries_per_second: number;
  mean_batch_size: number | null;
  mean_ms: number | null;
  contended_keys: (ListedKey & { conflicts_per_second: number })[];
}

export interface ListedKey {
  shard?: string;
  database: number;
  key: string;
  truncated: boolean;
}

export interface Ring {
  version: string;
  shards: string[];
  /** A range ends where the next one starts. Owner and target are indices into `shards`. */
  ranges: [start: number, owner: number | null, target: number | null][];
}

export interface Sample {
  at_ms: number;
  commands_per_second: number;
  errors_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
  /** The longest measurable latency, if it was exceeded. A quantile of it is a lower bound. */
  exceeded_ms: number | null;
}

export interface ClusterEvent {
  at_ms: number;
  kind: "scaling" | "scaled" | "balancing" | "balanced" | "failover" | "restart";
  text: string;
}

export interface Problem {
  kind: string;
  severity: "critical" | "warning";
  summary: string;
  remedy: string;
  command: string | null;
  topic: string | null;
}

export interface Certificate {
  scope: "clients" | "internal";
  certificate: "leaf" | "ca";
  expires_ms: number;
}

/** The response to `GET /locate`. */
export interface KeyLocation {
  point: string;
  position: number;
  hash_tag: string | null;
  shard: string | null;
  target: string | null;
  /** Null if the shard does not respond. The type of a missing key is "none". */
  contents?: { type: string; bytes: number | null; ttl_ms: number | null } | null;
}

/** The response to `GET /plan`. */
export interface Preview {
  from: number;
  to: number;
  moves: { source: string; target: string; arc_share: number; keys: number; bytes: number }[];
  keys: number;
  bytes: number;
  shards: {
    name: string;
    bytes_before: number;
    bytes_after: number;
    /** The compressed sizes, which a balance evens out. */
    stored_bytes_before: number | null;
    stored_bytes_after: number | null;
    commands_per_second_before: number;
    commands_per_second_after: number;
  }[];
  oversized_slots: {
    slot: string;
    shard: string;
    excess: "size" | "load";
    colocated_database: number | null;
  }[];
  /** Whether some moves are missing, because their shards could not be asked. */
  partial: boolean;
  refused: string[];
  /** The kubectl command that makes the change, on Kubernetes. */
  command?: string | null;
}

/** A byte string, which is text if it is valid UTF-8. `bytes` is its length before truncation. */
export type Data = ({ text: string } | { base64: string }) & {
  bytes: number;
  truncated: boolean;
  /** For a truncated element of a collection, what `GET /keys/download` needs to find it. */
  source?: string;
};

/** `id` is the whole name, percent-encoded, or null if that is too long for a URL. */
export type Name = Data & { id: string | null };

export interface Key {
  name: Name;
  /** Null if the key is damaged. */
  type: string | null;
  ttl_ms: number | null;
  bytes: number | null;
  shard: string | null;
}

/** The response to `GET /keys`. */
export interface KeyPage {
  keys: Key[];
  /** Null on the last page. */
  cursor: string | null;
  /** The fraction of the database that has been searched. */
  progress: number;
}

/** The response to `GET /keys/prefixes`. */
export interface Prefixes {
  prefixes: { prefix: Name; keys: number; bytes: number | null }[];
  other: { keys: number; bytes: number | null };
  sampled_keys: number;
  /** Whether the sample has every key. */
  complete: boolean;
  unsampled_keys: number;
  /** The size of the database according to the shards. Null within a prefix. */
  stored_bytes: number | null;
}

export interface StreamEntry {
  id: string;
  fields: { field: Data; value: Data }[];
  field_count: number;
}

export interface ConsumerGroups {
  items: {
    name: Data;
    consumers: number;
    pending: number;
    /** Null if deletions have made it unknown. */
    lag: number | null;
    last_delivered_id: string;
  }[];
  count: number;
}

/** The response to `GET /keys/value`. A search reports neither ranks nor groups. */
export type ValuePage = Key & { length: number; cursor: string | null } & (
    | { type: "string" | "ReJSON-RL"; items: { offset: number; value: Data }[] }
    | { type: "list"; items: { index: number; value: Data }[] }
    | { type: "set"; items: { value: Data }[] }
    | { type: "zset"; items: { index?: number; value: Data; score: string }[] }
    | { type: "hash"; items: { field: Data; value: Data; ttl_ms: number | null }[] }
    | { type: "stream"; items: StreamEntry[]; groups?: ConsumerGroups | null }
  );
