// The view lives in the page's address, such as `#/history/shop?failed=true`, so that links, a reload and Back keep it.
import { useEffect, useState } from "preact/hooks";

export interface View {
  /** The page; empty for the overview. */
  view: string;
  /** The pool, listener or site. */
  name: string;
  query: string;
}

/** Changes to a query; null removes a parameter. */
export type Changes = Record<string, string | null>;

/** How long a page may take to become as tall as it was. */
const SCROLL_WAIT_MS = 3000;

const listeners = new Set<(view: View) => void>();
let current = parse(location.hash);

export function useView(): View {
  const [, setView] = useState(current);
  const rendered = current;
  useEffect(() => {
    listeners.add(setView);
    if (current !== rendered) setView(current);
    return () => void listeners.delete(setView);
  }, []);
  return current;
}

/** One parameter of the address, which is empty if it is absent. */
export function useParameter(name: string): [string, (value: string) => void] {
  const value = new URLSearchParams(useView().query).get(name) ?? "";
  return [value, (next) => setParameters({ [name]: next || null })];
}

/** Adds no entry to the browser's history, so Back leaves the page instead of undoing a letter. */
export function setParameters(changes: Changes): void {
  const query = String(withChanges(current.query, changes));
  const path = location.hash.split("?")[0] || "#/";
  replaceEntry(history.state, query ? `${path}?${query}` : path);
  show({ ...current, query });
}

export function withChanges(query: string, changes: Changes): URLSearchParams {
  const parameters = new URLSearchParams(query);
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) parameters.delete(name);
    else parameters.set(name, value);
  }
  return parameters;
}

/** The part of a query that has these names. */
export function only(query: string, names: string[]): string {
  return String(new URLSearchParams([...new URLSearchParams(query)].filter(([name]) => names.includes(name))));
}

/** Gives these fields of a form their values in a query. */
export function fillForm(form: HTMLFormElement, query: string, names: string[]): void {
  const parameters = new URLSearchParams(query);
  for (const name of names) (form.elements.namedItem(name) as HTMLInputElement).value = parameters.get(name) ?? "";
}

/** Call it once, before anything is drawn. */
export function followAddress(): void {
  addEventListener("hashchange", () => {
    const before = current;
    show(parse(location.hash));
    if (current.view !== before.view || current.name !== before.name) restoreScroll();
  });
  addEventListener("scrollend", () => replaceEntry({ top: scrollY }, location.href));
  restoreScroll();
}

function show(view: View): void {
  current = view;
  listeners.forEach((listener) => listener(view));
}

function parse(hash: string): View {
  const [path = "", ...query] = hash.split("?");
  const [, view = "", name = ""] = path.split("/");
  try {
    return { view, name: decodeURIComponent(name), query: query.join("?") };
  } catch {
    // A stray percent sign stands for itself.
    return { view, name, query: query.join("?") };
  }
}

function replaceEntry(state: unknown, url: string): void {
  try {
    history.replaceState(state, "", url);
  } catch {
    // Browsers limit the rate of these calls. The next one has the whole query again.
  }
}

/** The browser restores the position too early, while the page still waits for its data. */
function restoreScroll(): void {
  const top: number = history.state?.top ?? 0;
  scrollTo({ top });
  if (top === 0) return;

  const grown = new ResizeObserver(() => {
    scrollTo({ top });
    if (scrollY >= top - 1) grown.disconnect();
  });
  grown.observe(document.body);
  setTimeout(() => grown.disconnect(), SCROLL_WAIT_MS);
}
