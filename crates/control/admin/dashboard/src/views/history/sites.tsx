// The totals of all sites, each with a link to its report.
import type { ApiError } from "../../api";
import { bytes, latency, percent, short } from "../../format";
import { usePolled } from "../../polling";
import { Problem } from "../../parts/confirm";
import { useFilter } from "../../parts/filter";
import { type Column, Table } from "../../parts/table";
import { address, describe, Periods, POLL_MS } from "./period";
import type { HistorySites, SiteTotals, Totals } from "./types";

export const meanLatency = ({ latency_us, requests }: Totals) => (requests ? latency_us / requests : 0);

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

function figure(name: string, value: (totals: Totals) => number, format: (totals: Totals) => string, isExtra = false): Column<SiteTotals> {
  return { name, key: ({ totals }) => value(totals), cell: ({ totals }) => format(totals), isNumber: true, isExtra };
}

export function HistoryPage({ query }: { query: string }) {
  const { data, error } = usePolled<HistorySites>(`history/sites?${query}`, POLL_MS);
  const filter = useFilter("sites", "name", data?.sites ?? [], ({ site }: SiteTotals) => [site]);

  const columns: Column<SiteTotals>[] = [
    { name: "Site", key: ({ site }) => site, cell: ({ site }) => <a href={address(site, query)}><b>{site}</b></a> },
    figure("Requests", (t) => t.requests, (t) => short(t.requests)),
    figure("Visitors", (t) => t.visitors, (t) => short(t.visitors)),
    figure("Failed", (t) => t.failed / t.requests, (t) => percent(t.failed, t.requests)),
    figure("From the cache", (t) => t.cache_hits / t.requests, (t) => percent(t.cache_hits, t.requests), true),
    figure("Mean latency", meanLatency, (t) => latency(meanLatency(t)), true),
    figure("Sent", (t) => t.bytes_out, (t) => bytes(t.bytes_out), true),
  ];
  return (
    <>
      <header class="title">
        <div><h1>History</h1>{data && <p>{describe(data)}</p>}</div>
        {data && data.sites.length > 10 && filter.field}
      </header>
      {data ? (
        <section aria-label="Totals">
          <Periods site="" query={query} />
          <div class="card">
            <Table label="Totals of all sites" rows={filter.shown} columns={columns} id={({ site }) => site}
              nothing={filter.noMatch ?? "There were no requests in this period."} />
          </div>
        </section>
      ) : <Unavailable error={error} />}
    </>
  );
}
