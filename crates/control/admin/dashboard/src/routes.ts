// The routes of all listeners.
import { usePolled } from "./polling";
import type { Overview, Route } from "./types";

const POLL_MS = 2000;

/** The overview has only the first routes of a listener, so the others are polled if there are any. `isPartial` holds until they arrive. */
export function useRoutes({ listeners, routes }: Overview): { routes: Route[]; isPartial: boolean } {
  const isCut = listeners.some(({ name, routes: total }) => total > routes.filter(({ listener }) => listener === name).length);
  const { data } = usePolled<Route[]>(isCut ? "overview/routes" : null, POLL_MS);
  return { routes: data ?? routes, isPartial: isCut && !data };
}
