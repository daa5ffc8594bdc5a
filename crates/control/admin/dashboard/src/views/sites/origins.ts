// Says where the values in the form of a site come from.
import { ApiError } from "../../api";
import type { SavedSite, Site, SiteKeys } from "../../types";
import { fieldsOf, keyOf, keysInEffect, targetSettings, type TextField, words } from "./fields";

/** The sentences under a field. `running` is the site as it serves clients. */
export function notesOf(field: TextField, text: string, saved: SavedSite, running: Site | undefined): string[] {
  const key = keyOf(field);
  const keys = keysInEffect(saved);
  const shown = fieldsOf(keys)[field];
  const notes: string[] = [];

  const origin = saved.effective[key]?.origin;
  if (origin && shown !== fieldsOf(saved.keys)[field]) notes.push(`From ${origin}. If you change it, the site's file gets the whole value instead.`);
  if (field === "targets") notes.push(...targetSettings(text, keys));

  // Variables, unsaved changes and edits that are not reloaded make the running site differ.
  const guards = running?.guards.filter((guard) => guard.key === key) ?? [];
  const inEffect = field === "targets" ? running?.targets : guards.find((guard) => !guard.of_listener)?.values;
  const isShown = (value: string) => words(shown).some((word) => word.includes(value) || value.startsWith(`${word}/`));
  if (!origin && inEffect && !inEffect.every(isShown)) notes.push(`The running site has ${inEffect.join(", ")}.`);
  if (guards.some((guard) => guard.of_listener)) notes.push(`The listener ${running?.listener} has such a rule too, and both apply.`);
  return notes;
}

/** Throws if a patch would remove a key that is not the site's own, since that has no effect. */
export function checkRemovals(patch: SiteKeys, saved: SavedSite): void {
  for (const [key, { origin }] of Object.entries(saved.effective)) {
    if (patch[key] === null && !(key in saved.keys)) {
      throw new ApiError("bad-input", `The site has ${key} from ${origin}. Remove it there, in the view Configuration.`);
    }
  }
}
