// The period and the filters of a report. They are the query of the page's address, so links and the back button work.
import { moment } from "../../format";
import type { Covered } from "./types";

export const HOUR_S = 3600;
export const DAY_S = 24 * HOUR_S;
export const POLL_MS = 15_000;
const PERIODS: [string, number][] = [["Hour", HOUR_S], ["Day", DAY_S], ["Week", 7 * DAY_S], ["Month", 30 * DAY_S]];

/** Changes to a query; null removes a parameter. */
export type Changes = Record<string, string | null>;

/** The address of a report with a changed query. Without `site`, that of all sites. */
export function address(site: string, query: string, changes: Changes = {}): string {
  const parameters = new URLSearchParams(query);
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) parameters.delete(name);
    else parameters.set(name, value);
  }
  return `#/history${site && `/${encodeURIComponent(site)}`}${parameters.size ? `?${parameters}` : ""}`;
}

export function lengthOf(query: string): number {
  return Number(new URLSearchParams(query).get("last_s") ?? DAY_S);
}

/** A period around a time in Unix seconds. */
export function around(time: number, length: number): Changes {
  const until = (time + length / 2) * 1000;
  return { last_s: String(length), until: until < Date.now() ? new Date(until).toISOString() : null };
}

export function Periods({ site, query }: { site: string; query: string }) {
  const isUntilNow = !new URLSearchParams(query).has("until");
  return (
    <div class="spans" role="group" aria-label="Period">
      {PERIODS.map(([label, seconds]) => (
        <button key={label} class="quiet" aria-pressed={isUntilNow && lengthOf(query) === seconds}
          onClick={() => (location.hash = address(site, query, { last_s: String(seconds), until: null }))}>{label}</button>
      ))}
    </div>
  );
}

export function describe({ from, until, node }: Covered): string {
  return `From ${moment(from)} to ${moment(until)}.${node ? ` Only the requests of node ${node} are shown.` : ""}`;
}
