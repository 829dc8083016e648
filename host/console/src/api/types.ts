/** The parts of the node's JSON that the console reads. `/openapi.json` describes them. */

export interface Whoami {
  user: string | null;
  home: string;
  monitor: boolean;
  backup: boolean;
  admin: boolean;
  keyspaces: Record<string, { read: string[]; write: string[]; backup: boolean; admin: boolean }>;
}

export interface SlotRange {
  start: number;
  end: number;
}

export interface PluginName {
  name: string;
  version: string;
  sha256: string;
}

export interface Cluster {
  cluster_id: string;
  version: number;
  balancer: boolean;
  replicas_wanted: number;
  level: { level: number };
  nodes: Node[];
  zones?: Zone[];
  shards: Shard[];
  faults?: Fault[];
  operations: Operation[];
}

export interface Fault {
  kind: string;
  node_id: string;
  message: string;
  advice: string;
}

export interface Node {
  node_id: string;
  address: string;
  state: "up" | "down";
  draining: boolean;
  catching_up: boolean;
  meta: boolean;
  replicas: number;
  leaders: number;
  disk_usage_bytes: number;
  disk_free_bytes: number;
  version: string;
  zone?: string;
}

export interface Zone {
  zone: string;
  nodes: string[];
  shards_at_risk: string[];
  meta_at_risk: boolean;
  preferred_by: string[];
}

export interface Shard {
  shard_id: string;
  /** A later shard can have the same name, but not the same group. */
  group: number;
  keyspace: string;
  slots: SlotRange[];
  leader: string | null;
  replicas: string[];
  learners: string[];
  state: "serving" | "frozen" | "no_leader";
  reason?: string;
  /** Of its files. */
  bytes: number;
  /** Of its keys and values, once they are counted. */
  data_bytes?: number;
  plugin: PluginName;
  operation?: number;
  failed?: { node_id: string; reason: string }[];
}

export interface Operation {
  id: number;
  kind: string;
  description: string;
  state: "running" | "done" | "rolled_back";
  step: string;
  message: string;
  reason: string;
  user?: string;
  started_unix_ms: number;
  ended_unix_ms: number | null;
  breaks?: string[];
  /** The shards that could not be switched back. */
  partly_undone?: string[];
}

export interface Keyspace {
  keyspace: string;
  id: number;
  state: string;
  slots: number;
  unowned_slots: SlotRange[];
  shards: string[];
  plugin: PluginName;
  /** All versions that its shards run. */
  running?: PluginName[];
  bytes: number;
  max_rate: number;
  max_bytes: number;
  full: boolean;
  /** Since a restore. */
  paused?: boolean;
  /** Whether a restore in place is unfinished. */
  replacing?: boolean;
  closed_for_restore?: boolean;
  warnings?: string[];
}

export interface Backlog {
  keyspace: string;
  waiting: number;
  dead: number;
  oldest_age_ms: number;
  warnings: string[];
  held_runs: number;
}

export interface Plugin extends PluginName {
  bytes: number;
  uploaded_unix_ms: number;
  nodes: string[];
  refusals?: Record<string, string>;
  /** `keyspace` is absent for `default`. */
  active: { shard_id: string; keyspace?: string; fuel: number; memory_bytes: number }[];
  previous: string[];
}

export interface DryRun {
  trials: Trial[];
  breaks: string[];
}

export interface Trial {
  shard_id: string;
  refusal?: string;
  breaks: string[];
  checked_rows: number;
  complete: boolean;
  rows: number;
  bytes: number;
  fuel: number;
  samples: { key: string; before: string | null; after: string | null }[];
}

export interface Activity {
  nodes: Record<string, NodeActivity>;
  missing: Record<string, string>;
}

export interface NodeActivity {
  uptime_ms: number;
  warnings: string[];
  bucket_micros: number[];
  operations: { op: string; buckets: number[] }[];
  errors: Record<string, number>;
  load: Record<string, number>;
  replicas: Record<string, ReplicaActivity>;
  truncated: boolean;
  plugins: { name: string; version: string; commands: Record<string, number>; fuel: number }[];
  /** A node of an earlier release reports none. */
  transfers?: { shard_id: string; group: number; to: string; age_ms: number }[];
}

export interface ReplicaActivity {
  commit_index: number;
  applied_index: number;
  calls: number;
  faults: number;
  first_fault?: string;
  last_fault_age_ms?: number;
}

export interface NodeHistory {
  cores: number;
  memory_limit_bytes: number;
  samples: NodeSample[];
  missing?: string;
}

export interface NodeSample {
  age_ms: number;
  cpu_cores: number;
  memory_bytes: number | null;
  operations: number;
  failures: number;
  p99_ms: number | null;
  disk_free_bytes: number;
  connected_peers: number;
}
