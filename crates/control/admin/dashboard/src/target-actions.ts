// The actions on a target. What they say about their duration follows from the target's origin, which the API reports.
import { type Action, onlyHere } from "./actions";
import { segment } from "./api";
import type { Overview, Target, TargetOrigin } from "./types";

/** A target with all that decides the effect of a change. */
export interface Subject {
  target: Target;
  origin: TargetOrigin;
  overview: Overview;
}

type Duration = Pick<Action, "effect" | "outlastsRestart">;

const SHARED = "This is stored in the shared configuration, and applies to all nodes.";

const pathOf = ({ pool, address }: Target): string => `pools/${segment(pool)}/targets/${segment(address)}`;
const saveFlag = (save: boolean): string[] => (save ? ["--save"] : []);
export const isServing = ({ state }: Target): boolean => state === "up" || state === "unknown";

/** Why the target gets no traffic even if it is enabled. */
export function obstacle({ target, overview }: Subject): string | undefined {
  const pool = overview.pools.find(({ name }) => name === target.pool);
  if (pool?.maintenance) return "its pool is in maintenance";
  if (pool?.draining) return "its pool is drained";
  return target.weight === 0 ? "its weight is 0" : undefined;
}

export function drain(subject: Subject): Action {
  const { target } = subject;
  return {
    title: `Drain ${target.address}`,
    ...withEffects(["It gets no new work, except from clients with affinity to it.", inProgress(subject)], stateDuration(subject)),
    call: { method: "POST", path: `${pathOf(target)}/drain` },
    line: ["target", "drain", target.pool, target.address],
    label: "Drain",
  };
}

export function enable(subject: Subject): Action {
  const { target } = subject;
  const why = obstacle(subject);
  return {
    title: `Enable ${target.address}`,
    effect: [why ? `It still gets no traffic while ${why}.` : "It gets its share of the traffic again, as soon as it is up.", ...stateScope(subject)],
    call: { method: "PATCH", path: pathOf(target), body: { state: "enabled" } },
    line: ["target", "enable", target.pool, target.address],
    label: "Enable",
  };
}

export function disable(subject: Subject): Action {
  const { target } = subject;
  return {
    title: `Disable ${target.address}`,
    ...withEffects(["It gets no traffic at all, not even from clients with affinity to it.", inProgress(subject)], stateDuration(subject)),
    call: { method: "PATCH", path: pathOf(target), body: { state: "disabled" } },
    line: ["target", "disable", target.pool, target.address],
    label: "Disable",
    isDestructive: true,
  };
}

export function remove(subject: Subject, save: boolean): Action {
  const { target, origin, overview } = subject;
  const inFile = save ? "It is also removed from the configuration file."
    : origin.file_weight === null ? "The configuration file does not have it, so a reload does not bring it back."
    : "The configuration file still has it: a reload brings it back.";
  return {
    title: `Remove ${target.address}`,
    effect: [`It is removed from pool ${target.pool}, and its counters are discarded.`, inProgress(subject), ...editDuration(origin, overview, inFile)],
    call: { method: "DELETE", path: `${pathOf(target)}${save ? "?save=1" : ""}` },
    line: ["target", "remove", target.pool, target.address, ...saveFlag(save)],
    label: "Remove",
    isDestructive: true,
  };
}

/** `members` are all targets of the pool. */
export function changeWeight(subject: Subject, weight: number, members: Target[] | undefined, save: boolean): Action {
  const { target, origin, overview } = subject;
  const inFile = save ? "It is also written to the configuration file."
    : origin.file_weight === null ? "The configuration file does not have this target: a reload removes it."
    : `The configuration file keeps the weight ${origin.file_weight}: a reload brings it back.`;
  return {
    title: `Weight of ${target.address}`,
    effect: [shareChange(subject, weight, members), ...editDuration(origin, overview, inFile)],
    call: { method: "PATCH", path: pathOf(target), body: { weight, ...(save && { save }) } },
    line: ["target", "set", target.pool, target.address, "--weight", String(weight), ...saveFlag(save)],
    label: "Set weight",
  };
}

