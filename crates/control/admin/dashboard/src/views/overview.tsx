// The overview: status, traffic, recent events and rejections.
import { useState } from "preact/hooks";
import { bytes, clock, count, percent } from "../format";
import { Charts } from "../parts/charts";
import { RunningDeployment } from "../parts/deployment";
import { Events } from "../parts/events";
import { Flow } from "../parts/flow/flow";
import { Mutes } from "../parts/mutes";
import { Orders } from "../parts/orders";
import { Placement } from "../parts/placement";
import { ProblemDetails, ProblemList, withCode } from "../parts/problems";
import { Reason } from "../parts/reason";
import type { CacheUsage, Change, Overview } from "../types";
import { describeEvent, eventTone, type Rejection, rejections, summary } from "../status";

interface Props {
  overview: Overview;
  events: Change[];
}

const MAX_PROBLEMS = 8;
const MAX_ENDED_PROBLEMS = 2;
/** How long a deployment that has failed stays under the headline. */
const RECENT_MS = 10 * 60_000;

export function OverviewPage({ overview, events }: Props) {
  const { tone, title, more } = summary(overview);
  const headline = overview.problems.find(({ message }) => message === title);
  const others = overview.problems.filter(({ message }) => message !== title);
  const deployment = events.find(({ kind, time }) => kind === "deployment" && Date.now() - Date.parse(time) < RECENT_MS);
  return (
    <>
      <section class={`summary ${tone}`} aria-label="State">
        <h1>{withCode(title)}</h1>
        {headline && <ProblemDetails problem={headline} />}
        <p>{more}</p>
        {overview.pools.filter(({ staged }) => staged > 0).map((pool) => <RunningDeployment key={pool.name} pool={pool} />)}
        {deployment && eventTone(deployment) === "bad" && <p><b>{describeEvent(deployment)} at {clock(deployment.time)}:</b> {deployment.lines?.join(" ")}.</p>}
        <ProblemList label="Other problems" problems={others} shown={MAX_PROBLEMS} />
        <ProblemList label="Ended problems" problems={overview.status.ended_problems} shown={MAX_ENDED_PROBLEMS} />
        <Orders status={overview.status} />
        {overview.status.mutes && <Mutes mutes={overview.status.mutes} />}
      </section>
      <Charts of="" events={events} uptime={overview.status.uptime_s} />
      {overview.status.cache && <CacheCard usage={overview.status.cache} />}
      <Placement />
      <Flow overview={overview} />
      <div class="pair">
        <RejectionList found={rejections(overview.listeners)} />
        <section class="card" aria-labelledby="events">
          <h2 id="events">What changed</h2>
          <Events events={events} max={8} />
        </section>
      </div>
    </>
  );
}

function CacheCard({ usage }: { usage: CacheUsage }) {
  return (
    <section class="card" aria-labelledby="cache">
      <h2 id="cache">Cache</h2>
      <p>
        <b>{percent(usage.hits, usage.requests)}</b> hits in {count(usage.requests, "request")}; <b>{bytes(usage.memory_bytes)}</b> of {bytes(usage.max_memory_bytes)} in use
      </p>
    </section>
  );
}

export function RejectionList({ found }: { found: Rejection[] }) {
  const [max, setMax] = useState(12);
  return (
    <section class="card" aria-labelledby="rejections">
      <h2 id="rejections">Rejections and failures</h2>
      {found.length === 0 && <p class="nothing">The listeners have counted none.</p>}
      <ol class="rejections">
        {found.slice(0, max).map(({ reason, at, count }) => (
          <li key={`${at} ${reason}`}>
            <b>{count.toLocaleString("en")}</b>
            <div>{reason ? <Reason name={reason} /> : <span class="reason">Responses with a 5xx status, from targets or from the balancer.</span>}<small>{at}</small></div>
          </li>
        ))}
      </ol>
      {found.length > max && <button class="quiet" onClick={() => setMax(Infinity)}>All {found.length}</button>}
    </section>
  );
}
