// The actions that the dashboard offers, each with its effect, its API call and its command line.
import { type Call, segment } from "./api";
import { duration } from "./format";
import { sharesChanges } from "./status";
import type { Agent, Ban, ClusterNode, Connection, FleetConfig, FleetNode, SiteKeys, Status, Target } from "./types";

export interface Action {
  title: string;
  /** What will change, in sentences. */
  effect: string[];
  call: Call;
  /** A call that reports what would change. */
  dryRun?: Call;
  /** The arguments of `evenkeel`. */
  line: string[];
  /** The label of the confirmation button. */
  label: string;
  isDestructive?: boolean;
  /** A harmful consequence, which must be confirmed a second time. */
  warning?: string;
}

const target = ({ pool, address }: Target) => `pools/${segment(pool)}/targets/${segment(address)}`;

function inProgress(number: number, status: Status): string {
  if (sharesChanges(status)) return `Its work in flight (${number} on this node) is allowed to finish.`;
  return number === 0 ? "It has no work in flight." : `Its work in flight (${number}) is allowed to finish.`;
}

// The API does not report whether a pool is shared, so the texts for a fleet cover both cases.
const SHARED_POOL = "If the pool is shared, this is stored and applies to all nodes.";
const OWN_POOL = "If the pool is in this node's own file, it applies only here";

/** Where a target's admin state is kept. That of an agent is never shared. */
const isStateShared = (of: Target, status: Status) => sharesChanges(status) && !/^agent:\w{16}$/.test(of.address);

function stateDuration(of: Target, status: Status): string[] {
  const own = status.storage_error ? "This lasts until you enable it, or until a restart, since orders cannot be stored." : "This lasts until you enable it, also across restarts.";
  if (!isStateShared(of, status)) return [own, ...onlyHere(status)];
  return [`${SHARED_POOL} It lasts until you enable it, even across restarts.`, `${OWN_POOL}. ${own}`];
}

/** How long an edit of a pool's targets lasts. `local` is the text outside a fleet. */
function editDuration(status: Status, local: string): string[] {
  if (!status.fleet) return [local];
  if (status.fleet.read_only) return [`This applies only to node ${status.fleet.node}, until a reload or a change of the shared configuration.`];
  return [`${SHARED_POOL} A reload does not undo it.`, `${OWN_POOL}, until a reload or a change of the shared configuration.`];
}

const onlyHere = ({ fleet }: Status) => (fleet ? [`This applies only to node ${fleet.node}.`] : []);

export function drain(of: Target, status: Status): Action {
  return {
    title: `Drain ${of.address}`,
    effect: [
      "It gets no new work, except from clients with affinity to it.",
      inProgress(of.in_flight, status),
      ...stateDuration(of, status),
    ],
    call: { method: "POST", path: `${target(of)}/drain` },
    line: ["target", "drain", of.pool, of.address],
    label: "Drain",
  };
}

export function enable(of: Target, status: Status): Action {
  return {
    title: `Enable ${of.address}`,
    effect: [
      "It gets its share of the traffic again, as soon as it is up.",
      ...(isStateShared(of, status) ? [SHARED_POOL] : onlyHere(status)),
    ],
    call: { method: "PATCH", path: target(of), body: { state: "enabled" } },
    line: ["target", "enable", of.pool, of.address],
    label: "Enable",
  };
}

export function disable(of: Target, status: Status): Action {
  return {
    title: `Disable ${of.address}`,
    effect: [
      "It gets no traffic at all, not even from clients with affinity to it.",
      inProgress(of.in_flight, status),
      ...stateDuration(of, status),
    ],
    call: { method: "PATCH", path: target(of), body: { state: "disabled" } },
    line: ["target", "disable", of.pool, of.address],
    label: "Disable",
    isDestructive: true,
  };
}

