// The main figures of a period, each beside the period before.
import { duration, latency, percent, short } from "../../format";
import type { Compared, Summary } from "./types";

export interface Figure {
  name: string;
  /** Null if the history does not have it. */
  value: (summary: Summary) => number | null;
  format: (value: number) => string;
  /** Whether more is better. */
  isGain: boolean;
  /** A share changes by points, and so gets no percentage of change. */
  isShare?: boolean;
  note: (summary: Summary) => string | undefined;
}

/** Rounded down, so that only a period without an outage has 100 %. */
function availability(share: number): string {
  return share === 1 ? "100 %" : `${(Math.floor(share * 10_000) / 100).toFixed(2)} %`;
}

export const FIGURES: Figure[] = [
  { name: "Visitors", value: (s) => s.people, format: short, isGain: true, note: () => "without bots, each once per UTC day" },
  { name: "Page views", value: (s) => s.page_views, format: short, isGain: true, note: (s) => `of ${short(s.requests)} requests` },
  {
    name: "Failed", value: (s) => (s.requests ? s.failed / s.requests : null), format: (share) => percent(share, 1), isGain: false, isShare: true,
    note: (s) => `${short(s.failed)} ${s.failed === 1 ? "request" : "requests"}`,
  },
  { name: "Latency (p95)", value: (s) => s.p95_us, format: latency, isGain: false, note: () => "95 % are faster" },
  {
    name: "Availability", value: (s) => (s.observed_ms ? 1 - s.outage_ms / s.observed_ms : null), format: availability, isGain: true, isShare: true,
    note: (s) => (s.outage_ms ? `down for ${duration(s.outage_ms / 1000)}` : s.observed_ms ? "no outage" : "not known for this period"),
  },
];

export function figureText({ value, format }: Figure, summary: Summary): string {
  const known = value(summary);
  return known === null ? "–" : format(known);
}

/** The direction and the size of a change. Without a period before, there is none. */
export function Trend({ figure, of: { summary, previous } }: { figure: Figure; of: Compared }) {
  const [now, before] = [figure.value(summary), previous && figure.value(previous)];
  if (now === null || before === null) return null;

  const text = `from ${figure.format(before)}`;
  if (figure.format(now) === figure.format(before)) return <small class="trend">unchanged</small>;

  const change = figure.isShare || before === 0 ? "" : `${Math.round((100 * Math.abs(now - before)) / before)} % `;
  return (
    <small class="trend">
      <b class={now > before === figure.isGain ? "good" : "bad"}>{now > before ? "↑" : "↓"} {change}</b><span>{text}</span>
    </small>
  );
}

/** The outages of several sites are summed, so `isSum` leaves out their length. */
export function Figures({ of, isSum }: { of: Compared; isSum?: boolean }) {
  return (
    <section aria-label="Main figures">
      <dl class="card figures">
        {FIGURES.map((figure) => (
          <div key={figure.name}>
            <dt>{figure.name}</dt>
            <dd>
              <strong>{figureText(figure, of.summary)}</strong>
              <Trend figure={figure} of={of} />
              <small>{isSum && of.summary.observed_ms > 0 && figure.name === "Availability" ? "mean of all sites" : figure.note(of.summary)}</small>
            </dd>
          </div>
        ))}
      </dl>
    </section>
  );
}
