// What the clients of one site got in a period.
import { useMemo } from "preact/hooks";
import { segment } from "../../api";
import { bytes, latency, moment, short, span } from "../../format";
import { usePolled } from "../../polling";
import { Chart, type Line, type Mark } from "../../parts/chart";
import { Events } from "../../parts/events";
import { ProblemDetails } from "../../parts/problems";
import { eventTone, SEVERITY_TONES } from "../../status";
import type { Problem } from "../../types";
import { Requests, TopLists } from "./lists";
import { address, around, type Changes, DAY_S, describe, HOUR_S, lengthOf, Periods, POLL_MS } from "./period";
import { meanLatency, Unavailable } from "./sites";
import type { SiteHistory, Totals } from "./types";

const TRAFFIC: Line<Totals>[] = [
  { label: "requests", value: (t) => t.requests, color: "--accent", isFilled: true },
  { label: "visitors", value: (t) => t.visitors, color: "--p99" },
  { label: "cached", value: (t) => t.cache_hits, color: "--p90" },
];
const ERRORS: Line<Totals>[] = [
  { label: "failed", value: (t) => t.failed, color: "--bad", isFilled: true },
  { label: "4xx", value: (t) => t.status_4xx, color: "--warn" },
  { label: "over 1 s", value: (t) => t.slow, color: "--p99" },
];
const LATENCY: Line<Totals>[] = [
  { label: "mean", value: meanLatency, color: "--p50" },
  { label: "at targets", value: (t) => t.target_us / (t.requests || 1), color: "--p90" },
];
const BYTES: Line<Totals>[] = [
  { label: "out", value: (t) => t.bytes_out, color: "--accent", isFilled: true },
  { label: "in", value: (t) => t.bytes_in, color: "--p90" },
];

const FILTERS: Record<string, string> = {
  page: "Page", referrer: "Referrer", country: "Country", network: "Network", client: "Client", user_agent: "User agent", error: "Error",
};

const seconds = (time: string) => Date.parse(time) / 1000;

export function SiteHistoryPage({ site, query }: { site: string; query: string }) {
  const { data: report, error } = usePolled<SiteHistory>(`history/sites/${segment(site)}?${query}`, POLL_MS);
  const parameters = new URLSearchParams(query);
  const link = (changes: Changes) => address(site, query, changes);
  const onlyFailed = parameters.has("failed");

  return (
    <>
      <header class="title">
        <div><h1>{site}</h1>{report && <p>{describe(report)}</p>}</div>
        <a href="#/history">All sites</a>
      </header>
      <div class="filters" role="group" aria-label="Filters">
        <label class="check">
          <input type="checkbox" checked={onlyFailed} onInput={() => (location.hash = link({ failed: onlyFailed ? null : "true" }))} />
          Only failed requests
        </label>
        {[...parameters].filter(([name]) => Object.hasOwn(FILTERS, name)).map(([name, value]) => (
          <button key={name} aria-label={`Remove the filter ${FILTERS[name]}: ${value}`} onClick={() => (location.hash = link({ [name]: null }))}>
            {FILTERS[name]}: {value} ✕
          </button>
        ))}
        <Periods site={site} query={query} />
      </div>
      {report ? (
        <>
          <Charts report={report} length={lengthOf(query)} link={link} />
          <Changed report={report} link={link} />
          <Estimates report={report} />
          <TopLists report={report} link={link} isByTime={parameters.get("by") === "time"} />
          <Requests key={query} report={report} link={link} />
        </>
      ) : <Unavailable error={error} />}
    </>
  );
}

interface Props {
  report: SiteHistory;
  link: (changes: Changes) => string;
}

function Charts({ report, length, link }: Props & { length: number }) {
  const { from, until, step_s, steps, totals, events, problems } = report;

  // A point stands at the end of its step.
  const history = useMemo(
    () => ({ times: steps.map((_, index) => Math.min(seconds(from) + (index + 1) * step_s, seconds(until))), seconds: steps }),
    [report],
  );
  const marks: Mark[] = [
    ...problems.map((one) => ({ time: seconds(one.since!), until: seconds(one.until ?? until), color: `--${SEVERITY_TONES[one.severity]}` })),
    ...events.map((event) => ({ time: seconds(event.time), color: `--${eventTone(event)}` })),
  ];

  const onPick = length > HOUR_S ? (time: number) => (location.hash = link(around(time - step_s / 2, length > DAY_S ? DAY_S : HOUR_S))) : undefined;
  const shared = { history, whole: totals, span: length, marks, onPick };
  return (
    <section aria-label="Charts">
      <div class="charts">
        <Chart title="Traffic" lines={TRAFFIC} format={short} {...shared} />
        <Chart title="Errors" lines={ERRORS} format={short} {...shared} />
        <Chart title="Latency" lines={LATENCY} format={latency} {...shared} />
        <Chart title="Bytes" lines={BYTES} format={bytes} isBinary {...shared} />
      </div>
      <p class="remark">
        Each point covers {step_s === DAY_S ? "a day" : span(step_s)}. Lines mark events such as deployments, and bands mark problems.
        {onPick && " Click a chart to look closer."}
      </p>
    </section>
  );
}

function Changed({ report: { problems, events }, link }: Props) {
  if (problems.length + events.length === 0) return null;

  const during = ({ since, until }: Problem) => {
    const [begun, ended] = [seconds(since!), until ? seconds(until) : Date.now() / 1000];
    return around((begun + ended) / 2, Math.max(Math.ceil(ended - begun) * 2, HOUR_S));
  };
  return (
    <section class="card changed" aria-label="Problems and events" tabIndex={0}>
      <h2>Problems and events</h2>
      <ul>
        {problems.toReversed().map((problem) => (
          <li>
            <span class={`state ${SEVERITY_TONES[problem.severity]}`}>{problem.severity}</span> <a href={link(during(problem))}>{problem.message}</a>
            <ProblemDetails problem={problem} />
          </li>
        ))}
      </ul>
      {events.length > 0 && <Events events={events.toReversed()} />}
    </section>
  );
}

function Estimates({ report: { is_sampled, requests_from } }: { report: SiteHistory }) {
  if (!is_sampled && !requests_from) return null;
  return (
    <p class="remark" role="note">
      {is_sampled && "The lists, and the charts with a filter, are estimated from a sample of the requests. Without a filter, the charts are exact. "}
      {requests_from && `The requests before ${moment(requests_from)} have been removed, so only the charts without a filter cover that time.`}
    </p>
  );
}
