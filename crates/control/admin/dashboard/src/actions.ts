// The actions that the dashboard offers, each with its effect, its API call and its command line.
import { type Call, segment } from "./api";
import { duration } from "./format";
import { sharesChanges } from "./status";
import type { Agent, Ban, ClusterNode, Connection, FleetConfig, FleetNode, SiteKeys, Status } from "./types";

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
  /** Whether it changes a file or only the running configuration. An automatic rollback undoes both. */
  edits?: "file" | "running";
  /** The file that it writes or removes. */
  file?: string;
  /** The effect says that it outlasts a restart, so the dialog must report a response that denies this. */
  outlastsRestart?: boolean;
}

export const onlyHere = ({ fleet }: Status): string[] => (fleet ? [`This applies only to node ${fleet.node}.`] : []);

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

export function wake(pool: string): Action {
  return {
    title: `Wake ${pool}`,
    effect: ["Its application starts, as it would for a request. It sleeps again after its idle time."],
    call: { method: "POST", path: `pools/${segment(pool)}/wake` },
    line: ["pool", "wake", pool],
    label: "Wake",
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

/** `hasOthers` says whether another node could take its agents. */
export function drainOrEnable({ name, state, tunnels }: ClusterNode, hasOthers: boolean): Action {
  const moves = hasOthers ? `Its tunnels (${tunnels}) move to other nodes` : `Its tunnels (${tunnels}) have nowhere to go`;
  const warning = hasOthers || state === "draining" ? undefined : "No other node is active, so the cluster will have no active node.";
  const [label, effect] = state === "draining"
    ? ["Enable", "It accepts agents again."]
    : ["Drain", `${moves}, and /ready fails. Clients are still served.`];
  const line = ["node", label.toLowerCase()];
  return { title: `${label} node ${name}`, effect: [effect], call: { method: "POST", path: line.join("/") }, line, label, warning };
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

export function replace(text: string, etag: string | null): Action {
  return {
    title: "Apply this configuration",
    effect: ["It replaces the current one at once, until the next reload. The file is not changed."],
    call: { method: "PUT", path: "config", body: text, etag },
    dryRun: { method: "PUT", path: "config?dry_run=1", body: text, etag },
    edits: "running",
    line: [],
    label: "Apply",
    isDestructive: true,
  };
}

/** What all changes of a configuration file share. */
function ofFile(file: string, effect: string, call: Call): Pick<Action, "effect" | "call" | "dryRun" | "line" | "edits" | "file"> {
  return { effect: [`${effect} The files are then reloaded.`], call, dryRun: { ...call, path: `${call.path}?dry_run=1` }, line: [], edits: "file", file };
}

export function saveFile(file: string, text: string, etag: string | null): Action {
  // With a line end, even an empty text is a body.
  const call = { method: "PUT", path: `config/files/${segment(file)}`, body: text || "\n", etag };
  return { title: `Save ${file}`, label: "Save", ...ofFile(file, "Your text replaces the file.", call) };
}

export function addSite(address: string, keys: SiteKeys, file: string, acceptsTerms = false): Action {
  const call = { method: "POST", path: "sites", body: { address, keys, ...(acceptsTerms && { accept_terms: true }) } };
  return { title: `Add ${address}`, label: "Save", ...ofFile(file, `The site is written to ${file}.`, call) };
}

export function editSite(name: string, patch: SiteKeys, file: string, etag: string | null): Action {
  const call = { method: "PATCH", path: `sites/${segment(name)}`, body: patch, etag };
  return { title: `Change ${name}`, label: "Save", ...ofFile(file, `The change is written to ${file}.`, call) };
}

export function removeSite(name: string, file: string, etag: string | null): Action {
  const call = { method: "DELETE", path: `sites/${segment(name)}`, etag };
  return { title: `Remove ${name}`, label: "Remove", isDestructive: true, ...ofFile(file, `The site and its routes are removed from ${file}.`, call) };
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

export function ban(network: string, hours: number, { stores_bans, storage_error }: Status): Action {
  const loss = stores_bans ? storage_error : "store_bans is off";
  return {
    title: `Ban ${network || "an address"}`,
    effect: [
      "New connections and requests from this network are rejected on all listeners and nodes, also for other sites.",
      "If you reach this dashboard through Evenkeel from that network, you are banned too.",
      `The ban lasts for ${duration(hours * 3600)}, or until you lift it under Activity, Bans.`,
      loss ? `A restart ends it: ${loss}.` : "It outlasts a restart.",
    ],
    outlastsRestart: !loss,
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
