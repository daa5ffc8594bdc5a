// What the page reads of the API responses. The whole description is at /api/v1/openapi.json.

export type StatusClass = "1xx" | "2xx" | "3xx" | "4xx" | "5xx";

export interface Traffic {
  requests: number;
  errors: number;
  responses: Record<StatusClass, number>;
  open: number;
  bytes_in: number;
  bytes_out: number;
  p50_us: number;
  p90_us: number;
  p99_us: number;
}

export interface History {
  newest: number;
  ended: string;
  seconds: Traffic[];
}

export interface CacheUsage {
  requests: number;
  hits: number;
  memory_bytes: number;
  max_memory_bytes: number;
}

export interface Status {
  version: string;
  uptime_s: number;
  workers: number;
  connections: number;
  targets_total: number;
  config_file: string | null;
  rollback_in_s: number | null;
  ready: boolean;
  draining: boolean;
  panics: number;
  access_log_dropped: number;
  resident_bytes: number | null;
  cache?: CacheUsage;
  fleet?: FleetStatus;
  ended_problems: Problem[];
  /** Absent without a receiver of notifications. */
  mutes?: Mute[] | null;
  orders: Order[];
  /** The newest bans of operators. */
  bans: Ban[];
  bans_total: number;
  stores_bans: boolean;
  /** Why a restart would lose orders and bans. */
  storage_error?: string;
}

export interface Order {
  pool: string;
  target: string | null;
  state: string;
  age_s: number;
}

export interface Mute {
  site: string;
  until: string;
}

export type Counts = Record<string, number>;

export interface Listener {
  name: string;
  protocol: string;
  bound: string[];
  pool: string | null;
  routes: number;
  open: number;
  max_connections: number;
  accepted: number;
  http3: number;
  requests: number;
  errors: Counts;
  server_errors: number;
  recent: Traffic;
  tls?: { min_version: string; failures: Counts };
}

export interface Route {
  listener: string;
  route: string;
  recent?: Traffic;
  when: string;
  action: string;
  pools: string[];
  shares: number[];
}

export interface Pool {
  name: string;
  algorithm: string;
  targets: number;
  staged: number;
  available: number;
  draining: boolean;
  last_resort: number;
  paused: boolean;
  sleep?: "awake" | "stopping" | "asleep" | "starting" | "failed";
  maintenance: boolean;
  deployed: boolean;
  emergency: string | null;
  in_flight: number;
  waiting: number;
  clients: number | null;
  check: string | null;
  recent: Traffic;
  discovery?: { source: string; fault: string | null };
}

export type State =
  | "up" | "unknown" | "draining" | "disabled" | "unresolved" | "failing" | "down" | "ejected" | "open" | "half-open" | "asleep";

export interface Target {
  pool: string;
  address: string;
  name: string | null;
  id: number;
  state: State;
  reason: string | null;
  weight: number;
  priority: number;
  max_connections: number | null;
  emergency: boolean;
  standby: boolean;
  pending: boolean;
  resolved: string[];
  stale_reason: string | null;
  fault: string | null;
  in_flight: number;
  requests: number;
  failures: number;
  connect_errors: number;
  answers: Counts;
  recent: Traffic;
}

export interface TargetOrigin {
  store: "file" | "deployment" | "fleet" | "source" | "process";
  listed_by?: "pool" | "discovery" | "agent" | "deployment" | "emergency" | "nothing";
  state?: "enabled" | "draining" | "disabled";
  file_weight: number | null;
}

export interface Deployment {
  state: string;
  message: string;
  targets: string[];
}

export interface Problem {
  kind: string;
  severity: "critical" | "warning" | "notice";
  subject: string | null;
  sites?: string[];
  message: string;
  evidence: string[];
  fix: string | null;
  since: string | null;
  until: string | null;
}

export interface Overview {
  status: Status;
  problems: Problem[];
  recent: Traffic;
  listeners: Listener[];
  routes: Route[];
  pools: Pool[];
  states: Record<string, Partial<Record<State, number>>>;
  targets: Target[];
  accepts_agents: boolean;
  in_cluster: boolean;
}

export interface Site {
  name: string;
  listener: string;
  hosts: string[];
  redirect_from: string[];
  url: string | null;
  action: string;
  root: string | null;
  targets: string[];
  pools: string[];
  tls: boolean;
  certificate?: Certificate;
  state?: "working" | "degraded" | "down" | "unknown";
  guards: SiteGuard[];
  routes: string[];
  guarded_routes: string[];
  exempt_routes: string[];
}

export interface SiteGuard {
  key: string;
  of_listener: boolean;
  values: string[];
}

export type SiteKeys = Record<string, unknown>;

export interface SavedSite {
  address: string;
  file: string;
  keys: SiteKeys;
  effective: Record<string, { value: unknown; origin: string }>;
}

export interface ConfigFile {
  name: string;
  text: string | null;
  etag: string | null;
}

export interface FilePlan {
  file: string;
  plan: Plan;
}

