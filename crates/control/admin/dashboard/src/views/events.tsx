// All events that the process keeps.
import { Events } from "../parts/events";
import { useFilter } from "../parts/filter";
import { describeEvent } from "../status";
import type { Change } from "../types";

export function EventsPage({ events }: { events: Change[] }) {
  const filter = useFilter("events", "target, pool or reason", events, (event) => [describeEvent(event), event.reason, event.lines]);
  return (
    <>
      <header class="title"><h1>Events</h1>{filter.field}</header>
      <section class="card">
        {filter.shown.length === 0 && filter.noMatch ? <p class="nothing">{filter.noMatch}</p> : <Events events={filter.shown} max={Infinity} />}
      </section>
    </>
  );
}
