// Keeps what the page shows up to date.
import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { ApiError, eventData, send, unreachable } from "./api";
import type { Change, History, Traffic } from "./types";

const SECOND = 1000;

/** As many events as the API keeps. */
const MAX_EVENTS = 1024;
const MAX_SECONDS = 900;
/** One response that was stuck must not freeze the page for minutes. */
const MAX_BACKOFF = 4 * SECOND;
/** A connection that has stalled is given up after this time, so that the next poll gets a new one. */
const TIMEOUT = 30 * SECOND;

export interface Polled<T> {
  data: T | undefined;
  /** How long the whole list is, if the response is a part of one. */
  total: number;
  error: ApiError | undefined;
  refresh: () => void;
}

interface PollOptions {
  /** Returns a suffix for the path, and is called for each request. */
  more?: () => string;
  /** After this time without a response, there is an error, although the request continues. */
  silenceMs?: number;
  /** The data of the last path stays until that of a new one has arrived, so that the page keeps its height. */
  keepsLast?: boolean;
}

/**
 * Polls a path while the page is visible. Slow responses are polled less often, so that they do not
 * keep the control plane busy.
 */
export function usePolled<T>(path: string | null, everyMs = SECOND, { more, silenceMs = TIMEOUT, keepsLast }: PollOptions = {}): Polled<T> {
  const [state, setState] = useState<{ path: string | null; data?: T; total?: number; error?: ApiError }>({ path });
  const refresh = useRef(() => {});
  useEffect(() => {
    if (path === null) return;
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isFetching = false;
    let isRefreshQueued = false;
    const fail = (error: ApiError) => {
      if (!stop.signal.aborted) setState((old) => ({ ...(old.path === path && old), path, error }));
    };
    const poll = async () => {
      clearTimeout(timer);
      if (isFetching) {
        isRefreshQueued = true;
        return;
      }
      if (document.hidden) return;
      isFetching = true;
      const begun = performance.now();
      const silence = setTimeout(() => fail(unreachable()), silenceMs);
      try {
        const signal = AbortSignal.any([stop.signal, AbortSignal.timeout(TIMEOUT)]);
        const response = await send({ method: "GET", path: path + (more?.() ?? "") }, { signal });
        setState({ path, data: await response.json(), total: Number(response.headers.get("x-total-count")) });
      } catch (error) {
        if (stop.signal.aborted) return;
        fail(error instanceof ApiError ? error : unreachable());
        if (error instanceof ApiError && error.reason === "unauthorized") {
          // Until there is another token.
          isFetching = false;
          return;
        }
      } finally {
        clearTimeout(silence);
      }
      isFetching = false;
      const took = performance.now() - begun;
      // A request that has met silence says nothing about its cost.
      const backoff = took < silenceMs ? took * 10 : 0;
      timer = setTimeout(poll, isRefreshQueued ? 50 : Math.min(Math.max(everyMs - took, backoff), everyMs + MAX_BACKOFF));
      isRefreshQueued = false;
    };
    refresh.current = poll;
    document.addEventListener("visibilitychange", poll);
    poll();
    return () => {
      stop.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [path, everyMs]);
  const { data, error } = state.path === path || keepsLast ? state : { data: undefined, error: undefined };
  return { data, total: state.total ?? 0, error, refresh: useCallback(() => refresh.current(), []) };
}

export interface Seconds {
  /** When each second ended, in Unix seconds. */
  times: number[];
  seconds: Traffic[];
}

/** The last 15 minutes of a pool, a listener (`pool=app`, `listener=web`) or everything (an empty text). */
export function useHistory(of: string): Seconds | undefined {
  const [known, setKnown] = useState<{ of: string; newest: number; ended: number; seconds: Traffic[] }>();
  const newest = known?.of === of ? known.newest : 0;
  const after = useRef(0);
  after.current = newest;
  const response = usePolled<History>(`history?${of ? `${of}&` : ""}after=`, SECOND, { more: () => String(after.current) }).data;
  useEffect(() => {
    if (!response || response.newest === newest) return;
    const ended = Math.round(Date.parse(response.ended) / SECOND);
    const isNext = known?.of === of && response.newest > newest;
    const seconds = isNext ? [...known.seconds, ...response.seconds.slice(newest - response.newest)].slice(-MAX_SECONDS) : response.seconds;
    setKnown({ of, newest: response.newest, ended, seconds });
  }, [response]);
  if (known?.of !== of) return undefined;
  const { ended, seconds } = known;
  return { times: seconds.map((_, index) => ended - (seconds.length - 1 - index)), seconds };
}

/** The events, newest first. They arrive as they happen. */
export function useEvents(isOn: boolean, onEvents: () => void): Change[] {
  const [events, setEvents] = useState<Change[]>([]);
  useEffect(() => {
    if (!isOn) return;
    const stop = new AbortController();
    follow(stop.signal, (batch, isFirst) => {
      setEvents((old) => [...batch.toReversed(), ...(isFirst ? [] : old)].slice(0, MAX_EVENTS));
      onEvents();
    });
    return () => stop.abort();
  }, [isOn]);
  return events;
}

/**
 * Reads the stream of events, again whenever it breaks. `EventSource` cannot send a token. Each stream begins with all
 * stored events, and replaces the list, since it may come from another process.
 */
async function follow(signal: AbortSignal, emit: (batch: Change[], isFirst: boolean) => void) {
  while (!signal.aborted) {
    try {
      const response = await send({ method: "GET", path: "events" }, { signal });
      emit([], true);
      for await (const messages of eventData<Change | { lost: number }>(response)) {
        const batch = messages.filter((message) => "sequence" in message);
        if (batch.length > 0) emit(batch, false);
      }
    } catch {
      // It is tried again; that the balancer is gone is shown by what is polled.
    }
    await new Promise((done) => setTimeout(done, 2 * SECOND));
  }
}
