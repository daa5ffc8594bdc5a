// The path of the traffic as nodes and links: clients → listeners → routes → pools → targets.
import { count, latency, short } from "../../format";
import type { Listener, Overview, Pool, State, Target } from "../../types";
import { availability, byUrgency, poolTone, targetTitle, targetTone, type Tone } from "../../status";

export interface Node {
  id: string;
  column: number;
  title: string;
  detail: string;
  tone: Tone;
  /** Where it leads; none for what has no page. */
  href?: string;
  /** The vertical centre, in rows. */
  row: number;
}

export interface Link {
  from: string;
  to: string;
  /** Requests per second; `null` if unknown. */
  rate: number | null;
  /** For a branch of a split, its part of the route's traffic, from 0 to 1. */
  share?: number;
  tone: Tone;
}

export interface Graph {
  columns: string[];
  rows: number;
  nodes: Node[];
  links: Link[];
  /** What is left out, such as "42 listeners". */
  omitted: string[];
}

/** More would not fit on a screen. */
const MAX_ROWS = 18;

const perSecond = (rate: number) => `${short(rate)}/s`;

export function graph(overview: Overview, showsAll: boolean): Graph {
  const max = showsAll ? Infinity : MAX_ROWS;
  const isFailing = (pool: Pool) => ["bad", "warn"].includes(poolTone(overview, pool));
  const failing = new Set<string | null>(overview.pools.filter(isFailing).map(({ name }) => name));
  const listeners = mostRelevant(overview.listeners, max, ({ recent, pool }) => (recent.errors || failing.has(pool) ? 2 : Number(recent.requests > 0)));
  const used = new Set(listeners.map(({ pool }) => pool));
  const shownPools = mostRelevant(overview.pools, max, ({ name, recent }) => (failing.has(name) ? 3 : used.has(name) ? 2 : Number(recent.requests > 0)));
  const omitted = Object.entries({ listener: overview.listeners.length - max, pool: overview.pools.length - max })
    .filter(([, number]) => number > 0)
    .map(([noun, number]) => count(number, noun));
  const hasRoutes = overview.routes.length > 0;
  const columns = ["Clients", "Listeners", ...(hasRoutes ? ["Routes"] : []), "Pools", "Targets"];
  const right = pools(overview, shownPools, columns.length - 2);
  const left = listenersAndRoutes(overview, listeners, hasRoutes);
  const rows = Math.max(left.rows, right.rows, 1);
  const clients: Node = {
    id: "clients",
    column: 0,
    title: "Clients",
    detail: count(overview.status.connections, "connection"),
    tone: "idle",
    href: "#/connections",
    row: (rows - 1) / 2,
  };
  const nodes = [clients, ...stretched(left, rows), ...stretched(right, rows)];
  const known = new Set(nodes.map((node) => node.id));
  const links = [...left.links, ...right.links].filter((link) => known.has(link.from) && known.has(link.to));
  return { columns, rows, nodes, links, omitted };
}

/** The items with the highest rank, in their original order. */
function mostRelevant<T>(items: T[], max: number, rank: (item: T) => number): T[] {
  const chosen = new Set([...items].sort((a, b) => rank(b) - rank(a)).slice(0, max));
  return items.filter((item) => chosen.has(item));
}

type Side = Omit<Graph, "columns" | "omitted">;

/** The nodes of a side, spread over all rows. */
function stretched({ rows, nodes }: Side, all: number): Node[] {
  return nodes.map((node) => ({ ...node, row: ((node.row + 0.5) * all) / rows - 0.5 }));
}

/** Pools and their targets. */
function pools(overview: Overview, shown: Pool[], column: number): Side {
  const room = Math.max(1, Math.floor(MAX_ROWS / Math.max(1, shown.length)));
  const side: Side = { rows: 0, nodes: [], links: [] };
  for (const pool of shown) {
    const members = targetNodes(overview, pool, room, column + 1);
    members.forEach(({ node, rate }, index) => {
      side.nodes.push({ ...node, row: side.rows + index });
      side.links.push({ from: `pool ${pool.name}`, to: node.id, rate, tone: node.tone });
    });
    const height = Math.max(1, members.length);
    side.nodes.push(poolNode(overview, pool, column, side.rows + (height - 1) / 2));
    side.rows += height;
  }
  return side;
}

/** Listeners and their routes, the last of which is for everything else. */
function listenersAndRoutes(overview: Overview, shown: Listener[], hasRoutes: boolean): Side {
  const side: Side = { rows: 0, nodes: [], links: [] };
  for (const listener of shown) {
    const id = `listener ${listener.name}`;
    const rate = listener.recent.requests;
    const steps = routeSteps(overview, listener, Math.max(2, Math.floor(MAX_ROWS / overview.listeners.length)));
    const height = hasRoutes ? Math.max(1, steps.length) : 1;
    const detail = `${perSecond(rate)} · ${listener.bound[0] ?? listener.protocol}`;
    const href = `#/listeners/${encodeURIComponent(listener.name)}`;
    const tone = listener.recent.errors ? "warn" : "good";
    side.nodes.push({ id, column: 1, title: listener.name, detail, tone, href, row: side.rows + (height - 1) / 2 });
    side.links.push({ from: "clients", to: id, rate, tone: "good" });
    steps.forEach((step, index) => {
      const from = hasRoutes ? `${id} ${index}` : id;
      if (hasRoutes) {
        side.nodes.push({ id: from, column: 2, title: step.title, detail: step.detail, tone: "idle", row: side.rows + index });
        side.links.push({ from: id, to: from, rate: step.rate, tone: "good" });
      }
      side.links.push(...poolLinks(overview, from, step));
    });
    side.rows += height;
  }
  return side;
}

