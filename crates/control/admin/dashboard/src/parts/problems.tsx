// The problems that the API reports, with their evidence and their fixes.
import { useState } from "preact/hooks";
import { moment } from "../format";
import { SEVERITY_TONES } from "../status";
import type { Problem } from "../types";

export function ProblemDetails({ problem: { since, until, evidence, fix } }: { problem: Problem }) {
  const time = since && (until ? `From ${moment(since)} to ${moment(until)}.` : `Since ${moment(since)}.`);
  return (
    <>
      <p>{time} {evidence.join(" ")}</p>
      {fix && <Fix text={fix} />}
    </>
  );
}

/** A text whose backticks mark keys and commands. */
export const withCode = (text: string) => text.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part));

export function Fix({ text }: { text: string }) {
  return <p><b>Fix:</b> {withCode(text)}</p>;
}

export function ProblemList({ label, problems, shown }: { label: string; problems: Problem[]; shown: number }) {
  const [max, setMax] = useState(shown);
  if (problems.length === 0) return null;

  return (
    <ul aria-label={label}>
      {problems.slice(0, max).map((problem) => (
        <li>
          <span class={`state ${problem.until ? "idle" : SEVERITY_TONES[problem.severity]}`}>{problem.until ? "ended" : problem.severity}</span> {withCode(problem.message)}
          <ProblemDetails problem={problem} />
        </li>
      ))}
      {problems.length > max && <li><button class="quiet" onClick={() => setMax(Infinity)}>{problems.length - max} more</button></li>}
    </ul>
  );
}
