// "Why was it slow?": what the flight recorder has kept.
import { segment } from "../api";
import { count, latency, moment, pathText } from "../format";
import { usePolled } from "../polling";
import { Reason } from "../parts/reason";
import type { RecordedRequest, Slow } from "../types";

const PHASES = [
  ["authentication_us", "authentication"], ["scripts_us", "scripts"],
  ["queue_us", "queue"], ["retries_us", "retries"], ["connect_us", "connect"], ["first_byte_us", "first byte"], ["body_us", "body"],
  ["bandwidth_us", "bandwidth"],
] as const;

export function SlowPage() {
  return (
    <>
      <header class="title"><div><h1>Slow requests</h1><p>Their timings and failed attempts.</p></div></header>
      <SlowRequests />
    </>
  );
}

export function SlowRequests({ pool }: { pool?: string }) {
  const { data } = usePolled<Slow>(pool ? `slow?pool=${segment(pool)}` : "slow", 2000);
  const paths = data?.paths.map((one): Ranked => ({
    figure: latency(one.median_us), name: pathText(one.request), note: `About ${count(one.requests, "request")} to ${one.site}`,
  }));
  const clients = data?.clients.map((one): Ranked => ({
    figure: `${one.percent} %`, name: one.client, note: `About ${count(one.requests, "request")}`,
  }));

  return (
    <div class="pair">
      <Ranking title="Paths by median latency" rows={paths} />
      <Ranking title="The busiest clients" rows={clients} />
      <List title="The slowest recent requests" requests={data?.slowest} />
      <List title="The latest failed requests" requests={data?.failed} />
      <List title="The longest downloads" requests={data?.downloads} />
    </div>
  );
}

interface Ranked {
  figure: string;
  name: string;
  note: string;
}

function Ranking({ title, rows }: { title: string; rows?: Ranked[] }) {
  return (
    <section class="card" aria-label={title}>
      <h2>{title}</h2>
      {!rows?.length && <p class="nothing">{rows ? "No requests in the last minute." : "Loading …"}</p>}
      <ol class="rejections recorded">
        {rows?.map(({ figure, name, note }) => <li><b>{figure}</b><div><span>{name}</span><small>{note}</small></div></li>)}
      </ol>
    </section>
  );
}

function List({ title, requests }: { title: string; requests?: RecordedRequest[] }) {
  return (
    <section class="card" aria-label={title}>
      <h2>{title}</h2>
      {!requests?.length && <p class="nothing">{requests ? "None." : "Loading …"}</p>}
      <ol class="rejections recorded">{requests?.map((one) => <Request key={`${one.time} ${one.client} ${one.total_us}`} one={one} />)}</ol>
    </section>
  );
}

function Request({ one }: { one: RecordedRequest }) {
  const phases = PHASES.filter(([key]) => one.phases[key] > 0);
  return (
    <li>
      <b>{latency(one.total_us)}</b>
      <div>
        <span>{pathText(one.request ?? "A client")}{one.pool && ` → ${one.target ?? "no target"} in ${one.pool}`}{one.status && `: ${one.status}`}</span>
        <div class="phases" aria-hidden="true">
          {phases.map(([key]) => <i key={key} class={key} style={{ flexGrow: one.phases[key] }} />)}
        </div>
        <small>{phases.map(([key, name]) => <span key={key}><i class={key} />{name} {latency(one.phases[key])} </span>)}</small>
        {one.failed_tries.map(({ target, reason, after_us }) => (
          <small>Tried {target ?? "a target"}, until {latency(after_us)}: <Reason name={reason} /></small>
        ))}
        {!["finished", "route-response"].includes(one.reason) && one.reason !== one.failed_tries.at(-1)?.reason && <Reason name={one.reason} />}
        {one.detail && <small>{one.detail}</small>}
        <small>{moment(one.time)} from {one.client} on {one.listener}</small>
      </div>
    </li>
  );
}
