// All listeners, routes and pools, and one listener with its routes: the picture of the overview has room for only some of them.
import { segment } from "../api";
import { count, latency, percent, short } from "../format";
import { Charts } from "../parts/charts";
import { useFilter } from "../parts/filter";
import { type Column, Table } from "../parts/table";
import { useRoutes } from "../routes";
import type { Change, Listener, Overview, Pool, Route, Traffic } from "../types";
import { availability, poolTone, rejections, sleepWord } from "../status";
import { RejectionList } from "./overview";

function statColumn(name: string, value: (recent: Traffic) => number, text: (value: number, recent: Traffic) => string): Column<{ recent?: Traffic }> {
  const cell = ({ recent }: { recent?: Traffic }) => (recent ? text(value(recent), recent) : "–");
  return { name, key: ({ recent }) => (recent ? value(recent) : 0), cell, isNumber: true, isExtra: true };
}

const RATES = [
  { ...statColumn("Requests/s", ({ requests }) => requests, (rate) => short(rate)), isExtra: false },
  statColumn("Failed", ({ errors }) => errors, (errors, { requests }) => percent(errors, Math.max(requests, errors))),
];
const P99 = statColumn("p99", ({ p99_us }) => p99_us, latency);

function link(heading: string, view: string): Column<{ name: string }> {
  return { name: heading, key: ({ name }) => name, cell: ({ name }) => <a href={`#/${view}/${encodeURIComponent(name)}`}>{name}</a> };
}

export function ListenersPage({ overview }: { overview: Overview }) {
  const columns: Column<Listener>[] = [
    link("Listener", "listeners"),
    { name: "Address", cell: ({ bound }) => bound.join(", ") },
    { name: "Protocol", cell: ({ protocol, tls }) => (tls ? `${protocol}, TLS` : protocol), isExtra: true },
    { name: "Routes", key: ({ routes }) => routes, cell: ({ routes }) => routes, isNumber: true, isExtra: true },
    { name: "Open", key: ({ open }) => open, cell: ({ open }) => short(open), isNumber: true, isExtra: true },
    ...RATES,
  ];
  const text = ({ name, protocol, bound }: Listener) => [name, protocol, bound];
  return <Page title="Listeners" hint="name, protocol or address" rows={overview.listeners} columns={columns} text={text} />;
}

export function PoolsPage({ overview }: { overview: Overview }) {
  const columns: Column<Pool>[] = [
    link("Pool", "pools"),
    {
      name: "Targets up",
      key: ({ available, targets, staged }) => available + staged - targets,
      cell: (pool) => (
        <span class={`state ${poolTone(overview, pool)}`}>
          {sleepWord(pool) ?? availability(pool)}{pool.staged > 0 && ", deploying"}{pool.paused && ", paused"}{pool.deployed && ", deployed"}
        </span>
      ),
    },
    { name: "Algorithm", cell: ({ algorithm }) => algorithm, isExtra: true },
    { name: "Waiting", key: ({ waiting }) => waiting, cell: ({ waiting }) => short(waiting), isNumber: true, isExtra: true },
    ...RATES,
    P99,
  ];
  return <Page title="Pools" hint="name or algorithm" rows={overview.pools} columns={columns} text={({ name, algorithm }) => [name, algorithm]} />;
}

interface PageProps<T> {
  title: string;
  /** What the filter searches, for the user and for the filter. */
  hint: string;
  text: (row: T) => unknown[];
  rows: T[];
  columns: Column<T>[];
}

function Page<T extends { name: string }>({ title, hint, text, rows, columns }: PageProps<T>) {
  const filter = useFilter(title.toLowerCase(), hint, rows, text);
  return (
    <>
      <header class="title"><h1>{title}</h1>{filter.field}</header>
      <section class="card">
        <Table label={title} rows={filter.shown} columns={columns} id={({ name }) => name} nothing={filter.noMatch ?? "There are none."} />
      </section>
    </>
  );
}

const ROUTE: Column<Route> = {
  name: "Route",
  key: ({ route }) => route,
  cell: ({ route, when }) => <div class="who"><b>{route}</b><small>{when}</small></div>,
};
const ROUTE_DETAILS: Column<Route>[] = [
  { name: "Action", key: ({ action }) => action, cell: ({ action }) => <div class="who"><span>{action}</span></div>, isExtra: true },
  ...RATES,
  statColumn("4xx/s", ({ responses }) => responses["4xx"], (rate) => short(rate)),
  P99,
];

function useRouteFilter(routes: Route[]) {
  return useFilter("routes", "name, host, path or pool", routes, ({ route, listener, when, action }) => [route, listener, when, action]);
}

export function RoutesPage({ overview }: { overview: Overview }) {
  const { routes, isPartial } = useRoutes(overview);
  const filter = useRouteFilter(routes);
  const listener: Column<Route> = {
    name: "Listener",
    key: (route) => route.listener,
    cell: (route) => <a href={`#/listeners/${encodeURIComponent(route.listener)}`}>{route.listener}</a>,
    isExtra: true,
  };
  return (
    <>
      <header class="title"><h1>Routes</h1>{filter.field}</header>
      <section class="card">
        <Table label="All routes" rows={filter.shown} columns={[ROUTE, listener, ...ROUTE_DETAILS]} id={(one) => `${one.listener} ${one.route}`}
          nothing={isPartial ? "Loading …" : filter.noMatch ?? "No listener has routes."} />
      </section>
    </>
  );
}

export function ListenerPage({ name, overview, events }: { name: string; overview: Overview; events: Change[] }) {
  const listener = overview.listeners.find((known) => known.name === name);
  const { routes, isPartial } = useRoutes(overview);
  const filter = useRouteFilter(routes.filter((route) => route.listener === name));
  if (!listener) return <p class="nothing">There is no listener {name}. <a href="#/">Back to the overview</a></p>;
  return (
    <>
      <header class="title">
        <div><h1>{name}</h1><p>{[listener.protocol, ...listener.bound, count(listener.open, "open connection"), ...(listener.http3 > 0 ? [`HTTP/3 on ${listener.http3} of ${count(listener.accepted, "connection")}`] : [])].join(" · ")}</p></div>
      </header>
      <Charts of={`listener=${segment(name)}`} events={events} uptime={overview.status.uptime_s} />
      <section class="card" aria-labelledby="routes">
        <header><h2 id="routes">Routes</h2>{filter.noMatch && filter.field}</header>
        <Table label="All routes" rows={filter.shown} columns={[ROUTE, ...ROUTE_DETAILS]} id={({ route }) => route}
          nothing={isPartial ? "Loading …" : filter.noMatch ?? "This listener has no routes."} />
        {listener.pool && <p class="more">Requests that match no route go to pool <a href={`#/pools/${listener.pool}`}>{listener.pool}</a>.</p>}
      </section>
      <RejectionList found={rejections([listener])} />
    </>
  );
}
