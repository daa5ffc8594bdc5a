// Requests as they end, like `evenkeel tail`.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Changes, fillForm, only, setParameters, useParameter, useView } from "../address";
import { clock, count, latency } from "../format";
import { Problem } from "../parts/confirm";
import { type Column, Table } from "../parts/table";
import type { Tone } from "../status";
import { MAX_ROWS, type Row, useTail } from "../tail";
import { RequestDialog, requestTitle } from "./request";

const FIELDS = ["host", "path", "status", "client", "min_duration_ms"];

/** The rows show a client with its port, which the filter does not take. */
export const withoutPort = (client: string): string => client.replace(/^([\d.]+):\d+$|^\[(.+)\](?::\d+)?$/, "$1$2");

export function TailPage() {
  const query = only(useView().query, FIELDS);
  const [paused, setPaused] = useParameter("paused");
  const isPaused = paused !== "";
  const { rows, missed, isOpen, hasGap, error } = useTail(query, isPaused);
  const [opened, setOpened] = useState<Row>();
  const submit = (event: Event) => {
    event.preventDefault();
    const changes: Changes = { paused: null };
    new FormData(event.currentTarget as HTMLFormElement).forEach((value, name) => {
      const text = String(value).trim();
      changes[name] = (name === "client" ? withoutPort(text) : text) || null;
    });
    setParameters(changes);
  };
  const form = useRef<HTMLFormElement>(null);
  // A later effect would erase what has been typed since the form appeared.
  useLayoutEffect(() => fillForm(form.current!, query, FIELDS), [query]);
  return (
    <>
      <header class="title">
        <div><h1>Live requests</h1><p>The last {MAX_ROWS} HTTP requests, the newest first, without queries and headers.</p></div>
        <button onClick={() => setPaused(isPaused ? "" : "1")}>{isPaused ? "Resume" : "Pause"}</button>
      </header>
      <form ref={form} class="card tail-filters" onSubmit={submit}>
        <label>Host <input name="host" placeholder="*.example.com" /></label>
        <label>Path <input name="path" placeholder="/api/**" /></label>
        <label>Status <input name="status" placeholder="404,5xx" /></label>
        <label>Client <input name="client" placeholder="10.0.0.0/8" /></label>
        <label>At least (ms) <input name="min_duration_ms" type="number" min="0" /></label>
        <button class="main">Filter</button>
      </form>
      {error && <Problem error={error} />}
      <section class="card tail">
        <p role="status">
          {isPaused ? "Paused." : isOpen ? "Watching." : "Not connected."}
          {hasGap && " Requests during an interruption are not shown."}
        </p>
        {new URLSearchParams(query).has("host") && (
          <p><small>A connection that is rejected at once, as that of a <a href="#/bans">banned client</a>, names no host. Filter by its client instead.</small></p>
        )}
        {missed > 0 && <p class="bad">Missed {count(missed, "request")}; narrow the filter.</p>}
        <Table label="Latest requests" rows={rows} columns={columns(setOpened)} id={({ id }) => id} nothing="No matching request has ended yet." />
      </section>
      {opened && <RequestDialog request={opened} onClose={() => setOpened(undefined)} />}
    </>
  );
}

export function statusTone(status: number | null): Tone {
  return status === null ? "idle" : status >= 500 ? "bad" : status >= 400 ? "warn" : "good";
}

function twoLines(first: string, rest: (string | false | null)[], shown: ComponentChildren = <span>{first}</span>) {
  const second = rest.filter(Boolean).join(" · ");
  return <div class="who" title={`${first}\n${second}`}>{shown}<small>{second}</small></div>;
}

function phase(name: string, time: (row: Row) => number | null): Column<Row> {
  return { name, cell: (row) => latency(time(row) ?? 0), isNumber: true, isExtra: true };
}

const columns = (open: (row: Row) => void): Column<Row>[] => [
  { name: "Time", cell: ({ time }) => clock(time), isExtra: true },
  {
    name: "Status",
    cell: ({ status, reason }) => (
      <div class="who">
        <span class={`state ${statusTone(status)}`}>{status ?? "none"}</span>
        {reason !== "finished" && <small>{reason}</small>}
      </div>
    ),
  },
  {
    name: "Request",
    cell: (row) => {
      const title = requestTitle(row);
      return twoLines(title, [row.host, `from ${row.client.replace(/:0$/, "")}`], <button class="opens" aria-haspopup="dialog" onClick={() => open(row)}>{title}</button>);
    },
  },
  {
    name: "Target",
    cell: ({ target, route, pool, attempts, cache, cache_detail }) =>
      twoLines(target ?? "–", [route && `route ${route}`, pool && `pool ${pool}`, attempts > 1 && `${attempts} attempts`, cache && `cache ${cache}`, cache_detail]),
    isExtra: true,
  },
  phase("Queue", ({ queue_us }) => queue_us),
  phase("Connect", ({ connect_us }) => connect_us),
  phase("First byte", ({ first_byte_us }) => first_byte_us),
  { ...phase("Total", ({ total_us }) => total_us), isExtra: false },
];
