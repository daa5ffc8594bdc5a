// All sites: where each leads, whether that works, its certificate, and who may enter.
import { useEffect, useMemo } from "preact/hooks";
import { setParameters, useParameter } from "../../address";
import { isReadOnly } from "../../api";
import { count } from "../../format";
import { usePolled } from "../../polling";
import { useFilter } from "../../parts/filter";
import { type Column, WrappingTable } from "../../parts/table";
import { sleepWord, type Tone } from "../../status";
import type { Change, Overview, Pool, Site, SiteGuard } from "../../types";
import { DiffersFromFiles } from "../configuration";
import { address as historyAddress } from "../history/period";
import { SiteForm } from "./form";
import { withAsciiHost } from "./punycode";

/** The content of a cell: a text of one or more lines, and a smaller one below it. */
interface Note {
  text: string;
  detail?: string;
  tone?: Tone;
}

interface Row {
  site: Site;
  destination: Note;
  health: Note;
  certificate: Note;
  access: Note;
}

const WORST_FIRST: Tone[] = ["bad", "warn", "idle", "good"];
const rank = ({ tone }: Note) => WORST_FIRST.indexOf(tone ?? "good");
const isProblem = ({ tone }: Note) => tone === "bad" || tone === "warn";
const hasProblem = (row: Row) => isProblem(row.health) || isProblem(row.certificate);
const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
const byHost = (a: Site, b: Site) => (a.hosts[0] ?? a.name).localeCompare(b.hosts[0] ?? b.name, undefined, { numeric: true });

/** The API sends at most this many targets of a site, and entries of a guard. */
const MAX_ENTRIES = 10;
const MAX_SERVER_LINES = 3;

function serverLines(targets: string[]): string[] {
  if (targets.length <= MAX_SERVER_LINES) return targets;

  const shown = targets.slice(0, MAX_SERVER_LINES - 1);
  return [...shown, `and ${targets.length === MAX_ENTRIES ? "at least " : ""}${targets.length - shown.length} more`];
}

function destination({ action, root, targets, routes }: Site): Note {
  const folder = root ? [`Files in ${root.replace(/\/?$/, "/")}`] : [];
  const text = [...folder, ...serverLines(targets)].join("\n") || capitalize(action);
  return { text, detail: routes.length ? `and ${count(routes.length, "further route")}` : undefined };
}

function health(site: Site, pools: Map<string, Pool>, overview: Overview): Note {
  if (site.guards.some(({ key }) => key === "maintenance")) return { text: "Switched off", tone: "idle" };

  const servers = serverHealth(site, pools, overview);
  if (servers.tone === "bad") return servers;
  if (site.state === "down") return { text: "Down", detail: "Requests keep failing", tone: "bad" };
  if (site.state === "degraded") return { text: "Degraded", detail: servers.text, tone: "warn" };
  return servers;
}

function serverHealth(site: Site, pools: Map<string, Pool>, { states }: Overview): Note {
  const own = site.pools.flatMap((name) => pools.get(name) ?? []);
  if (own.length === 0) return { text: "Needs no server" };
  const sum = (value: (pool: Pool) => number) => own.reduce((total, pool) => total + value(pool), 0);
  const available = sum((pool) => pool.available);
  const targets = sum((pool) => pool.targets - pool.staged);
  const text = `${available} of ${targets} up`;

  if (own.some((pool) => pool.paused || pool.maintenance)) return { text: own.some((pool) => pool.paused) ? "Paused" : "Maintenance", tone: "warn" };
  if (own.every((pool) => pool.available > 0 || sleepWord(pool)) && own.some(sleepWord)) {
    return { text: own.some((pool) => pool.sleep === "starting") ? "Starting" : "Asleep", tone: "idle" };
  }
  if (own.some((pool) => pool.available === 0)) return { text, tone: "bad" };
  if (available < targets) return { text, tone: "warn" };
  // Without probes, nothing is known about a target before its first request.
  return sum(({ name }) => states[name]?.up ?? 0) === 0 ? { text: "Not checked", tone: "idle" } : { text, tone: "good" };
}

function certificate({ tls, certificate: one }: Site): Note {
  if (!tls) return { text: "Plain HTTP" };
  if (!one) return { text: "None", tone: "bad" };
  const detail = one.fault ?? one.automatic?.issuer ?? one.file;
  if (one.days_left === null) return one.fault ? { text: "Missing", detail, tone: "bad" } : { text: "Being ordered", detail, tone: "idle" };
  if (one.days_left < 0) return { text: "Expired", detail, tone: "bad" };
  const isLate = one.fault !== null || (one.automatic ? one.automatic.state === "overdue" : one.expiring);
  return { text: `${count(one.days_left, "day")} left`, detail, tone: isLate ? "warn" : "good" };
}

const GUARDS: Record<string, string> = {
  allow: "Only allowed networks",
  deny: "Except denied networks",
  basic_auth: "Password required",
  jwt: "Token required",
  login: "Login required",
  forward_auth: "Checked by forward auth",
  external: "Checked by an external filter",
  scripts: "Checked by a script",
  maintenance: "Nobody, while it is switched off",
  filters: "Checked by a filter",
  "tls.client_ca": "Client certificate required",
};

/** An entry of `allow` or `deny`, in words. */
function networkText(entry: string): string {
  return entry
    .replace(/^list:(.*)/, "addresses on the list “$1”")
    .replace(/^country:/, "country\u00a0")
    .replace(/^asn:/, "network\u00a0AS")
    .replace(/^([\d.]+)\/32$|\/128$/, "$1");
}

