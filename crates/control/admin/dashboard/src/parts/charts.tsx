// Traffic, response, latency and byte charts for the process, a pool or a listener. Listeners have no latency.
import { useMemo } from "preact/hooks";
import { useParameter } from "../address";
import { bytes, latency, short } from "../format";
import { useHistory } from "../polling";
import type { Change } from "../types";
import { eventTone } from "../status";
import { Chart, type Line } from "./chart";

const TRAFFIC: Line[] = [
  { label: "requests/s", value: (t) => t.requests, color: "--accent", isFilled: true },
  { label: "failed/s", value: (t) => t.errors, color: "--bad", isFilled: true },
];
const RESPONSES: Line[] = [
  { label: "2xx", value: (t) => t.responses["2xx"], color: "--good", isFilled: true },
  { label: "3xx", value: (t) => t.responses["3xx"], color: "--p90" },
  { label: "4xx", value: (t) => t.responses["4xx"], color: "--warn" },
  { label: "5xx", value: (t) => t.responses["5xx"], color: "--bad" },
];
const LATENCY: Line[] = [
  { label: "median", value: (t) => t.p50_us, color: "--p50" },
  { label: "p90", value: (t) => t.p90_us, color: "--p90" },
  { label: "p99", value: (t) => t.p99_us, color: "--p99" },
];
const BYTES: Line[] = [
  { label: "out/s", value: (t) => t.bytes_out, color: "--accent", isFilled: true },
  { label: "in/s", value: (t) => t.bytes_in, color: "--p90" },
];
const POOL_BYTES: Line[] = [
  { label: "from targets/s", value: (t) => t.bytes_out, color: "--accent", isFilled: true },
  { label: "to targets/s", value: (t) => t.bytes_in, color: "--p90" },
];
const SPANS: [string, number][] = [["1 min", 60], ["5 min", 300], ["15 min", 900]];

interface Props {
  of: string;
  events: Change[];
  /** For how long the process has been running: a new one has little to show. */
  uptime: number;
}

export function Charts({ of, events, uptime }: Props) {
  const history = useHistory(of);
  const [chosen, choose] = useParameter("span");
  const usual = useMemo(() => (uptime < 150 ? 60 : 300), []);
  const span = SPANS.find(([, seconds]) => String(seconds) === chosen)?.[1] ?? usual;
  const marks = useMemo(
    () => events.map((event) => ({ time: Date.parse(event.time) / 1000, color: `--${eventTone(event)}` })),
    [events],
  );
  // TCP and UDP have no responses to classify.
  const isHttp = history?.seconds.some(({ responses }) => Object.values(responses).some((rate) => rate > 0));
  const shared = { history, span, marks };
  if (history?.seconds.length === 0 && uptime > 1) return <p class="remark">There are no charts yet. Only the first 128 listeners and pools get them.</p>;
  return (
    <section aria-label="The last minutes">
      <div class="spans" role="group" aria-label="Period">
        {SPANS.map(([label, seconds]) => (
          <button key={label} class="quiet" aria-pressed={span === seconds} onClick={() => choose(String(seconds))}>{label}</button>
        ))}
      </div>
      <div class="charts">
        <Chart title="Traffic" lines={TRAFFIC} format={short} {...shared} />
        {isHttp && <Chart title="Responses/s" lines={RESPONSES} format={short} {...shared} />}
        {!of.startsWith("listener=") && <Chart title="Latency" lines={LATENCY} format={latency} {...shared} />}
        <Chart title="Bytes" lines={of.startsWith("pool=") ? POOL_BYTES : BYTES} format={bytes} isBinary {...shared} />
      </div>
    </section>
  );
}
