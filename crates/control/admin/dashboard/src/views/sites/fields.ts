// Converts between the keys of a site and the fields of its form.
import type { SavedSite, SiteKeys } from "../../types";
import { withAsciiHosts } from "./punycode";

/** What a site serves. `other` is anything that the form cannot show, and so leaves as it is. */
export type Kind = "targets" | "files" | "php" | "redirect" | "other";

export interface Fields {
  kind: Kind;
  targets: string;
  health: string;
  root: string;
  php: string;
  redirect: string;
  aliases: string;
  redirect_from: string;
  allow: string;
  deny: string;
  users: string;
  /** The names in `hashes`. */
  names: string;
  /** These three are checkboxes, and are empty unless they are checked. */
  page: string;
  unverified: string;
  maintenance: string;
}

export const CHECKED = "on";

export type TextField = Exclude<keyof Fields, "kind">;

/** The fields that contain host names. */
export const HOST_FIELDS: TextField[] = ["targets", "php", "redirect", "aliases", "redirect_from"];

const LISTS = ["aliases", "redirect_from", "allow", "deny"] as const;

/** The keys that say what a site serves, by the kinds that use them. */
const KIND_KEYS: Record<Kind, string[]> = {
  targets: ["targets"],
  files: ["files"],
  php: ["files", "php"],
  redirect: ["redirect"],
  other: ["pool", "endpoint", "split", "split_by", "respond", "discover"],
};
const ACTION_KEYS = [...new Set(Object.values(KIND_KEYS).flat())];

export const isTable = (value: unknown): value is SiteKeys => typeof value === "object" && value !== null && !Array.isArray(value);
const entries = (value: unknown): unknown[] => (value === undefined ? [] : [value].flat());
export const words = (text: string) => text.split(/[\s,]+/).filter(Boolean);

/** The main key of a table, which may also be written in place of the table. */
function mainValue(value: unknown, key: string): string {
  const text = isTable(value) ? value[key] : value;
  return typeof text === "string" ? text : "";
}

function kindOf(keys: SiteKeys): Kind {
  const present = ACTION_KEYS.filter((key) => key in keys);
  if ("php" in keys && typeof keys.php !== "string") return "other";
  const hasExactly = (kind: Kind) => KIND_KEYS[kind].length === present.length && KIND_KEYS[kind].every((key) => key in keys);
  return (["targets", "files", "php", "redirect"] as const).find(hasExactly) ?? "other";
}

/** Without `keys`, the fields of a new site. */
export function fieldsOf(keys?: SiteKeys): Fields {
  const list = (key: string) => entries(keys?.[key]).map((entry) => mainValue(entry, "address")).join(", ");
  return {
    kind: keys ? kindOf(keys) : "targets",
    targets: list("targets"),
    health: mainValue(keys?.health, "path"),
    root: mainValue(keys?.files, "root"),
    php: mainValue(keys?.php, ""),
    redirect: mainValue(keys?.redirect, "to"),
    aliases: list("aliases"),
    redirect_from: list("redirect_from"),
    allow: list("allow"),
    deny: list("deny"),
    users: mainValue(keys?.[guardOf(keys)], "users"),
    page: guardOf(keys) === "login" ? CHECKED : "",
    names: Object.keys(hashesOf(keys)).join("\n"),
    unverified: isTable(keys?.tls) && keys.tls.verify === false ? CHECKED : "",
    maintenance: keys?.maintenance === true ? CHECKED : "",
  };
}

/** The key with the users that the form manages. A login with `provider` has its users elsewhere. */
export function guardOf(keys?: SiteKeys): "login" | "basic_auth" {
  return isTable(keys?.login) && ("users" in keys.login || "hashes" in keys.login) ? "login" : "basic_auth";
}

const hashesIn = (table: unknown): SiteKeys => (isTable(table) && isTable(table.hashes) ? table.hashes : {});
export const hashesOf = (keys?: SiteKeys): SiteKeys => hashesIn(keys?.[guardOf(keys)]);

/** A name may have spaces, so each has a line. */
export const namesIn = (text: string) => text.split("\n").filter(Boolean);

/** The patch with a new user, or a new password for a known one. */
export function withUser(patch: SiteKeys, name: string, hash: string, keys?: SiteKeys): SiteKeys {
  // A patch that removes the table removes all who are in it. The table itself stays for the new user.
  const nobody = { users: null, hashes: Object.fromEntries(Object.keys(hashesOf(keys)).map((known) => [known, null])) };
  const guard = guardOf(keys);
  const others: SiteKeys = isTable(patch[guard]) ? patch[guard] : guard in patch ? nobody : {};
  return { ...patch, [guard]: { ...others, hashes: { ...hashesIn(others), [name]: hash } } };
}

/** The keys of a site with what snippets and a deployment make of them. */
export function keysInEffect({ keys, effective }: SavedSite): SiteKeys {
  return { ...keys, ...Object.fromEntries(Object.entries(effective).map(([key, { value }]) => [key, value])) };
}

const KEYS: Record<string, string> = { root: "files", unverified: "tls" };
export const keyOf = (field: string, keys?: SiteKeys) => (["users", "names", "page"].includes(field) ? guardOf(keys) : KEYS[field] ?? field);
const addressOf = (target: unknown) => mainValue(target, "address");
const hostOf = (address: string) => address.replace(/:\d+\/?$/, "");

