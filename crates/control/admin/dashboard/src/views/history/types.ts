// The reports of the stored history, as the API sends them.
import type { Change, Problem } from "../../types";

export interface Totals {
  requests: number;
  visitors: number;
  status_2xx: number;
  status_3xx: number;
  status_4xx: number;
  status_5xx: number;
  failed: number;
  cache_hits: number;
  slow: number;
  bytes_in: number;
  bytes_out: number;
  latency_us: number;
  target_us: number;
}

export interface Summary {
  people: number | null;
  page_views: number | null;
  requests: number;
  failed: number;
  p95_us: number | null;
  observed_ms: number;
  outage_ms: number;
}

export interface Compared {
  summary: Summary;
  previous: Summary | null;
}

export interface Covered {
  node: string | null;
  from: string;
  until: string;
  totals_until?: string | null;
}

export interface SiteTotals extends Compared {
  site: string;
  is_internal: boolean;
  totals: Totals;
}

export interface HistorySites extends Covered, Compared {
  sites: SiteTotals[];
  outages: Problem[];
}

export interface TopEntry {
  value: string;
  /** For a client, what a ban must cover. */
  network?: string;
  requests: number;
  target_us: number;
}

export type ListName =
  | "requested_pages" | "viewed_pages" | "assets" | "referrers" | "countries" | "networks" | "clients" | "user_agents" | "browsers" | "systems" | "bots" | "errors";

export interface StoredRequest {
  time: string;
  client: string;
  country: string;
  method: string;
  path: string;
  user_agent: string;
  status: number;
  reason: string;
  cache_hit: boolean;
  target: string;
  latency_us: number;
}

export interface SiteHistory extends Covered, Compared {
  step_s: number;
  steps: Totals[];
  totals: Totals;
  is_sampled: boolean;
  requests_from: string | null;
  top: Record<ListName, TopEntry[]>;
  requests: StoredRequest[];
  earlier_until: string | null;
  events: Change[];
  incidents: Problem[];
  outages: Problem[];
}
