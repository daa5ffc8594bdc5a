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

export interface Covered {
  node: string | null;
  from: string;
  until: string;
}

export interface SiteTotals {
  site: string;
  totals: Totals;
}

export interface HistorySites extends Covered {
  sites: SiteTotals[];
}

export interface TopEntry {
  value: string;
  requests: number;
  target_us: number;
}

export type ListName = "pages" | "referrers" | "countries" | "networks" | "user_agents" | "errors";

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

export interface SiteHistory extends Covered {
  step_s: number;
  steps: Totals[];
  totals: Totals;
  is_sampled: boolean;
  requests_from: string | null;
  top: Record<ListName, TopEntry[]>;
  requests: StoredRequest[];
  earlier_until: string | null;
  events: Change[];
  problems: Problem[];
}
