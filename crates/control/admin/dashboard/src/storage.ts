// What a tab keeps across a reload and a new login. Files may have credentials, so nothing outlasts the tab.
import { useState } from "preact/hooks";

const VERSION = 1;
const PREFIX = "evenkeel:";
const DRAFT = "draft:";

/** Has everything too, since the browser's storage may be full. */
const memory = new Map<string, unknown>(readAll());

export function load<T>(key: string): T | undefined {
  return memory.get(key) as T | undefined;
}

/** `undefined` removes the value. */
export function store(key: string, value: unknown): void {
  memory.delete(key);
  sessionStorage.removeItem(PREFIX + key);
  if (value === undefined) return;

  memory.set(key, value);
  try {
    sessionStorage.setItem(PREFIX + key, JSON.stringify({ version: VERSION, value }));
  } catch {
    // The storage is full. `askBeforeLeaving` still protects a draft.
  }
}

/** Unsaved input under a name. */
export function useDraft<T>(name: string): [T | undefined, (draft: T | undefined) => void] {
  const [, setChanges] = useState(0);
  const set = (draft: T | undefined) => {
    store(DRAFT + name, draft);
    setChanges((changes) => changes + 1);
  };
  return [load(DRAFT + name), set];
}

/** The names of the drafts that begin with this text, without it. */
export function draftNames(prefix: string): string[] {
  return keysAfter(DRAFT + prefix);
}

/** The keys that begin with this text, without it. */
export function keysAfter(start: string): string[] {
  return [...memory.keys()].filter((key) => key.startsWith(start)).map((key) => key.slice(start.length));
}

/** Makes the browser ask before a tab with drafts is closed. */
export function askBeforeLeaving(): void {
  addEventListener("beforeunload", (event) => {
    if (draftNames("").length > 0) event.preventDefault();
  });
}

function readAll(): [string, unknown][] {
  const own = Object.entries<string>(sessionStorage).filter(([key]) => key.startsWith(PREFIX));
  return own.flatMap(([key, text]): [string, unknown][] => {
    try {
      const { version, value } = JSON.parse(text);
      return version === VERSION ? [[key.slice(PREFIX.length), value]] : [];
    } catch {
      return [];
    }
  });
}
