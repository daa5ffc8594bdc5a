// Status summaries, event descriptions and the colour of each state.
import { createContext } from "preact";
import { count } from "./format";
import type { Change, FleetNode, Listener, Overview, Pool, Problem, State, Status, Target } from "./types";

/** What each reason means, by its name. */
export const Reasons = createContext<Record<string, string>>({});

/** The status of the process, for dialogs. */
export const CurrentStatus = createContext<Status | undefined>(undefined);

/** How good a state is: it determines colour and order. */
export type Tone = "good" | "idle" | "warn" | "bad";

const TONES: Record<State, Tone> = {
  up: "good",
  unknown: "idle",
  draining: "warn",
  disabled: "idle",
  unresolved: "bad",
  failing: "warn",
  down: "bad",
  ejected: "bad",
  open: "bad",
  "half-open": "warn",
  asleep: "idle",
};

export function tone(state: State | undefined): Tone {
  return (state && TONES[state]) ?? "idle";
}

/** A healthy replica gets no traffic, but is no problem. */
export function targetTone({ state, standby }: Target): Tone {
  return standby ? "idle" : tone(state);
}

const NODE_TONES: Record<string, Tone> = { active: "good", draining: "warn", overloaded: "warn", failing: "warn", unreachable: "bad" };

export function nodeTone(state: string): Tone {
  return NODE_TONES[state] ?? "idle";
}

export const FLEET_TONES: Record<FleetNode["state"], Tone> = { current: "good", behind: "warn", rejected: "bad", unreachable: "bad" };

/** Whether changes can reach other nodes. A node that reads its fleet's configuration from a URL changes only itself. */
export function sharesChanges({ fleet }: Status): boolean {
  return fleet !== undefined && !fleet.read_only;
}

export const SEVERITY_TONES: Record<Problem["severity"], Tone> = { critical: "bad", warning: "warn", notice: "idle" };

/** The tone of a pool's worst problem. */
export function poolTone({ problems, states }: Overview, pool: Pool): Tone {
  const worst = problems.find(({ kind, subject }) => subject === pool.name && POOL_PROBLEMS.has(kind));
  return worst ? SEVERITY_TONES[worst.severity] : pool.available === 0 || !states[pool.name]?.up ? "idle" : "good";
}

const POOL_PROBLEMS = new Set(["pool-unavailable", "targets-down", "several-primaries", "requests-failing", "requests-rejected", "requests-slow", "redirect-loop"]);

/** What a pool's application is doing, if it is meant not to serve now. */
export function sleepWord({ sleep }: Pool): string | undefined {
  return sleep === "awake" || sleep === "failed" ? undefined : sleep;
}

/** Such as `3 of 3`. The targets of a running deployment do not count until it has switched. */
export function availability({ available, targets, staged }: Pool): string {
  return `${available} of ${targets - staged}`;
}

/** Whether the running configuration has changes that the files lack, as after a rollback. */
export function differsFromFiles({ problems }: Overview): boolean {
  return problems.some(({ kind }) => kind === "unsaved-changes");
}

/** Its name, or else its address. */
export function targetTitle({ name, address }: Target): string {
  return name ?? address;
}

export interface Rejection {
  /** Null for the responses with a 5xx status, whatever their reason. */
  reason: string | null;
  /** Where it happened. */
  at: string;
  count: number;
}

/** What listeners have counted, the most frequent first. The counters of a target would vanish with it. */
export function rejections(listeners: Listener[]): Rejection[] {
  const all = listeners.flatMap(({ name, errors, server_errors }) => {
    const counts: [string | null, number][] = [...Object.entries(errors), [null, server_errors]];
    return counts.map(([reason, number]) => ({ reason, at: `listener ${name}`, count: number }));
  });
  return all.filter(({ count }) => count > 0).sort((a, b) => b.count - a.count);
}

export interface Summary {
  tone: Tone;
  title: string;
  more: string;
}

