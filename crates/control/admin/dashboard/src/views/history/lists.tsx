// The top lists and the requests of a report. Each value is a link that filters the report.
import { useState } from "preact/hooks";
import { type Action, ban } from "../../actions";
import { latency, moment, short } from "../../format";
import { Confirm } from "../../parts/confirm";
import { Reason } from "../../parts/reason";
import { statusTone } from "../tail";
import type { Changes } from "./period";
import type { ListName, SiteHistory, StoredRequest, TopEntry } from "./types";

const BAN_HOURS = 24;
const REQUESTS_PER_STEP = 20;

/** Each list with its title and its filter. */
const LISTS: [ListName, string, string][] = [
  ["pages", "Pages", "page"],
  ["errors", "Errors", "error"],
  ["networks", "Networks", "network"],
  ["user_agents", "User agents", "user_agent"],
  ["referrers", "Referrers", "referrer"],
  ["countries", "Countries", "country"],
];

interface Props {
  report: SiteHistory;
  link: (changes: Changes) => string;
}

export function TopLists({ report, link, isByTime }: Props & { isByTime: boolean }) {
  const [action, setAction] = useState<Action>();
  const amount = (entry: TopEntry) => (isByTime ? entry.target_us : entry.requests);

  return (
    <section aria-label="Top lists">
      <div class="spans" role="group" aria-label="Order">
        <button class="quiet" aria-pressed={!isByTime} onClick={() => (location.hash = link({ by: null }))}>By requests</button>
        <button class="quiet" aria-pressed={isByTime} onClick={() => (location.hash = link({ by: "time" }))}>By the targets' time</button>
      </div>
      <div class="top-lists">
        {LISTS.map(([name, title, filter]) => (
          <section key={name} class="card" aria-label={title}>
            <h2>{title}</h2>
            {report.top[name].length === 0 && <p class="nothing">{name === "countries" ? "None are known. They need [geo]." : "None."}</p>}
            <ol>
              {report.top[name].map((entry, _, all) => (
                <li key={entry.value} style={{ "--share": `${(100 * amount(entry)) / (amount(all[0]!) || 1)}%` }}>
                  <a href={link({ [filter]: entry.value })} title={entry.value}>{entry.value}</a>
                  {name === "networks" && (
                    <button class="quiet" aria-label={`Ban ${entry.value}`} onClick={() => setAction(ban(entry.value, BAN_HOURS))}>Ban …</button>
                  )}
                  <b>{isByTime ? latency(entry.target_us) : short(entry.requests)}</b>
                </li>
              ))}
            </ol>
          </section>
        ))}
      </div>
      {action && <Confirm action={action} onClose={() => setAction(undefined)} />}
    </section>
  );
}

export function Requests({ report: { requests, earlier_until }, link }: Props) {
  const [limit, setLimit] = useState(REQUESTS_PER_STEP);
  return (
    <section class="card past-requests" aria-label="Requests">
      <h2>Requests</h2>
      {requests.length === 0 && <p class="nothing">No stored request matches{earlier_until && ` since ${moment(earlier_until)}`}.</p>}
      <ol class="events">{requests.slice(0, limit).map((request) => <Request request={request} link={link} />)}</ol>
      {requests.length > limit && <footer><button onClick={() => setLimit(Infinity)}>Show {requests.length - limit} more</button></footer>}
      {requests.length <= limit && earlier_until && <a class="more" href={link({ until: earlier_until })}>Earlier requests</a>}
    </section>
  );
}

function Request({ request, link }: { request: StoredRequest; link: Props["link"] }) {
  const { time, status, reason, method, path, client, country, user_agent, target, cache_hit, latency_us } = request;
  const tone = statusTone(status || null);
  const facts = [country, latency(latency_us), cache_hit ? "from the cache" : target, user_agent].filter(Boolean);

  return (
    <li class={tone}>
      <time dateTime={time}>{moment(time)}</time>
      <div>
        <span><span class={`state ${tone}`}>{status || "none"}</span> {method} {path && <a href={link({ page: path })}>{path}</a>}</span>
        {reason !== "finished" && <Reason name={reason} />}
        <small>{client && <><a href={link({ client })}>{client}</a> · </>}{facts.join(" · ")}</small>
      </div>
    </li>
  );
}
