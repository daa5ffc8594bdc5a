// What the clients of one site got in a period.
import { useMemo } from "preact/hooks";
import type { Changes } from "../../address";
import { segment } from "../../api";
import { bytes, count, latency, moment, pathText, short, span } from "../../format";
import { usePolled } from "../../polling";
import { Chart, type Line, type Mark } from "../../parts/chart";
import { Events } from "../../parts/events";
import { eventTone, SEVERITY_TONES } from "../../status";
import type { Listener } from "../../types";
import { BannedClient } from "./banned";
import { Figures } from "./figures";
import { Incidents } from "./incidents";
import { address, around, DAY_S, describe, FILTERS, HOUR_S, periodOf, Periods, POLL_MS, reportQuery, Rounding, seconds } from "./period";
import { Requests } from "./requests";
import { Unavailable } from "./sites";
import { TopLists } from "./top";
import type { SiteHistory, Totals } from "./types";

const TRAFFIC: Line<Totals>[] = [
  { label: "all", value: (t) => t.requests, color: "--accent", isFilled: true },
  { label: "cached", value: (t) => t.cache_hits, color: "--p90" },
];
const ERRORS: Line<Totals>[] = [
  { label: "failed", value: (t) => t.failed, color: "--bad", isFilled: true },
  { label: "4xx", value: (t) => t.status_4xx, color: "--warn" },
  { label: "over 1 s", value: (t) => t.slow, color: "--p99" },
];
const LATENCY: Line<Totals>[] = [
  { label: "mean", value: (t) => t.latency_us / (t.requests || 1), color: "--p50" },
  { label: "at targets", value: (t) => t.target_us / (t.requests || 1), color: "--p90" },
];
const BYTES: Line<Totals>[] = [
  { label: "out", value: (t) => t.bytes_out, color: "--accent", isFilled: true },
  { label: "in", value: (t) => t.bytes_in, color: "--p90" },
];

const AUDIENCES: [string, string | null][] = [["Everyone", null], ["People", "people"], ["Bots", "bots"]];

export function SiteHistoryPage({ site, query, listeners }: { site: string; query: string; listeners: Listener[] }) {
  const { data: report, error } = usePolled<SiteHistory>(`history/sites/${segment(site)}?${reportQuery(query)}`, POLL_MS, { keepsLast: true });
  const parameters = new URLSearchParams(query);
  const link = (changes: Changes) => address(site, query, changes);
  const onlyFailed = parameters.get("failed") === "true";

  return (
    <>
      <header class="title">
        <div><h1>{site}</h1><p>{report && `${describe(report)} · `}<a href={address("", periodOf(query))}>All sites</a></p></div>
        <Periods site={site} query={query} />
      </header>
      <div class="filters" role="group" aria-label="Filters">
        <div class="spans" role="group" aria-label="Audience">
          {AUDIENCES.map(([label, audience]) => (
            <button key={label} class="quiet" aria-pressed={parameters.get("audience") === audience} onClick={() => (location.hash = link({ audience }))}>{label}</button>
          ))}
        </div>
        <label class="check">
          <input type="checkbox" checked={onlyFailed} onInput={() => (location.hash = link({ failed: onlyFailed ? null : "true" }))} />
          Only failed requests
        </label>
        {[...parameters].filter(([name]) => Object.hasOwn(FILTERS, name)).map(([name, value]) => (
          <button key={name} aria-label={`Remove the filter ${FILTERS[name]}: ${pathText(value)}`} onClick={() => (location.hash = link({ [name]: null }))}>
            {FILTERS[name]}: {pathText(value)} ✕
          </button>
        ))}
      </div>
      <BannedClient site={site} query={query} listeners={listeners} />
      {report ? <Report report={report} site={site} query={query} link={link} /> : <Unavailable error={error} />}
    </>
  );
}

interface Props {
  report: SiteHistory;
  link: (changes: Changes) => string;
}

function Report({ report, site, query, link }: Props & { site: string; query: string }) {
  const chart = useChartProps(report, link);
  const { step_s } = report;
  return (
    <>
      <Rounding covered={report} query={query} />
      <Figures of={report} />
      <section aria-label="Requests over time">
        <Chart title="Requests" lines={TRAFFIC} format={short} {...chart} />
        <p class="remark">
          Each point covers {step_s === DAY_S ? "a day" : span(step_s)}. Lines mark events such as deployments, and bands mark problems.
          {chart.onPick && " Click a chart to look closer."}
        </p>
      </section>
      <Happened report={report} link={link} />
      <Estimates report={report} />
      <TopLists report={report} site={site} query={query} />
      <section class="charts" aria-label="Further charts">
        <Chart title="Errors" lines={ERRORS} format={short} {...chart} />
        <Chart title="Latency" lines={LATENCY} format={latency} {...chart} />
        <Chart title="Bytes" lines={BYTES} format={bytes} isBinary {...chart} />
      </section>
      <Requests key={reportQuery(query)} report={report} link={link} />
    </>
  );
}

/** What all charts of a report share. */
function useChartProps(report: SiteHistory, link: Props["link"]) {
  const { from, until, step_s, steps, totals, events, incidents } = report;
  const length = seconds(until) - seconds(from);

  // A point stands at the end of its step.
  const history = useMemo(
    () => ({ times: steps.map((_, index) => Math.min(seconds(from) + (index + 1) * step_s, seconds(until))), seconds: steps }),
    [report],
  );
  const marks: Mark[] = [
    ...incidents.map((one) => ({ time: seconds(one.since!), until: seconds(one.until ?? until), color: `--${SEVERITY_TONES[one.severity]}` })),
    ...events.map((event) => ({ time: seconds(event.time), color: `--${eventTone(event)}` })),
  ];

  const onPick = length > 2 * HOUR_S ? (time: number) => (location.hash = link(around(time - step_s / 2, length > 2 * DAY_S ? DAY_S : HOUR_S))) : undefined;
  return { history, whole: totals, span: length, marks, onPick, isGap: (step: Totals) => step.requests === 0 };
}

function Happened({ report, link }: Props) {
  const { incidents, outages, events } = report;
  return (
    <Incidents problems={incidents} outages={outages} observedMs={report.summary.observed_ms} covered={report} link={link}>
      {events.length > 0 && (
        <details class="fold">
          <summary>{count(events.length, "event")}, such as deployments and changes of targets</summary>
          <Events events={events.toReversed()} />
        </details>
      )}
    </Incidents>
  );
}

function Estimates({ report: { is_sampled, requests_from } }: { report: SiteHistory }) {
  if (!is_sampled && !requests_from) return null;
  return (
    <p class="remark" role="note">
      {is_sampled && "The lists, and everything with a filter, are estimated from a sample of the requests. "}
      {requests_from && `The requests before ${moment(requests_from)} have been removed, so only the charts without a filter cover that time.`}
    </p>
  );
}