function guardText({ key, values, of_listener }: SiteGuard): string {
  const name = GUARDS[key] ?? key;
  if (of_listener) return `${name} (listener)`;

  const networks = values.map(networkText).join(", ") + (values.length === MAX_ENTRIES ? ` (first ${MAX_ENTRIES} entries)` : "");
  if (key === "allow") return networks ? `Only ${networks}` : "Nobody";
  if (key === "deny") return networks && `Except ${networks}`;
  return name;
}

function access({ guards, guarded_routes, exempt_routes }: Site): Note {
  const rules = guards.map(guardText).filter(Boolean);
  const text = rules.join("\n").replace(/^Except/, "Everyone except") || "Everyone";
  const details = [
    ...(exempt_routes.length ? [`${count(exempt_routes.length, "route")} exempt`] : []),
    ...(guarded_routes.length ? [`${count(guarded_routes.length, "route")} with own rules`] : []),
  ];
  return { text, detail: details.join(", ") || undefined };
}

function searchTexts({ site, destination, health, certificate, access }: Row): unknown[] {
  const entries = site.guards.map(({ values }) => values);
  return [site.hosts, site.redirect_from, site.targets, entries, destination.text, health.text, certificate.text, access.text];
}

function Cell({ note: { text, detail, tone } }: { note: Note }) {
  return (
    <div class="note">
      {text.split("\n").map((line) => <span class={tone && `state ${tone}`}>{line}</span>)}
      {detail && <small>{detail}</small>}
    </div>
  );
}

function Host({ site }: { site: Site }) {
  const [host = site.name, ...aliases] = site.hosts;
  const others = [...aliases, ...site.redirect_from].join(", ");
  return (
    <div class="note">
      {site.url ? <a href={site.url} target="_blank" rel="noreferrer"><b>{new URL(site.url).host}</b></a> : <b>{host}</b>}
      {others && <small class="aliases" title={others}>{others}</small>}
      <small><a href={historyAddress(site.name, "")}>Visitors</a></small>
    </div>
  );
}

export function SitesPage({ overview, events }: { overview: Overview; events: Change[] }) {
  const { data: sites, error, refresh } = usePolled<Site[]>("sites", 3000);
  useEffect(refresh, [events.find(({ kind }) => kind === "config" || kind === "certificate")?.sequence]);
  const [editing, setEditing] = useParameter("edit");
  const [adding, setAdding] = useParameter("add");

  const pools = new Map(overview.pools.map((pool) => [pool.name, pool]));
  const sorted = useMemo(() => [...(sites ?? [])].sort(byHost), [sites]);
  const rows = sorted.map((site): Row => (
    { site, destination: destination(site), health: health(site, pools, overview), certificate: certificate(site), access: access(site) }
  ));
  const troubled = rows.filter(hasProblem);
  const [shown, setShown] = useParameter("show");
  const wantsTroubled = shown === "problems";
  const filter = useFilter("sites", "host, destination or access", wantsTroubled && troubled.length ? troubled : rows, searchTexts, withAsciiHost);
  const total = count(rows.length, "site");

  const { config_file: file, fleet } = overview.status;
  const canEdit = file !== null && !isReadOnly();
  const columns: Column<Row>[] = [
    { name: "Site", key: ({ site }) => site.hosts[0] ?? site.name, cell: ({ site }) => <Host site={site} /> },
    { name: "Destination", key: (row) => row.destination.text, cell: (row) => <Cell note={row.destination} /> },
    { name: "Health", key: (row) => rank(row.health), cell: (row) => <Cell note={row.health} /> },
    { name: "Certificate", key: (row) => rank(row.certificate) * 1e6 + (row.site.certificate?.days_left ?? 1e5), cell: (row) => <Cell note={row.certificate} /> },
    { name: "Who may enter", key: (row) => row.access.text, cell: (row) => <Cell note={row.access} /> },
  ];
  if (canEdit) {
    const button = ({ site: { name } }: Row) => <button aria-label={`Edit ${name}`} onClick={() => setEditing(name)}>Edit</button>;
    columns.push({ name: "Change", cell: button });
  }

  return (
    <>
      <header class="title">
        <div>
          <h1>Sites</h1>
          {rows.length > 0 && <p>{filter.shown.length < rows.length ? `${filter.shown.length.toLocaleString("en")} of ${total}` : total} · <a href="#/history">Visitors and outages</a></p>}
          {troubled.length > 0 && (
            <label class="check">
              <input type="checkbox" checked={wantsTroubled} onInput={(event) => setShown(event.currentTarget.checked ? "problems" : "")} />
              Show only the {troubled.length} with a problem
            </label>
          )}
        </div>
        <div class="tools">
          {rows.length > 0 && filter.field}
          {canEdit && !fleet && <button class="main" onClick={() => setAdding("1")}>Add a site</button>}
        </div>
      </header>
      {!file && <p>This process was started without a configuration file, so sites cannot be changed here.</p>}
      <DiffersFromFiles overview={overview} />
      {fleet && (
        <p>
          This form writes only to the files of node {fleet.node}, so it cannot add or change the sites that the fleet shares.{" "}
          {fleet.read_only ? "Change them at the fleet's URL." : <>Change them in the <a href="#/configuration">shared configuration</a>.</>}
        </p>
      )}
      <section class="card sites">
        <WrappingTable label="All sites" rows={filter.shown} columns={columns} id={({ site }) => `${site.listener} ${site.name}`}
          nothing={sites ? filter.noMatch ?? "There are no sites yet. A site is a host that is served over HTTPS, with an automatic certificate." : error?.message ?? "Loading …"} />
      </section>
      {canEdit && (editing || adding) && (
        <SiteForm key={editing} name={editing || undefined} sites={sites ?? []} overview={overview}
          onClose={() => { setParameters({ edit: null, add: null }); refresh(); }} />
      )}
    </>
  );
}
