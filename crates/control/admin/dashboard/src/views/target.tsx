// What can be done with a target.
import { useState } from "preact/hooks";
import { segment } from "../api";
import { type Action, closeAll } from "../actions";
import { usePolled } from "../polling";
import { Confirm, Waiting } from "../parts/confirm";
import { Reason, StateMark } from "../parts/reason";
import { canSave, Save } from "../parts/save";
import { changeWeight, disable, drain, enable, isServing, obstacle, remove, type Subject } from "../target-actions";
import type { Overview, Target, TargetOrigin } from "../types";

type Choice = "drain" | "enable" | "disable" | "weight" | "close" | "remove";

const LABELS: Record<Choice, string> = {
  enable: "Enable",
  drain: "Drain",
  disable: "Disable",
  weight: "Weight",
  close: "Close connections",
  remove: "Remove",
};

interface Props {
  target: Target;
  overview: Overview;
  onClose: () => void;
}

/** What happens if no other available target can take over from this one. */
function lastTargetWarning(target: Target, { pools }: Overview): string | undefined {
  const pool = pools.find(({ name }) => name === target.pool);
  const isAvailable = isServing(target);
  const isLastResort = ["failing", "ejected", "half-open"].includes(target.state);
  if (!pool || target.emergency) return undefined;
  if (isAvailable ? pool.available !== 1 || target.pending : !isLastResort || pool.available > 0 || pool.last_resort !== 1) return undefined;
  const effect = pool.emergency ? `New traffic will go to the emergency target ${pool.emergency}.`
    : isAvailable && pool.last_resort > 0 ? "New traffic will go to targets that are failing."
    : "New requests and connections will be rejected.";
  return `This is the last available target of pool ${pool.name}. ${effect}`;
}

/** The origin of a pool's targets, and of the one with this address. */
export function useOrigin(pool: string, address: string) {
  return usePolled<TargetOrigin>(`pools/${segment(pool)}/origin?${new URLSearchParams({ target: address })}`, 2000, { keepsLast: true });
}

/** Why some choices are missing. */
const LIMITS: Partial<Record<NonNullable<TargetOrigin["listed_by"]>, string>> = {
  discovery: "It was discovered, so change its weight or remove it where it is listed.",
  deployment: "It belongs to a deployment that has not switched yet.",
  emergency: "It is the pool's emergency target, which only the configuration changes.",
  nothing: "It has been removed, and finishes its work.",
};

/** What can work, the most likely first. */
function choicesFor({ target, origin: { store, listed_by, state } }: Subject): Choice[] {
  const isListed = listed_by === "pool" && store !== "source";
  if (listed_by !== "pool" && listed_by !== "agent" && listed_by !== "discovery") return ["close"];

  const states: Choice[] = state === "enabled" ? ["drain", "disable"] : state === "draining" ? ["enable", "disable"] : ["enable"];
  const weight: Choice[] = isListed || listed_by === "agent" ? ["weight"] : [];
  const first = target.weight === 0 && state === "enabled" ? [...weight, ...states] : [...states, ...weight];
  return isListed ? [...first, "close", "remove"] : [...first, "close"];
}

export function TargetDialog({ target, overview, onClose }: Props) {
  const { data: origin, error } = useOrigin(target.pool, target.address);
  return origin ? <Choices subject={{ target, origin, overview }} onClose={onClose} /> : <Waiting error={error} onClose={onClose} />;
}

function Choices({ subject, onClose }: { subject: Subject; onClose: () => void }) {
  const { target, origin, overview } = subject;
  // The choices stay as they were, so that a change by another operator cannot switch the selected one.
  const [choices] = useState(() => choicesFor(subject));
  const [choice, setChoice] = useState<Choice>(choices[0]!);
  const [weight, setWeight] = useState(target.weight);
  const [savedChoice, setSavedChoice] = useState<Choice>();
  const offersSave = (choice === "weight" || choice === "remove") && canSave(origin, false, overview.status);
  const save = offersSave && savedChoice === choice;
  const members = usePolled<Target[]>(choice === "weight" ? `pools/${segment(target.pool)}/targets` : null, 60_000).data;
  const actions: Record<Choice, () => Action> = {
    enable: () => enable(subject),
    drain: () => drain(subject),
    disable: () => disable(subject),
    weight: () => changeWeight(subject, weight, members, save),
    close: () => closeAll(target.pool, target.address, overview.status),
    remove: () => remove(subject, save),
  };
  const why = obstacle(subject);
  const limit = origin.listed_by && LIMITS[origin.listed_by];
  const isLeaving = ["drain", "disable", "remove"].includes(choice) || (choice === "weight" && weight === 0);
  const warning = isLeaving ? lastTargetWarning(target, overview) : undefined;
  const title = target.name ? `${target.name} (${target.address})` : target.address;
  return (
    <Confirm action={{ ...actions[choice](), title, warning }} onClose={onClose}>
      <p class="facts"><StateMark {...target} /> <Reason name={target.reason} /></p>
      {target.fault && <p class="problem">{target.fault}</p>}
      {why && <p>It gets no traffic, because {why}.</p>}
      {limit && <p>{limit}</p>}
      <fieldset class="choices">
        <legend>What to do</legend>
        {choices.map((name) => (
          <label key={name}>
            <input type="radio" name="choice" checked={choice === name} onInput={() => setChoice(name)} />
            <span>{LABELS[name]}</span>
          </label>
        ))}
      </fieldset>
      {choice === "weight" && (
        <label>Weight, 0 to 1000
          <input type="number" min="0" max="1000" required value={weight} onInput={(event) => setWeight(event.currentTarget.valueAsNumber || 0)} />
        </label>
      )}
      {offersSave && <Save value={save} set={(isOn) => setSavedChoice(isOn ? choice : undefined)} />}
    </Confirm>
  );
}