export function remove(of: Target, save: boolean, status: Status): Action {
  return {
    title: `Remove ${of.address}`,
    effect: [
      `It is removed from pool ${of.pool}, and its counters are discarded.`,
      inProgress(of.in_flight, status),
      ...editDuration(status, save ? "It is also removed from the configuration file." : "The configuration file still has it: a reload brings it back."),
    ],
    call: { method: "DELETE", path: `${target(of)}${save ? "?save=1" : ""}` },
    line: ["target", "remove", of.pool, of.address, ...(save ? ["--save"] : [])],
    label: "Remove",
    isDestructive: true,
  };
}

/** The share of a pool's traffic that a weight gives, among targets of the same priority. */
function share(of: Target, weight: number, others: Target[] | undefined): string {
  if (!others) return "…";
  const peers = others.filter((other) => other.id !== of.id && other.priority === of.priority && !other.emergency
    && (other.state === "up" || other.state === "unknown"));
  const all = peers.reduce((sum, other) => sum + other.weight, weight);
  return all === 0 ? "0 %" : `${Math.round((weight / all) * 100)} %`;
}

export function changeWeight(of: Target, weight: number, others: Target[] | undefined, save: boolean, status: Status): Action {
  return {
    title: `Weight of ${of.address}`,
    effect: [
      `Its share of the pool's traffic: ${share(of, of.weight, others)} → ${share(of, weight, others)}.`,
      ...editDuration(status, save ? "It is also written to the configuration file." : "The configuration file keeps the old weight: a reload brings it back."),
    ],
    call: { method: "PATCH", path: target(of), body: { weight, ...(save && { save }) } },
    line: ["target", "set", of.pool, of.address, "--weight", String(weight), ...(save ? ["--save"] : [])],
    label: "Set weight",
  };
}

export function add(pool: string, { address, name, weight }: Pick<Target, "address" | "name" | "weight">, save: boolean, status: Status): Action {
  const options = [...(name ? ["--name", name] : []), ...(weight === 1 ? [] : ["--weight", String(weight)]), ...(save ? ["--save"] : [])];
  return {
    title: `Add a target to ${pool}`,
    effect: [
      "It gets its share of the traffic as soon as it is up.",
      ...editDuration(status, save ? "It is also written to the configuration file." : "The configuration file does not have it: a reload removes it."),
    ],
    call: {
      method: "POST",
      path: `pools/${segment(pool)}/targets`,
      body: { address, ...(name && { name }), ...(weight !== 1 && { weight }), ...(save && { save }) },
    },
    line: ["target", "add", pool, address, ...options],
    label: "Add",
  };
}

export function close({ id, client }: Connection): Action {
  return {
    title: `Close the connection of ${client}`,
    effect: ["It is closed immediately, including any request in flight."],
    call: { method: "DELETE", path: `connections/${segment(id)}` },
    line: ["connection", "close", id],
    label: "Close",
    isDestructive: true,
  };
}

export function closeAll(pool: string, address: string, status: Status): Action {
  return {
    title: `Close all connections of ${address}`,
    effect: ["Every connection whose current or last request went to it is closed immediately.", ...onlyHere(status)],
    call: { method: "DELETE", path: `connections?pool=${segment(pool)}&target=${segment(address)}` },
    line: ["connection", "close", "--pool", pool, "--target", address],
    label: "Close all",
    isDestructive: true,
  };
}

/** `to` is empty for any node with spare capacity. */
export function move({ id, name, endpoint, streams }: Agent, to: string): Action {
  return {
    title: `Move agent ${name ?? id} of ${endpoint}`,
    effect: [
      `One of its tunnels moves to ${to || "a node with spare capacity"}.`,
      `Its streams (${streams}) finish, or continue there. If the move fails, it stays here.`,
    ],
    call: { method: "POST", path: `agents/${segment(id)}/move${to && `?to=${segment(to)}`}` },
    line: ["agent", "move", id, ...(to ? ["--to", to] : [])],
    label: "Move",
  };
}

