// Follows the stream of requests.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError, eventData, send } from "./api";
import { load, store } from "./storage";
import type { EndedRequest } from "./types";

export const MAX_ROWS = 500;
const RECONNECT_MS = 1000;
const STORAGE_KEY = "tail";

export type Row = EndedRequest & { id: number };

interface Tail {
  /** The newest first. */
  rows: Row[];
  missed: number;
  isOpen: boolean;
  /** Whether the stream was closed for a while, so that an unknown number of requests is absent. */
  hasGap: boolean;
  error?: ApiError;
}

const EMPTY: Tail = { rows: [], missed: 0, isOpen: false, hasGap: false };
let lastId = load<Captured>(STORAGE_KEY)?.rows[0]?.id ?? 0;

/** The rows that the page had when it was left. */
interface Captured extends Pick<Tail, "rows" | "missed"> {
  query: string;
}

export function forgetCaptured(): void {
  store(STORAGE_KEY, undefined);
}

function restored(query: string): Tail {
  const captured = load<Captured>(STORAGE_KEY);
  return captured?.query === query && captured.rows.length > 0 ? { ...EMPTY, rows: captured.rows, missed: captured.missed, hasGap: true } : EMPTY;
}

/** The latest requests that match a query. While paused, the stream is closed, and costs the balancer nothing. */
export function useTail(query: string, isPaused: boolean): Tail {
  const [tail, setTail] = useState(EMPTY);
  useLayoutEffect(() => setTail(restored(query)), [query]);

  const captured = useRef<Captured>(undefined);
  captured.current = { query, rows: tail.rows, missed: tail.missed };
  useLayoutEffect(() => {
    const save = () => store(STORAGE_KEY, captured.current);
    addEventListener("pagehide", save);
    return () => {
      removeEventListener("pagehide", save);
      save();
    };
  }, []);

  useEffect(() => {
    if (isPaused) return setTail(closed);
    const stop = new AbortController();
    follow(query, stop.signal, (change) => stop.signal.aborted || setTail(change));
    return () => stop.abort();
  }, [query, isPaused]);
  return tail;
}

function closed(tail: Tail): Tail {
  return { ...tail, isOpen: false, hasGap: tail.hasGap || tail.isOpen };
}

async function follow(query: string, signal: AbortSignal, update: (change: (old: Tail) => Tail) => void) {
  while (!signal.aborted) {
    try {
      const response = await send({ method: "GET", path: `tail?${query}` }, { signal });
      update((old) => ({ ...old, isOpen: true, error: undefined }));
      for await (const batch of eventData<EndedRequest | { missed: number }>(response)) {
        const rows = batch.flatMap((one) => ("missed" in one ? [] : [{ ...one, id: ++lastId }])).reverse();
        const missed = batch.reduce((sum, one) => sum + ("missed" in one ? one.missed : 0), 0);
        update((old) => ({ ...old, rows: [...rows, ...old.rows].slice(0, MAX_ROWS), missed: old.missed + missed }));
      }
    } catch (error) {
      // The page's banner already reports a balancer that is gone.
      if (error instanceof ApiError && error.reason !== "unreachable") {
        update((old) => ({ ...old, error }));
        if (error.reason === "bad-input") return;
      }
    }
    update(closed);
    await new Promise((done) => setTimeout(done, RECONNECT_MS));
  }
}
