// The period and the filters of a report. They are the query of the page's address, so links and the back button work.
import { useState } from "preact/hooks";
import { type Changes, only, withChanges } from "../../address";
import { dated } from "../../format";
import type { Covered } from "./types";

export const HOUR_S = 3600;
export const DAY_S = 24 * HOUR_S;
export const POLL_MS = 15_000;
const PERIODS: [string, number][] = [["Hour", HOUR_S], ["Day", DAY_S], ["Week", 7 * DAY_S], ["Month", 30 * DAY_S]];

const PERIOD_PARAMETERS = ["last_s", "from", "until"];

/** The label of each parameter that filters a report by a value. */
export const FILTERS: Record<string, string> = {
  page: "Page", referrer: "Referrer", country: "Country", network: "Network", client: "Client", user_agent: "User agent", error: "Error",
  browser: "Browser", system: "System", bot: "Bot",
};

export const seconds = (time: string) => Date.parse(time) / 1000;

/** The address of a report with a changed query. Without `site`, that of all sites. */
export function address(site: string, query: string, changes: Changes = {}): string {
  const parameters = withChanges(query, changes);
  return `#/history${site && `/${encodeURIComponent(site)}`}${parameters.size ? `?${parameters}` : ""}`;
}

/** The part of a query that names its period. */
export function periodOf(query: string): string {
  return only(query, PERIOD_PARAMETERS);
}

/** The part of a query that the API takes for the report of a site. */
export function reportQuery(query: string): string {
  return only(query, [...PERIOD_PARAMETERS, ...Object.keys(FILTERS), "audience", "failed", "by"]);
}

/** A period around a time in Unix seconds. */
export function around(time: number, length: number): Changes {
  const until = (time + length / 2) * 1000;
  return { last_s: String(length), from: null, until: until < Date.now() ? new Date(until).toISOString() : null };
}

export function Periods({ site, query }: { site: string; query: string }) {
  const parameters = new URLSearchParams(query);
  const isUntilNow = !parameters.has("until") && !parameters.has("from");
  const length = Number(parameters.get("last_s") ?? DAY_S);
  const [isChoosing, setChoosing] = useState(false);

  const show = (changes: Changes) => {
    location.hash = address(site, query, { last_s: null, from: null, until: null, ...changes });
    setChoosing(false);
  };
  return (
    <div class="period">
      <div class="spans" role="group" aria-label="Period">
        {PERIODS.map(([label, seconds]) => (
          <button key={label} class="quiet" aria-pressed={isUntilNow && length === seconds} onClick={() => show({ last_s: String(seconds) })}>{label}</button>
        ))}
        <button class="quiet" aria-pressed={!isUntilNow} onClick={() => setChoosing(!isChoosing)}>Dates …</button>
      </div>
      {isChoosing && <Dates parameters={parameters} show={show} />}
    </div>
  );
}

/** A day in the browser's time zone, as a field for dates has it. */
function dayOf(ms: number): string {
  return new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 10);
}

function midnight(day: string, daysLater: number): string {
  const time = new Date(`${day}T00:00`);
  time.setDate(time.getDate() + daysLater);
  return time.toISOString();
}

function Dates({ parameters, show }: { parameters: URLSearchParams; show: (changes: Changes) => void }) {
  const today = dayOf(Date.now());
  const timeOf = (name: string) => Math.min(Date.parse(parameters.get(name) ?? "") || Infinity, Date.now());
  const [last, setLast] = useState(dayOf(timeOf("until") - 1));
  const [first, setFirst] = useState(parameters.has("from") ? dayOf(timeOf("from")) : last);

  const submit = (event: Event) => {
    event.preventDefault();
    show({ from: midnight(first, 0), until: midnight(last, 1) });
  };
  return (
    <form class="dates" onSubmit={submit}>
      <label>First day<input type="date" required max={last} value={first} onInput={(event) => setFirst(event.currentTarget.value)} /></label>
      <label>Last day<input type="date" required max={today} value={last} onInput={(event) => setLast(event.currentTarget.value)} /></label>
      <button class="main">Show</button>
    </form>
  );
}

export function describe({ from, until, totals_until, node }: Covered): string {
  return `${dated(from)} to ${dated(totals_until ?? until)}${node ? `, only on node ${node}` : ""}`;
}

/** Says so if the report has other ends than the dates that were chosen. */
export function Rounding({ covered, query }: { covered: Covered; query: string }) {
  const wanted = new URLSearchParams(query).get("from");
  if (!wanted || Math.abs(seconds(wanted) - seconds(covered.from)) <= HOUR_S) return null;
  return <p class="remark" role="note">Only the totals of whole UTC days are kept for that time, so this period differs from your local days.</p>;
}