export function drainOrEnable({ name, state, tunnels }: ClusterNode): Action {
  const [label, effect] = state === "draining"
    ? ["Enable", "It accepts agents again."]
    : ["Drain", `Its tunnels (${tunnels}) move to other nodes, and /ready fails. Clients are still served.`];
  const line = ["node", label.toLowerCase()];
  return { title: `${label} node ${name}`, effect: [effect], call: { method: "POST", path: line.join("/") }, line, label };
}

export function reload(file: string, needsConfirmation: boolean, status: Status): Action {
  return {
    title: "Reload the configuration",
    effect: [
      `${file} is read again. If it has a problem, nothing changes.`,
      ...(status.fleet ? ["The shared configuration and the other nodes are not changed."] : []),
      ...(needsConfirmation ? ["Unless you confirm it within a minute, the balancer rolls it back."] : []),
    ],
    call: { method: "POST", path: needsConfirmation ? "reload?confirm=60s" : "reload" },
    dryRun: { method: "POST", path: "reload?dry_run=1" },
    line: ["reload", ...(needsConfirmation ? ["--confirm", "60s"] : [])],
    label: "Reload",
  };
}

export const confirm: Action = {
  title: "Keep this configuration",
  effect: ["The automatic rollback is cancelled."],
  call: { method: "POST", path: "confirm" },
  line: ["confirm"],
  label: "Keep it",
};

export function rollback(steps: number, status: Status): Action {
  return {
    title: "Return to an earlier configuration",
    effect: sharesChanges(status)
      ? ["All nodes return to that shared configuration at once, without a trial.", "It is stored, so a reload or a restart keeps it."]
      : ["The file is not changed: a reload or a restart applies it again."],
    call: { method: "POST", path: `rollback?steps=${steps}` },
    dryRun: { method: "POST", path: `rollback?steps=${steps}&dry_run=1` },
    line: ["rollback", String(steps)],
    label: "Roll back",
    isDestructive: true,
  };
}

export function replace(text: string): Action {
  return {
    title: "Apply this configuration",
    effect: ["It replaces the current one at once, until the next reload or restart. The file is not changed."],
    call: { method: "PUT", path: "config", body: text },
    dryRun: { method: "PUT", path: "config?dry_run=1", body: text },
    line: [],
    label: "Apply",
    isDestructive: true,
  };
}

/** What all changes of a configuration file share. */
function ofFile(effect: string, call: Call): Pick<Action, "effect" | "call" | "dryRun" | "line"> {
  return { effect: [`${effect} The files are then reloaded.`], call, dryRun: { ...call, path: `${call.path}?dry_run=1` }, line: [] };
}

export function saveFile(file: string, text: string, etag: string | null): Action {
  // With a line end, even an empty text is a body.
  const call = { method: "PUT", path: `config/files/${segment(file)}`, body: text || "\n", etag };
  return { title: `Save ${file}`, label: "Save", ...ofFile("Your text replaces the file.", call) };
}

export function addSite(address: string, keys: SiteKeys, file: string, acceptsTerms = false): Action {
  const call = { method: "POST", path: "sites", body: { address, keys, ...(acceptsTerms && { accept_terms: true }) } };
  return { title: `Add ${address}`, label: "Save", ...ofFile(`The site is written to ${file}.`, call) };
}

export function editSite(name: string, patch: SiteKeys, file: string, etag: string | null): Action {
  const call = { method: "PATCH", path: `sites/${segment(name)}`, body: patch, etag };
  return { title: `Change ${name}`, label: "Save", ...ofFile(`The change is written to ${file}.`, call) };
}

export function removeSite(name: string, file: string, etag: string | null): Action {
  const call = { method: "DELETE", path: `sites/${segment(name)}`, etag };
  return { title: `Remove ${name}`, label: "Remove", isDestructive: true, ...ofFile(`The site and its routes are removed from ${file}.`, call) };
}

