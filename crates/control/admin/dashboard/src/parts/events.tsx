// What changed, newest first, and why.
import { moment } from "../format";
import type { Change } from "../types";
import { eventTone, describeEvent } from "../status";
import { Reason } from "./reason";

const MAX_LINES = 20;

export function Events({ events, max = 200 }: { events: Change[]; max?: number }) {
  if (events.length === 0) return <p class="nothing">No events.</p>;
  return (
    <>
      <ol class="events">
        {events.slice(0, max).map((event) => (
          <li key={`${event.time} ${event.sequence}`} class={eventTone(event)}>
            <time dateTime={event.time}>{moment(event.time)}</time>
            <div>
              <b>{describeEvent(event)}</b>
              {!event.adopted && <Reason name={event.reason} />}
              {event.lines?.slice(0, MAX_LINES).map((line) => <small>{line}</small>)}
              {(event.lines?.length ?? 0) > MAX_LINES && <small>and {event.lines!.length - MAX_LINES} more</small>}
            </div>
          </li>
        ))}
      </ol>
      {events.length > max && <a class="more" href="#/events">{events.length - max} earlier</a>}
    </>
  );
}