export interface Change {
  sequence: number;
  time: string;
  kind: string;
  reason: string;
  pool?: string;
  target?: string;
  target_name?: string;
  from?: State;
  to?: State;
  file?: string;
  node?: string;
  router?: string;
  role?: string;
  network?: string;
  adopted?: boolean;
  lines?: string[];
}

export interface Connection {
  id: string;
  client: string;
  listener: string;
  target: string | null;
  pool?: string;
  age_s: number;
  requests: number;
  bytes_in: number;
  bytes_out: number;
  fetch?: string;
}

export interface Certificate {
  file: string;
  names: string[];
  issuer: string;
  kind: string;
  ends: string | null;
  days_left: number | null;
  expiring: boolean;
  listeners: string[];
  pools: string[];
  fault: string | null;
  automatic?: CertificateRenewal;
}

export interface CertificateRenewal {
  issuer: string;
  state: string;
  next_attempt_in_s: number | null;
}

export interface Ban {
  network: string;
  listener: string | null;
  expires_in_s: number;
  age_s: number;
  reason: string | null;
  shared: boolean;
}

export interface Plan {
  summary?: string[];
  changes: string[];
  needs_restart: boolean;
  hints: string[];
  effects?: { text: string }[];
  wider_access?: string[];
  warnings?: string[];
  fleet_revision?: number;
}

export interface Revision {
  steps: number;
  until: string;
  changes: string[];
}

export interface Slow {
  slowest: RecordedRequest[];
  downloads: RecordedRequest[];
  failed: RecordedRequest[];
  paths: { site: string; request: string; requests: number; median_us: number }[];
  clients: { client: string; requests: number; percent: number }[];
}

export interface RecordedRequest {
  time: string;
  listener: string;
  client: string;
  request: string | null;
  pool: string;
  target: string | null;
  status: number | null;
  reason: string;
  detail: string | null;
  total_us: number;
  phases: Record<"authentication_us" | "scripts_us" | "queue_us" | "retries_us" | "connect_us" | "first_byte_us" | "body_us" | "bandwidth_us", number>;
  failed_tries: { target: string | null; reason: string; after_us: number }[];
}

export interface Explanation {
  outcome: "forward" | "wait" | "respond" | "refuse";
  status: number | null;
  reason: string | null;
  summary: string;
  listener: string;
  route: { name: string; when: string } | null;
  routes_before: { name: string; unmet: string }[];
  more_routes_before: number;
  shadowed_routes: { name: string; guards: string[] }[];
  requirements: { key: string; is_met: boolean; state: string }[];
  request_changes: string[];
  answer_headers: string[];
  mirror?: string | null;
  compress?: string | null;
  pool: {
    name: string;
    algorithm: string;
    chosen: string | null;
    why: string;
    targets: { address: string; state: State; reason: string | null }[];
    more_targets: number;
  } | null;
  effects: { key: string; value: string }[];
  limits: { key: string; value: string }[];
  assumed: string[];
}

export interface ClusterNode {
  name: string;
  own: boolean;
  state: string;
  state_age_s: number;
  address: string;
  agents_address: string | null;
  zone: string | null;
  version: string;
  tunnels: number;
  share: number | null;
  cpu_percent: number;
  memory_percent: number;
  reason: string | null;
  round_trip_us: number | null;
}

export interface NodeLink {
  node: string;
  worker: number;
  age_s: number;
  streams: number;
  bytes: number;
}

export interface FleetStatus {
  name: string;
  node: string;
  read_only: boolean;
  revision: number;
  store_error: string | null;
  rejection: string | null;
  warnings: string[];
}

export interface Fleet {
  status: FleetStatus;
  nodes: FleetNode[];
  traffic: FleetTraffic;
  change: FleetChange | null;
}

export interface FleetNode {
  name: string;
  version: string;
  state: "current" | "behind" | "rejected" | "unreachable";
  revision: number;
  rejection: string | null;
  traffic: FleetTraffic;
}

export interface FleetTraffic {
  requests: number;
  errors: number;
  connections: number;
}

export interface FleetConfig {
  revision: number;
  config: string;
}

export interface FleetChange {
  id: string;
  state: "planned" | "trial" | "applied" | "withdrawn";
  node: string;
  revision: number;
  message: string;
  plan: Plan | null;
}

export interface Agent {
  id: string;
  name: string | null;
  endpoint: string;
  drained: boolean;
  nodes: string[];
  tunnels: number;
  streams: number;
  client: string | null;
  age_s: number | null;
}

export interface EndedRequest {
  time: string;
  listener: string;
  version: string;
  bytes_in: number;
  bytes_out: number;
  client: string;
  method: string | null;
  host: string | null;
  path: string | null;
  route: string | null;
  pool: string | null;
  target: string | null;
  cache: string | null;
  cache_detail: string | null;
  attempts: number;
  status: number | null;
  reason: string;
  queue_us: number;
  connect_us: number;
  first_byte_us: number | null;
  total_us: number;
}