/** A route, or all the traffic that matches none of those shown. */
interface Step {
  title: string;
  detail: string;
  pools: string[];
  /** Of a split, for each pool. */
  shares: number[];
  rate: number | null;
}

function poolLinks(overview: Overview, from: string, { pools, shares, rate }: Step): Link[] {
  const link = (pool: string) => ({ from, to: `pool ${pool}`, tone: "good" as const });
  // A step that stands for several routes does not know how much goes to which pool.
  if (shares.length === 0) return pools.map((pool) => ({ ...link(pool), rate: pools.length > 1 && rate ? null : rate }));
  // A split avoids pools without targets, unless it has no others.
  const usable = shares.map((share, index) => (overview.pools.find(({ name }) => name === pools[index])?.available ? share : 0));
  const weights = usable.some(Boolean) ? usable : shares;
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  return pools.map((pool, index) => {
    const share = weights[index]! / total;
    return { ...link(pool), share, rate: rate === null ? null : rate * share };
  });
}

/** The first routes of a listener, and one step for all the other traffic. */
function routeSteps(overview: Overview, listener: Listener, room: number): Step[] {
  const own = overview.routes.filter((route) => route.listener === listener.name);
  const all = listener.recent.requests;
  const steps = own.slice(0, room - 1).map(({ route, action, pools, shares, recent }) => (
    { title: route === "*" ? "everything" : route, detail: action, pools, shares, rate: recent?.requests ?? (all ? null : 0) }
  ));
  const isKnown = steps.every(({ rate }) => rate !== null);
  const rate = isKnown ? Math.max(0, steps.reduce((left, step) => left - step.rate!, all)) : null;
  const more = Math.max(listener.routes, own.length) - steps.length;
  const pools = [...new Set([...own.slice(room - 1).flatMap(({ pools }) => pools), ...(listener.pool ? [listener.pool] : [])])];
  const detail = more ? count(more, "more route") : `pool ${listener.pool}`;
  return more || listener.pool ? [...steps, { title: own.length ? "everything else" : "everything", detail, pools, shares: [], rate }] : steps;
}

function poolNode(overview: Overview, pool: Pool, column: number, row: number): Node {
  return {
    id: `pool ${pool.name}`,
    column,
    title: pool.name,
    detail: `${availability(pool)} ${overview.states[pool.name]?.unknown ? "in use" : "up"}${pool.staged ? `, ${pool.staged} new` : ""} · ${perSecond(pool.recent.requests)}`,
    tone: poolTone(overview, pool),
    href: `#/pools/${encodeURIComponent(pool.name)}`,
    row,
  };
}

type Member = { node: Omit<Node, "row">; rate: number };

/** The targets of a pool, those with problems first; if there are too many, the others as one node for each state. */
function targetNodes(overview: Overview, pool: Pool, room: number, column: number): Member[] {
  const href = `#/pools/${encodeURIComponent(pool.name)}`;
  const all = overview.targets.filter((target) => target.pool === pool.name);
  const states = overview.states[pool.name] ?? {};
  const total = Object.values(states).reduce((sum, number) => sum + number, 0);
  const shown = total <= room ? all : [...all].sort(byUrgency).slice(0, Math.max(0, room - 1));
  const members = shown.map((target) => ({ node: targetNode(target, column, href), rate: target.recent.requests }));
  if (total > shown.length) {
    const left: Partial<Record<State, number>> = { ...states };
    shown.forEach((target) => (left[target.state] = (left[target.state] ?? 1) - 1));
    const words = (Object.entries(left) as [State, number][]).filter(([, number]) => number > 0);
    const hidden = all.filter((target) => !shown.includes(target));
    const worst = (["bad", "warn"] as const).find((tone) => hidden.some((target) => targetTone(target) === tone)) ?? (left.up ? "good" : "idle");
    const rate = Math.max(0, pool.recent.requests - members.reduce((sum, member) => sum + member.rate, 0));
    const detail = words.map(([state, number]) => `${number} ${state}`).join(", ");
    const title = `${total - shown.length} ${shown.length ? "more" : total === 1 ? "target" : "targets"}`;
    members.push({ node: { id: `rest ${pool.name}`, column, title, detail, tone: worst, href }, rate });
  }
  return members;
}

function targetNode(target: Target, column: number, href: string): Omit<Node, "row"> {
  const { requests, p50_us } = target.recent;
  const stats = p50_us ? `${perSecond(requests)} · ${latency(p50_us)}` : perSecond(requests);
  const isUp = target.state === "up";
  const detail = isUp ? stats : target.standby ? "standby" : [target.state, target.reason].filter(Boolean).join(" · ");
  return { id: `target ${target.id}`, column, title: targetTitle(target), detail, tone: targetTone(target), href };
}
