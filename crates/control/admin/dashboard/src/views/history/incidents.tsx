// What happened in a period: one row for each outage and for each other problem.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Changes } from "../../address";
import { dated, duration } from "../../format";
import { Fix } from "../../parts/problems";
import { SEVERITY_TONES } from "../../status";
import type { Problem } from "../../types";
import { around, HOUR_S, seconds } from "./period";
import type { Covered } from "./types";

const FIRST_ROWS = 5;

interface Props {
  problems: Problem[];
  outages: Problem[];
  /** For how much of the period the outages are known. */
  observedMs: number;
  covered: Covered;
  /** The address of a closer look at a problem. */
  link: (changes: Changes, problem: Problem) => string;
  children?: ComponentChildren;
}

export function Incidents({ problems, outages, observedMs, covered, link, children }: Props) {
  const [limit, setLimit] = useState(FIRST_ROWS);
  const isOutage = ({ since, kind, subject }: Problem) => outages.some((one) => one.since === since && one.kind === kind && one.subject === subject);
  const isWhole = observedMs / 1000 >= seconds(covered.until) - seconds(covered.from) - 60;

  return (
    <section class="card incidents" aria-label="What happened">
      <h2>What happened</h2>
      {observedMs === 0 && <p><span class="state idle">Outages are not known for this period</span></p>}
      {observedMs > 0 && problems.length === 0 && <p><span class="state good">No outage</span></p>}
      {observedMs > 0 && !isWhole && <small>Outages are known only for the last {duration(observedMs / 1000)} of this period.</small>}
      <ol>{problems.toReversed().slice(0, limit).map((problem) => <Incident problem={problem} isOutage={isOutage(problem)} link={link} />)}</ol>
      {problems.length > limit && <button class="quiet" onClick={() => setLimit(Infinity)}>Show {problems.length - limit} earlier</button>}
      {children}
    </section>
  );
}

function Incident({ problem, isOutage, link }: { problem: Problem; isOutage: boolean; link: Props["link"] }) {
  const { since, until, severity, message, evidence, fix } = problem;
  const begun = seconds(since!);
  const ended = until ? seconds(until) : Date.now() / 1000;
  const closer = around((begun + ended) / 2, Math.max(Math.ceil(ended - begun) * 2, HOUR_S));

  return (
    <li>
      <div>
        <span class={`state ${SEVERITY_TONES[severity]}`}>{isOutage ? "Outage" : "Problem"} {until ? "of" : "for"} {duration(ended - begun)}</span>
        <a href={link(closer, problem)}>{until ? "" : "Since "}{dated(since!)}</a>
      </div>
      <div>
        <p>{message}</p>
        {evidence.length > 0 && <small>{evidence.slice(0, 2).join(" ")}</small>}
        {fix && <Fix text={fix} />}
      </div>
    </li>
  );
}