/**
 * The entries of `targets` for these addresses. A target that stays keeps its settings, and so does one whose
 * address is edited: a new address succeeds a removed one with the same host, or else the one at its place.
 */
function withSettings(addresses: string[], known: unknown[]): unknown[] {
  const unmatched = new Set(known);
  const predecessors = new Map<number, unknown>();
  const match = (fits: (target: unknown, address: string, index: number) => boolean) => addresses.forEach((address, index) => {
    const target = [...unmatched].find((one) => fits(one, address, index));
    if (target === undefined || predecessors.has(index)) return;
    predecessors.set(index, target);
    unmatched.delete(target);
  });
  match((target, address) => addressOf(target) === address);
  match((target, address) => hostOf(addressOf(target)) === hostOf(address));
  match((target, _, index) => target === known[index]);

  return addresses.map((address, index) => {
    const target = predecessors.get(index);
    return isTable(target) ? { ...target, address } : address;
  });
}

/** The settings of targets that the field does not show, as they would be saved. */
export function targetSettings(text: string, keys: SiteKeys): string[] {
  const tables = withSettings(words(text), entries(keys.targets)).filter(isTable);
  return tables.flatMap(({ address, ...settings }) => Object.entries(settings).map(([key, value]) => `${address} has ${key} ${value}.`));
}

/** The checkbox turns TLS on and off, unless the site has further keys for it. */
function targetTls(fields: Fields, keys?: SiteKeys): SiteKeys | null {
  if (fields.unverified) return { verify: false };
  return isTable(keys?.tls) && Object.keys(keys.tls).length > 1 ? { verify: null } : null;
}

/** The merge patch for what the user has changed. For a new site, that is all its keys. */
export function patchOf(fields: Fields, keys?: SiteKeys): SiteKeys {
  const before = fieldsOf(keys);
  const patch: SiteKeys = {};
  const used = fields.kind === "other" ? [] : KIND_KEYS[fields.kind];
  const isEdited = (field: keyof Fields) => fields[field].trim() !== before[field];

  if (keys && fields.kind !== before.kind) {
    for (const key of ACTION_KEYS.filter((key) => key in keys && !used.includes(key))) patch[key] = null;
    if (before.kind === "targets" && "health" in keys) patch.health = null;
    if (before.kind === "targets" && before.unverified) patch.tls = null;
  }
  if (used.includes("targets") && isEdited("targets")) patch.targets = withSettings(words(fields.targets), entries(keys?.targets));
  if (used.includes("targets") && isEdited("health")) {
    // A table has further settings, which stay.
    const path = fields.health.trim();
    patch.health = path === "" ? null : isTable(keys?.health) ? { path } : path;
  }
  if (used.includes("targets") && isEdited("unverified")) patch.tls = targetTls(fields, keys);
  if (isEdited("maintenance")) patch.maintenance = fields.maintenance ? true : null;
  if (used.includes("files") && isEdited("root")) patch.files = { root: fields.root.trim() };
  if (used.includes("php") && isEdited("php")) patch.php = fields.php.trim();
  if (used.includes("redirect") && isEdited("redirect")) patch.redirect = { to: fields.redirect.trim() };

  for (const key of LISTS.filter(isEdited)) patch[key] = words(fields[key]).length ? words(fields[key]) : null;
  const guard = guardOf(keys);
  if (isEdited("users")) {
    const users = fields.users.trim();
    // Users that are written in the configuration itself must keep the site closed.
    const hasHashes = isTable(keys?.[guard]) && "hashes" in keys[guard];
    patch[guard] = users ? { users, ...(hasHashes && { hashes: null }) } : hasHashes ? { users: null } : null;
  }
  if (isEdited("names") && fields.names === "" && fields.users.trim() === "") {
    // Keys such as `user_header` are invalid without users.
    patch[guard] = null;
  } else if (isEdited("names") && fields.users.trim() === "") {
    const removed = namesIn(before.names).filter((name) => !namesIn(fields.names).includes(name));
    patch[guard] = { ...(isTable(patch[guard]) && patch[guard]), hashes: Object.fromEntries(removed.map((name) => [name, null])) };
  }
  return patch;
}

/** The fields with their host names in punycode. */
export function inAscii(fields: Fields): Fields {
  return { ...fields, ...Object.fromEntries(HOST_FIELDS.map((field) => [field, withAsciiHosts(fields[field])])) };
}

/** The values of the fields that a patch sets. */
export function editedFields(fields: Fields, patch: SiteKeys, keys?: SiteKeys): Partial<Record<TextField, string>> {
  const { kind: _, page: __, ...texts } = fields;
  return Object.fromEntries(Object.entries(texts).filter(([field]) => patch[keyOf(field, keys)]).map(([field, text]) => [field, text.trim()]));
}

/** The keys of a site that have no field. */
export function otherKeys(keys: SiteKeys, kind: Kind): string[] {
  const shown: string[] = [...LISTS, ...(kind === "other" ? [] : ACTION_KEYS)];
  if (kind === "targets" && typeof keys.health === "string") shown.push("health");
  if (mainValue(keys[guardOf(keys)], "users") || Object.keys(hashesOf(keys)).length > 0) shown.push(guardOf(keys));
  if (keys.maintenance === true) shown.push("maintenance");
  if (kind === "targets" && isTable(keys.tls) && Object.keys(keys.tls).join() === "verify") shown.push("tls");
  return Object.keys(keys).filter((key) => !shown.includes(key));
}