/** The state of everything in two sentences. Only the API decides what is a problem. */
export function summary({ status, recent, problems, states, pools }: Overview): Summary {
  const counts = Object.values(states).flatMap((pool) => Object.entries(pool)) as [State, number][];
  const total = counts.reduce((sum, [, n]) => sum + n, 0);
  const up = counts.filter(([state]) => state === "up").reduce((sum, [, n]) => sum + n, 0);
  const traffic = recent.requests === 0
    ? "No requests at the moment."
    : `${count(recent.requests, "request")} per second.`;
  if (status.draining) return { tone: "warn", title: "The balancer is stopping", more: "It is draining its open connections." };
  const [worst] = problems;
  if (worst) return { tone: SEVERITY_TONES[worst.severity], title: worst.message, more: traffic };
  const deploying = pools.filter(({ staged }) => staged > 0).map(({ name }) => name);
  if (deploying.length > 0) return { tone: "idle", title: `A deployment is running in ${deploying.join(", ")}`, more: traffic };
  if (total === 0) return { tone: "idle", title: "There are no targets", more: traffic };
  const unknown = Object.values(states).reduce((sum, pool) => sum + (pool.unknown ?? 0), 0);
  if (unknown > 0) {
    const isUnprobed = pools.some(({ name, check }) => !check && states[name]?.unknown);
    const more = isUnprobed ? `${traffic} Without health checks, only traffic shows whether a target works.` : traffic;
    return { tone: "idle", title: `${count(unknown, "target has", "targets have")} not been checked`, more };
  }
  if (up < total) {
    return { tone: "good", title: `${up.toLocaleString("en")} of ${count(total, "target")} up`, more: `${traffic} ${count(total - up, "target")} on standby, drained or disabled.` };
  }
  return { tone: "good", title: total === 1 ? "The target is up" : `All ${total.toLocaleString("en")} targets are up`, more: traffic };
}

/** An event as a sentence without its reason. */
export function describeEvent(event: Change): string {
  const target = event.target_name ? `${event.target_name} (${event.target})` : event.target;

  switch (event.kind) {
    case "target":
      if (!event.to) return `${target} left ${event.pool}`;
      return event.from ? `${target} in ${event.pool}: ${event.from} → ${event.to}` : `${target} joined ${event.pool}`;
    case "certificate":
      return `Certificate ${event.file}`;
    case "discovery":
      return `Discovery for pool ${event.pool}`;
    case "deployment":
      return `Deployment to pool ${event.pool}${eventTone(event) === "bad" ? " failed" : ""}`;
    case "router":
      return `Virtual router ${event.router} is ${event.role}`;
    case "node":
      return `Node ${event.node}`;
    case "move":
      return `Move of ${target} to ${event.node}`;
    case "keys":
      return `Keys for tokens from ${event.file}`;
    case "contribution":
      return "Contributed objects were rejected";
    case "ban":
      return `Ban of ${event.network}${event.reason === "ban-lifted" ? " lifted" : ""}`;
    case "collector":
      return "Collector of traces or metrics";
    case "config":
      if (event.reason === "not-confirmed") return "The configuration was not confirmed in time";
      return event.adopted ? "A new configuration was applied" : "A configuration was rejected";
    default:
      return event.kind;
  }
}

/** Any other reason means that a deployment has failed. */
const DEPLOYMENT_TONES: Record<string, Tone> = { "deployed": "good", "deployment-ended": "idle", "deployment-cancelled": "warn" };

export function eventTone(event: Change): Tone {
  if (event.kind === "target") return event.to ? tone(event.to) : "idle";
  if (event.kind === "config") return event.adopted ? "good" : "bad";
  if (event.kind === "deployment") return DEPLOYMENT_TONES[event.reason] ?? "bad";
  if (event.kind === "ban") return event.reason === "ban-lifted" ? "idle" : "warn";
  if (event.kind === "node" || event.kind === "move") return "idle";
  return event.lines?.length ? "bad" : "good";
}

/** Problems first. The order is otherwise stable, so that rows do not move under the pointer. */
export function byUrgency(a: Target, b: Target): number {
  const rank: Tone[] = ["bad", "warn", "idle", "good"];
  return rank.indexOf(targetTone(a)) - rank.indexOf(targetTone(b));
}
