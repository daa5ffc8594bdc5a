// Moves the users of a site between the browser's prompt (`basic_auth`) and the login page (`login`).
import { ApiError } from "../../api";
import type { SiteKeys } from "../../types";
import { CHECKED, type Fields, guardOf, isTable } from "./fields";

/** The patch with its users under the key that the form asks for. `patch` has them under the site's present key. */
export function withChosenGuard(patch: SiteKeys, fields: Fields, keys?: SiteKeys): SiteKeys {
  const from = guardOf(keys);
  const to = fields.page === CHECKED ? "login" : "basic_auth";
  if (from === to) return patch;

  const written = keys?.[from];
  const old = typeof written === "string" ? { users: written } : written;
  const table = from in patch ? patched(old, patch[from]) : old;
  if (!isTable(table)) {
    if (to === "login") throw new ApiError("bad-input", "A login page needs a user or a password file.");
    return patch;
  }
  if (keys && to in keys) throw cannotMove(to);

  const { [from]: _, ...others } = patch;
  return { ...others, ...withExemptions(keys?.route, from, to), ...(written !== undefined && { [from]: null }), [to]: to === "login" ? asLogin(table) : asPrompt(table) };
}

/** The routes that skip one guard must skip its successor. */
function withExemptions(routes: unknown, from: string, to: string): SiteKeys {
  const skipped = (route: unknown): unknown[] => (isTable(route) ? [route.skip_guards].flat() : []);
  if (!Array.isArray(routes) || !routes.some((route) => skipped(route).includes(from))) return {};

  const renamed = (route: SiteKeys): SiteKeys => ({ ...route, skip_guards: skipped(route).map((guard) => (guard === from ? to : guard)) });
  return { route: routes.map((route) => (skipped(route).includes(from) ? renamed(route) : route)) };
}

function asLogin({ user_header, realm: _, ...users }: SiteKeys): SiteKeys {
  return typeof user_header === "string" ? { ...users, headers: { [user_header]: "sub" } } : users;
}

/** Any further rule would be lost, and the site might then admit more users. */
function asPrompt({ users, hashes, headers, ...rules }: SiteKeys): SiteKeys {
  const [header, ...furtherHeaders] = Object.keys(isTable(headers) ? headers : {});
  const lost = furtherHeaders.length > 0 ? "headers" : Object.keys(rules)[0];
  if (lost !== undefined) throw cannotMove(`login.${lost}`);
  return { ...(users === undefined ? { hashes } : { users }), ...(header !== undefined && { user_header: header }) };
}

const cannotMove = (key: string) => new ApiError("bad-input", `The site also has ${key}. Make this change in the view Configuration.`);

/** Applies a merge patch (RFC 7396). A table goes with its last key. */
function patched(old: unknown, patch: unknown): unknown {
  if (!isTable(patch)) return patch ?? undefined;
  const table = isTable(old) ? old : {};
  const changed = Object.entries(patch).map(([key, value]) => [key, patched(table[key], value)]);
  const entries = Object.entries({ ...table, ...Object.fromEntries(changed) }).filter(([, value]) => value !== undefined);
  return entries.length > 0 ? Object.fromEntries(entries) : undefined;
}
