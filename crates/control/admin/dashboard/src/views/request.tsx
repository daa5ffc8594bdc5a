// All that is known about one request of the live list.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { segment } from "../api";
import { bytes, count, latency, moment, pathText } from "../format";
import { Reason } from "../parts/reason";
import type { EndedRequest } from "../types";

export const requestTitle = ({ method, path }: EndedRequest): string => `${method ?? "–"} ${pathText(path ?? "")}`;

/** The API gives the times of the connection and of the first byte since the request began. */
function times({ queue_us, connect_us, first_byte_us, total_us }: EndedRequest): string[] {
  return [
    `${latency(total_us)} in all`,
    ...(queue_us > 0 ? [`${latency(queue_us)} in the queue`] : []),
    ...(connect_us > 0 ? [`connected after ${latency(connect_us)}`] : []),
    ...(first_byte_us === null ? [] : [`first byte after ${latency(first_byte_us)}`]),
  ];
}

export function RequestDialog({ request, onClose }: { request: EndedRequest; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);

  const { time, client, host, listener, version, route, pool, target, attempts, cache, cache_detail, status, reason } = request;
  const rows: [string, ComponentChildren[]][] = [
    ["Ended", [moment(time)]],
    ["Client", [client.replace(/:0$/, ""), `${version} on listener ${listener}`]],
    ["Route", [host, route !== host && route]],
    ["Target", [target, attempts > 1 && count(attempts, "attempt"), pool && <a href={`#/pools/${segment(pool)}`}>Pool {pool}, with its slow and failed requests</a>]],
    ["Cache", [cache, cache_detail]],
    ["Result", [status, <Reason name={reason} />]],
    ["Time", times(request)],
    ["Size", [`${bytes(request.bytes_in)} received, ${bytes(request.bytes_out)} sent`]],
  ];
  return (
    <dialog ref={dialog} class="extended" aria-labelledby="request" onClose={onClose}>
      <form method="dialog" class="stack">
        <h2 id="request">{requestTitle(request)}</h2>
        <dl class="steps">
          {rows.filter(([, lines]) => lines.some(Boolean)).map(([name, lines]) => (
            <div key={name}><dt>{name}</dt>{lines.filter(Boolean).map((line) => <dd>{line}</dd>)}</div>
          ))}
        </dl>
        <footer><button autofocus>Close</button></footer>
      </form>
    </dialog>
  );
}
