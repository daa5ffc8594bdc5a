// Applies the edits in the form of a site to what its file has now.
import { type Fields, namesIn, words } from "./fields";

export interface Merged {
  fields: Fields;
  /** The fields that both sides have changed to different values. The user's value stays in them. */
  conflicts: (keyof Fields)[];
}

const WORD_LISTS: (keyof Fields)[] = ["targets", "aliases", "redirect_from", "allow", "deny"];

/** `base` is what the form has shown at first. Of a list, only the entries that the user has added or removed count. */
export function merge(edited: Fields, base: Fields, current: Fields): Merged {
  const conflicts: (keyof Fields)[] = [];
  const valueOf = (field: keyof Fields): string => {
    const [own, before, theirs] = [edited[field], base[field], current[field]];
    if (own === before) return theirs;
    if (theirs === before || theirs === own) return own;

    if (field === "names") return mergeEntries(namesIn(own), namesIn(before), namesIn(theirs)).join("\n");
    if (WORD_LISTS.includes(field)) return mergeEntries(words(own), words(before), words(theirs)).join(", ");
    conflicts.push(field);
    return own;
  };

  const names = Object.keys(current) as (keyof Fields)[];
  return { fields: { ...current, ...Object.fromEntries(names.map((field) => [field, valueOf(field)])) }, conflicts };
}

function mergeEntries(own: string[], before: string[], theirs: string[]): string[] {
  const kept = own.filter((entry) => theirs.includes(entry) || !before.includes(entry));
  const added = theirs.filter((entry) => !before.includes(entry) && !own.includes(entry));
  return [...kept, ...added];
}
