// Assigns the problems of a rejected site to the fields of its form.
//
// The API reports `FILE:LINE:COLUMN: MESSAGE`, for a text that it has not written. That position is
// of no use in a form, and the API names no key, so the field is inferred from the message.
import { ApiError, send } from "../../api";
import { type TextField, words } from "./fields";

export type FieldName = TextField | "address";
export type ByField<T> = Partial<Record<FieldName, T>>;

export interface Rejection {
  /** The summary, with the problems that belong to no field. */
  error: ApiError;
  fields: ByField<string[]>;
}

interface Context {
  /** The fields that the user has changed, as they were sent. */
  edited: ByField<string>;
  /** Whether the site has, or would get, this file. */
  isOwnFile: (file: string) => boolean;
  isNew: boolean;
}

const POSITION = /^(.+?):\d+:\d+: /;
const REFERENCE = / \(see (.+?):\d+\)/;

/** Messages that only these fields can cause. The first match counts. */
const WORDINGS: [RegExp, FieldName[]][] = [
  [/^this site needs /, ["address"]],
  [/^cannot read the users /, ["users"]],
  [/is not a variable|neither a URL nor a path/, ["redirect"]],
  [/is not a network|^there is no list |code of a country/, ["allow", "deny"]],
  [/^(a|the) target |^the port is missing|is not a port|is only a port|IPv6 address needs|socket path|nor a host name|nor a pool/, ["targets", "php"]],
];

/** Problems whose own advice needs a key that the form does not have. */
const ADVICE: [RegExp, string][] = [
  [/has neither a `pool` nor routes/, "This is the last site of its listener, which cannot be empty. Remove both in the view Configuration, or switch the site off."],
  [/give one of them another `name`/, "Another site has this host, so this one needs a `name`. Add it in the view Configuration."],
];

export async function explainRejection(error: ApiError, context: Context): Promise<Rejection> {
  if (error.at === "address") {
    return { error: new ApiError(error.reason, "The site cannot be added; nothing was changed."), fields: { address: [error.message] } };
  }

  const onDisk = new Set(error.problems.length ? (await problemsOnDisk()).map(withoutLines) : []);
  const fields: ByField<string[]> = {};
  const others: string[] = [];
  for (const problem of error.problems) {
    const advice = ADVICE.find(([pattern]) => pattern.test(problem))?.[1];
    if (advice && !onDisk.has(withoutLines(problem))) {
      others.push(advice);
      continue;
    }

    const message = onDisk.has(withoutLines(problem)) ? undefined : ownMessage(problem, context);
    const names = message ? fieldsFor(message, context.edited) : [];
    for (const name of names) fields[name] = [...new Set(fields[name]).add(message!)];
    if (names.length === 0) others.push(message ?? problem);
  }
  return { error: new ApiError(error.reason, error.message, others), fields };
}

/** The problems that the files have without the user's change. These need their positions. */
function problemsOnDisk(): Promise<string[]> {
  return send({ method: "POST", path: "reload?dry_run=1" }).then(() => [], (error: ApiError) => error.problems);
}

/** An edit moves the lines below it, so problems are compared without line numbers. */
function withoutLines(problem: string): string {
  return problem.replace(POSITION, "$1: ").replace(REFERENCE, "");
}

/** The message without positions in the site's own file; `undefined` if it is about another file. */
function ownMessage(problem: string, { isOwnFile, isNew }: Context): string | undefined {
  const [position = "", file = ""] = POSITION.exec(problem) ?? [];
  const message = problem.slice(position.length);

  // A conflict is reported in the later file, which may be that of the other site.
  const referenced = REFERENCE.exec(message)?.[1];
  if (referenced !== undefined && isOwnFile(referenced)) {
    return message.replace(REFERENCE, () => (isOwnFile(file) ? "" : ` (see ${position.replace(/:\d+: $/, "")})`));
  }
  // A new site may also be appended to a file with any name.
  return isNew || isOwnFile(file) ? message : undefined;
}

function fieldsFor(message: string, edited: ByField<string>): FieldName[] {
  // The advice after the semicolon has example values, which may equal what the user typed.
  const [fault = ""] = message.split("; ");
  const possible = WORDINGS.find(([pattern]) => pattern.test(fault))?.[1];
  const candidates = (possible ?? (Object.keys(edited) as FieldName[])).filter((name) => edited[name]);
  if (possible && candidates.length === 1) return candidates;

  const quoted = [...fault.matchAll(/"([^"]+)"/g)].map((match) => match[1]!);
  const cited = [...quoted, ...words(fault).filter((word) => word.includes("."))].map((text) => text.toLowerCase());
  return candidates.filter((name) => spellings(name, edited[name]!.toLowerCase()).some((text) => cited.includes(text)));
}

/** The ways in which a message may cite the value of a field. */
function spellings(name: FieldName, value: string): string[] {
  if (name === "address") return [value, value.replace(/^\w+:\/\/|:\d+$/g, "")];
  return [value, ...words(value).flatMap((word) => [word, word.replace(/^(list|country|asn):/, "")])];
}

/** Whether the API would give this name to a file for only this site. */
export function isNamedAfter(file: string, address: string): boolean {
  const stem = address.replace(/^\w+:\/\//, "").toLowerCase().replace(/[^a-z0-9.-]/g, "_");
  return file.split("/").pop()!.replace(/\.\w+$/, "") === stem;
}
