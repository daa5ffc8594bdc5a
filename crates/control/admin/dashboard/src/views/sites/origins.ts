// Says where the values in the form of a site come from.
import { ApiError } from "../../api";
import type { SavedSite, Site, SiteKeys } from "../../types";
import { type Fields, fieldsOf, guardOf, hashesOf, keyOf, keysInEffect, namesIn, targetSettings, type TextField, words } from "./fields";

/** The sentences under a field. `running` is the site as it serves clients. */
export function notesOf(field: TextField, text: string, saved: SavedSite, running: Site | undefined): string[] {
  const keys = keysInEffect(saved);
  const key = keyOf(field, keys);
  const shown = fieldsOf(keys)[field];
  const notes: string[] = [];

  const origin = saved.effective[key]?.origin;
  const effect = field === "deny" ? "The site's own entries are added." : "If you change it, the site's file gets the whole value instead.";
  if (origin && shown !== fieldsOf(saved.keys)[field]) notes.push(`From ${origin}. ${effect}`);
  if (field === "targets") notes.push(...targetSettings(text, keys));

  // Variables, unsaved changes and edits that are not reloaded make the running site differ.
  const guards = running?.guards.filter((guard) => guard.key === key) ?? [];
  const inEffect = field === "targets" ? running?.targets : guards.find((guard) => !guard.of_listener)?.values;
  const isShown = (value: string) => words(shown).some((word) => word.includes(value) || value.startsWith(`${word}/`));
  if (!origin && inEffect && !inEffect.every(isShown)) notes.push(`The running site has ${inEffect.join(", ")}.`);
  if (running && ["maintenance", "users"].includes(field)) {
    const isOn = guards.some((guard) => !guard.of_listener);
    const state = field === "users" ? (isOn ? "asks for a password" : "asks for no password") : isOn ? "is switched off" : "is switched on";
    if (isOn !== Boolean(keys[key])) notes.push(`Unlike its file, the running site ${state}.`);
  }
  if (guards.some((guard) => guard.of_listener)) notes.push(`The listener ${running?.listener} has such a rule too, and both apply.`);
  return notes;
}

/** Throws if a patch would remove a key or a user that is not the site's own, since that has no effect. */
export function checkRemovals(patch: SiteKeys, fields: Fields, saved: SavedSite): void {
  const removed = Object.keys(hashesOf(keysInEffect(saved))).filter((name) => !namesIn(fields.names).includes(name));
  const foreign = removed.find((name) => !Object.hasOwn(hashesOf(saved.keys), name));
  if (foreign !== undefined) {
    throw new ApiError("bad-input", `The site has the user ${foreign} from ${saved.effective[guardOf(keysInEffect(saved))]?.origin}. Remove it there, in the view Configuration.`);
  }

  for (const [key, { origin }] of Object.entries(saved.effective)) {
    if (patch[key] === null && !(key in saved.keys)) {
      throw new ApiError("bad-input", `The site has ${key} from ${origin}. Remove it there, in the view Configuration.`);
    }
  }

  // The lists `deny` of a site and of its snippets are joined.
  const ownNetworks = words(fieldsOf(saved.keys).deny);
  const inherited = words(fieldsOf(keysInEffect(saved)).deny).filter((network) => !ownNetworks.includes(network));
  const network = inherited.find((one) => !words(fields.deny).includes(one));
  if (network !== undefined) {
    throw new ApiError("bad-input", `The site denies ${network} by ${saved.effective.deny?.origin}. Remove it there, in the view Configuration.`);
  }
}

/** Who loses access by a change of the password file, which the plan does not know. */
export function lostAccess(fields: Fields, saved: SavedSite | undefined): string | undefined {
  const before = fieldsOf(saved && keysInEffect(saved));
  const file = fields.users.trim();
  if (before.users && file !== before.users) return `The passwords in ${before.users} no longer count for this site.`;
  return file && before.names ? `The password file replaces these users: ${namesIn(before.names).join(", ")}.` : undefined;
}

/** Says so if a site with a wildcard would get the visitors of a site that is removed. */
export function successorOf(removed: Site, sites: Site[]): string | undefined {
  const covers = (pattern: string) => pattern.startsWith("*") && removed.hosts.some((host) => host.endsWith(pattern.replace(/^\*+/, "")));
  const successor = sites.find((site) => site !== removed && site.listener === removed.listener && site.hosts.some(covers));
  return successor && `Its visitors may then get the site ${successor.hosts.find(covers)}, with that site's rules for access.`;
}
