// The figures of all sites, each with a link to its report.
import type { ApiError } from "../../api";
import { bytes, count, short } from "../../format";
import { usePolled } from "../../polling";
import { Problem } from "../../parts/confirm";
import { useFilter } from "../../parts/filter";
import { type Column, Table } from "../../parts/table";
import { type Figure, FIGURES, Figures, figureText, Trend } from "./figures";
import { Incidents } from "./incidents";
import { address, describe, periodOf, Periods, POLL_MS, Rounding } from "./period";
import type { HistorySites, SiteTotals } from "./types";

export function Unavailable({ error }: { error: ApiError | undefined }) {
  if (!error) return <p class="nothing" role="status">Loading …</p>;
  if (error.at !== "history") return <Problem error={error} />;
  return (
    <p class="nothing">
      The history is off. To keep visitors, top pages and past requests, put <code>history = true</code> at the top of the{" "}
      <a href="#/configuration">main configuration file</a>.
    </p>
  );
}

/** A phone shows only these figures. */
const BRIEF = ["Visitors", "Availability"];

function column(figure: Figure): Column<SiteTotals> {
  return {
    name: figure.name,
    key: ({ summary }) => figure.value(summary) ?? -1,
    cell: (site) => <div class="compared">{figureText(figure, site.summary)}<Trend figure={figure} of={site} /></div>,
    isNumber: true,
    isExtra: !BRIEF.includes(figure.name),
  };
}

export function HistoryPage({ query: whole }: { query: string }) {
  const query = periodOf(whole);
  const { data, error } = usePolled<HistorySites>(`history/sites?${query}`, POLL_MS, { keepsLast: true });
  const sites = data?.sites.filter((one) => !one.is_internal) ?? [];
  const filter = useFilter("sites", "name", sites, ({ site }: SiteTotals) => [site]);

  const columns: Column<SiteTotals>[] = [
    { name: "Site", key: ({ site }) => site, cell: ({ site }) => <div class="who"><a href={address(site, query)}><b>{site}</b></a></div> },
    ...FIGURES.map(column),
    { name: "Sent", key: ({ totals }) => totals.bytes_out, cell: ({ totals }) => bytes(totals.bytes_out), isNumber: true, isExtra: true },
  ];
  return (
    <>
      <header class="title">
        <div><h1>History</h1>{data && <p>{describe(data)}</p>}</div>
        <Periods site="" query={whole} />
      </header>
      {data ? (
        <>
          <Rounding covered={data} query={query} />
          <Figures of={data} isSum={sites.length > 1} />
          <section class="card" aria-label="Sites">
            {(sites.length > 10 || filter.shown.length < sites.length) && <header>{filter.field}</header>}
            <Table label="Figures of all sites" rows={filter.shown} columns={columns} id={({ site }) => site}
              nothing={filter.noMatch ?? "There were no requests in this period."} />
            <Internal entries={data.sites.filter((one) => one.is_internal)} query={query} />
          </section>
          <Incidents problems={data.outages} outages={data.outages} observedMs={data.sites[0]?.summary.observed_ms ?? 0} covered={data}
            link={(changes, { sites }) => address(sites?.length === 1 ? sites[0]! : "", query, changes)} />
        </>
      ) : <Unavailable error={error} />}
    </>
  );
}

function Internal({ entries, query }: { entries: SiteTotals[]; query: string }) {
  if (entries.length === 0) return null;
  const requests = entries.reduce((sum, { totals }) => sum + totals.requests, 0);
  return (
    <details class="fold">
      <summary>{count(requests, "further request")}: redirects, and those for no site</summary>
      <ul>{entries.map(({ site, totals }) => <li key={site}><a href={address(site, query)}>{site}</a>: {short(totals.requests)}</li>)}</ul>
    </details>
  );
}