export function add({ pool, address, name, weight }: Pick<Target, "pool" | "address" | "name" | "weight">, save: boolean, origin: TargetOrigin, overview: Overview): Action {
  const inFile = save ? "It is also written to the configuration file."
    : origin.file_weight === null ? "The configuration file does not have it: a reload removes it."
    : `The configuration file has it already, with the weight ${origin.file_weight}, which a reload applies.`;
  return {
    title: `Add a target to ${pool}`,
    effect: ["It gets its share of the traffic as soon as it is up.", ...editDuration(origin, overview, inFile)],
    call: {
      method: "POST",
      path: `pools/${segment(pool)}/targets`,
      body: { address, ...(name && { name }), ...(weight !== 1 && { weight }), ...(save && { save }) },
    },
    line: ["target", "add", pool, address, ...(name ? ["--name", name] : []), ...(weight === 1 ? [] : ["--weight", String(weight)]), ...saveFlag(save)],
    label: "Add",
  };
}

function withEffects(first: string[], duration: Duration): Duration {
  return { ...duration, effect: [...first, ...duration.effect] };
}

const isStateShared = ({ store, listed_by }: TargetOrigin): boolean => store === "fleet" && listed_by !== "agent";

function inProgress({ target: { in_flight }, origin }: Subject): string {
  if (isStateShared(origin)) return `Its work in flight (${in_flight} on this node) is allowed to finish.`;
  return in_flight === 0 ? "It has no work in flight." : `Its work in flight (${in_flight}) is allowed to finish.`;
}

function thisNode({ status, in_cluster }: Overview): string[] {
  return in_cluster ? ["This applies only to this node: the other nodes of the cluster do not change."] : onlyHere(status);
}

function stateScope({ origin, overview }: Subject): string[] {
  return isStateShared(origin) ? [SHARED] : thisNode(overview);
}

function stateDuration(subject: Subject): Duration {
  const isLost = !isStateShared(subject.origin) && subject.overview.status.storage_error !== undefined;
  const lasts = isLost ? "This lasts until you enable it, or until a restart, since orders cannot be stored." : "This lasts until you enable it, also across restarts.";
  return { effect: [lasts, ...stateScope(subject)], outlastsRestart: !isLost };
}

/** How long an edit of a pool's targets lasts. `inFile` is the text for a pool in a configuration file. */
function editDuration({ store, listed_by }: TargetOrigin, overview: Overview, inFile: string): string[] {
  const { config_file, fleet } = overview.status;
  if (listed_by === "agent") return ["A reload keeps it, but a restart does not.", ...thisNode(overview)];
  if (store === "fleet") return [`${SHARED} A reload does not undo it.`];

  if (store === "deployment") {
    const kept = config_file ? " A reload or a restart keeps it, and the configuration file is not changed." : "";
    return [`This changes the targets of the pool's deployment.${kept}`, ...thisNode(overview)];
  }
  const own = store === "file" ? inFile : `No file has this pool, so ${config_file ? "a reload or a restart" : "a restart"} undoes the change.`;
  return [own, ...(fleet ? ["A change of the shared configuration also undoes it."] : []), ...thisNode(overview)];
}

/** The share of a pool's traffic that the old and the new weight give. */
function shareChange({ target, origin, overview }: Subject, weight: number, members: Target[] | undefined): string {
  if (!members) return "Its share of the pool's traffic: …";
  const others = members.filter((other) => other.id !== target.id && !other.emergency && other.reason !== "staged" && isServing(other));

  // A weight of 0 shows as draining, and ends with this change.
  const isHeldByWeight = target.state === "draining" && origin.state === "enabled" && !obstacle({ target: { ...target, weight: 1 }, origin, overview });
  if (!isServing(target) && !isHeldByWeight) return `It is ${target.state}, so the weight counts only once it is in use again.`;
  if (others.some(({ priority }) => priority < target.priority)) return "It is a backup, so the weight counts only while the preferred targets are not available.";

  const ofPeers = others.filter(({ priority }) => priority === target.priority).reduce((sum, other) => sum + other.weight, 0);
  const share = (own: number) => `${own === 0 ? 0 : Math.round((own / (own + ofPeers)) * 100)} %`;
  return `Its share of the pool's traffic: ${share(target.weight)} → ${share(weight)}.`;
}
