// The newest requests of a report.
import { useState } from "preact/hooks";
import type { Changes } from "../../address";
import { latency, moment, pathText } from "../../format";
import { Reason } from "../../parts/reason";
import { statusTone } from "../tail";
import { seconds } from "./period";
import type { SiteHistory, StoredRequest } from "./types";

const FIRST_REQUESTS = 10;

interface Props {
  report: SiteHistory;
  link: (changes: Changes) => string;
}

export function Requests({ report: { from, until, requests, earlier_until }, link }: Props) {
  const [limit, setLimit] = useState(FIRST_REQUESTS);
  const length = String(Math.max(Math.floor((seconds(until) - seconds(from)) / 60), 1) * 60);
  return (
    <section class="card past-requests" aria-label="Requests">
      <h2>Latest requests</h2>
      {requests.length === 0 && <p class="nothing">No stored request matches{earlier_until && ` since ${moment(earlier_until)}`}.</p>}
      <ol class="events">{requests.slice(0, limit).map((request) => <Request request={request} link={link} />)}</ol>
      {requests.length > limit && <footer><button onClick={() => setLimit(Infinity)}>Show {requests.length - limit} more</button></footer>}
      {requests.length <= limit && earlier_until && <a class="more" href={link({ from: null, last_s: length, until: earlier_until })}>Earlier requests</a>}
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
        <span><span class={`state ${tone}`}>{status || "none"}</span> {method || "No request was read"} {path && <a href={link({ page: path })}>{pathText(path)}</a>}</span>
        {reason !== "finished" && <Reason name={reason} />}
        <small>{client && <><a href={link({ client })}>{client}</a> · </>}{facts.join(" · ")}</small>
      </div>
    </li>
  );
}