/** `revision` is the one that the text is based on. The call is rejected if the configuration has changed since. */
export function replaceShared({ config, revision }: FleetConfig, hasTrial: boolean): Action {
  const path = `fleet/config?revision=${revision}${hasTrial ? "" : "&trial=0s"}`;
  // With a line end, even an empty text is a body.
  const body = config || "\n";
  return {
    title: "Apply this configuration to the fleet",
    effect: [
      hasTrial
        ? "One node tries it first. If that node rejects it, or clearly more of its requests fail, it is withdrawn."
        : "One node applies it first, and its traffic is not compared. If that node rejects it, it is withdrawn.",
      "Otherwise it is stored, and all nodes apply it. A reload or a restart keeps it.",
    ],
    call: { method: "PUT", path, body },
    dryRun: { method: "PUT", path: `${path}&dry_run=1`, body },
    line: ["fleet", "apply", "FILE", "--revision", String(revision), ...(hasTrial ? [] : ["--trial", "0"])],
    label: "Apply",
    isDestructive: true,
  };
}

export function forget({ name }: FleetNode): Action {
  return {
    title: `Forget node ${name}`,
    effect: [
      "It is removed from the list. If it returns, it is listed again.",
      "This does not stop it: a node that cannot reach etcd may still serve an earlier configuration.",
    ],
    call: { method: "DELETE", path: `fleet/nodes/${segment(name)}` },
    line: ["fleet", "forget", name],
    label: "Forget",
    isDestructive: true,
  };
}

const quoted = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** The line for a shell. The token belongs in the environment variable `EVENKEEL_ADMIN_TOKEN`. */
export function shellLine({ line }: Pick<Action, "line">, origin: string): string | null {
  if (line.length === 0) return null;
  const api = origin === "http://127.0.0.1:9900" || origin === "http://localhost:9900" ? [] : ["--api", origin];
  return ["evenkeel", ...line, ...api].map(quoted).join(" ");
}

export function apiLine({ call }: Pick<Action, "call">): string {
  const body = call.body === undefined || typeof call.body === "string" ? "" : ` ${JSON.stringify(call.body)}`;
  return `${call.method} /api/v1/${call.path}${body}`;
}

/** An empty `site` stands for all problems. */
export function mute(site: string, hours: number): Action {
  const seconds = Math.round(hours * 3600);
  return {
    title: "Mute notifications",
    effect: ["No new problems and no reminders are sent. Problems that still exist afterwards are sent then."],
    call: { method: "PUT", path: `notify/mutes/${segment(site || "*")}`, body: { expires_in_s: seconds } },
    line: ["notify", "mute", ...(site ? [site] : []), "--for", `${seconds}s`],
    label: "Mute",
  };
}

export function unmute(site: string): Action {
  return {
    title: "End the mute",
    effect: ["Problems that have not been sent are sent now."],
    call: { method: "DELETE", path: `notify/mutes/${segment(site)}` },
    line: ["notify", "unmute", ...(site === "*" ? [] : [site])],
    label: "Unmute",
  };
}

export function ban(network: string, hours: number): Action {
  return {
    title: `Ban ${network || "an address"}`,
    effect: [
      "New connections and requests from this network are rejected on all listeners and nodes, also for other sites.",
      "If you reach this dashboard through Evenkeel from that network, you are banned too.",
      `The ban lasts for ${duration(hours * 3600)}, or until you lift it under Activity, Bans. It outlasts a restart, unless store_bans is off or the overview says that it cannot be stored.`,
    ],
    call: { method: "POST", path: "bans", body: { network, expires_in_s: hours * 3600 } },
    line: ["ban", "add", network, "--for", `${hours}h`],
    label: "Ban",
    isDestructive: true,
  };
}

export function liftBan({ network, listener }: Ban): Action {
  const only = listener ? { listener } : undefined;
  return {
    title: `Lift the ban of ${network}`,
    effect: [`Its clients are served again${listener ? ` on listener ${listener}` : ""}, unless another ban covers them.`],
    call: { method: "DELETE", path: `bans?${new URLSearchParams({ network, ...only })}` },
    line: ["ban", "remove", network, ...(listener ? ["--listener", listener] : [])],
    label: "Lift",
  };
}
