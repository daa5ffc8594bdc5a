// A plot over time. Its numbers are text as well: those of the second under the pointer, otherwise the newest.
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format";
import type { Seconds } from "../polling";
import type { Traffic } from "../types";

export interface Line {
  label: string;
  value: (traffic: Traffic) => number;
  /** A custom property of the style sheet. */
  color: string;
  isFilled?: boolean;
}

export interface Mark {
  /** Unix seconds. */
  time: number;
  color: string;
}

interface Props {
  title: string;
  history: Seconds | undefined;
  lines: Line[];
  format: (value: number) => string;
  /** Whether 1024 is a round number. */
  isBinary?: boolean;
  /** How many seconds to show. */
  span: number;
  marks?: Mark[];
}

const HEIGHT = 168;
const STEPS_S = [10, 15, 30, 60, 120, 300, 600];
/** Values are whole numbers, so a smaller step would repeat its label. */
const DECIMAL = Array.from({ length: 13 }, (_, power) => [1, 2, 5].map((digit) => digit * 10 ** power)).flat();
const BINARY = Array.from({ length: 44 }, (_, power) => 2 ** power);

export function Chart({ title, history, lines, format, isBinary, span, marks = [] }: Props) {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const shown = useRef(marks);
  shown.current = marks;
  const [pointed, setPointed] = useState<number | null>(null);
  const scheme = useScheme();

  useEffect(() => {
    const color = (name: string) => {
      container.current!.style.color = `var(${name})`;
      return getComputedStyle(container.current!).color;
    };
    const options = settings({ lines, format, isBinary }, color, shown, setPointed);
    const made = new uPlot({ ...options, width: container.current!.clientWidth }, [[]], container.current!);
    plot.current = made;
    const resized = new ResizeObserver(([entry]) => made.setSize({ width: entry!.contentRect.width, height: HEIGHT }));
    resized.observe(container.current!);
    return () => {
      resized.disconnect();
      made.destroy();
    };
  }, [scheme]);

  useEffect(() => {
    if (!history) return;
    const { times, seconds } = history;
    plot.current?.setData([times, ...lines.map((line) => seconds.map(line.value))], false);
    const newest = times[times.length - 1] ?? 0;
    plot.current?.setScale("x", { min: newest - span, max: newest });
  }, [history, span, scheme]);

  const at = history?.seconds[pointed ?? history.seconds.length - 1];
  return (
    <figure class="chart">
      <figcaption>
        <h3>{title}</h3>
        <dl>
          {lines.map((line) => (
            <div key={line.label}>
              <dt><i style={{ background: `var(${line.color})` }} />{line.label}</dt>
              <dd>{at ? format(line.value(at)) : "–"}</dd>
            </div>
          ))}
        </dl>
      </figcaption>
      <div ref={container} aria-hidden="true" />
    </figure>
  );
}

function settings(
  { lines, format, isBinary }: Pick<Props, "lines" | "format" | "isBinary">,
  color: (name: string) => string,
  marks: { current: Mark[] },
  point: (index: number | null) => void,
): Omit<uPlot.Options, "width"> {
  const axis = { stroke: color("--muted"), font: "11px system-ui, sans-serif", ticks: { show: false } };
  const grid = { stroke: color("--line"), width: 1 };
  return {
    height: HEIGHT,
    legend: { show: false },
    padding: [8, 4, 0, 0],
    cursor: { sync: { key: "all" }, points: { size: 6 }, drag: { x: false, y: false }, y: false },
    scales: { y: { range: (_, __, max) => [0, max > 0 ? max * 1.12 : 1] } },
    axes: [
      { ...axis, grid: { show: false }, size: 24, space: 64, incrs: STEPS_S, values: times },
      { ...axis, grid, size: 56, space: 34, incrs: isBinary ? BINARY : DECIMAL, values: (_, splits) => splits.map((value) => format(value)) },
    ],
    series: [
      {},
      ...lines.map((line) => ({
        stroke: color(line.color),
        width: 1.75,
        points: { show: false },
        ...(line.isFilled && { fill: color(line.color).replace("rgb(", "rgba(").replace(")", ", 0.14)") }),
      })),
    ],
    hooks: {
      setCursor: [(plot) => point(plot.cursor.idx ?? null)],
      drawClear: [(plot) => marks.current.forEach((mark) => drawMark(plot, mark, color(mark.color)))],
    },
  };
}

/** When something changed: often the reason for what a line does next. */
function drawMark({ ctx, bbox, scales, valToPos }: uPlot, mark: Mark, color: string) {
  const { min, max } = scales.x!;
  if (min == null || max == null || mark.time < min || mark.time > max) return;
  const x = Math.round(valToPos(mark.time, "x", true));
  ctx.save();
  ctx.fillStyle = color;
  ctx.globalAlpha = 0.55;
  ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height);
  ctx.globalAlpha = 1;
  ctx.beginPath();
  ctx.arc(x, bbox.top + 3 * devicePixelRatio, 3 * devicePixelRatio, 0, 7);
  ctx.fill();
  ctx.restore();
}

/** Labels, except for one that the right edge would cut. */
function times({ scales }: uPlot, splits: number[]): string[] {
  const { min, max } = scales.x!;
  const last = max! - (max! - min!) * 0.08;
  return splits.map((seconds) => (seconds > last ? "" : clock(seconds * 1000)));
}

/** Changes when the page becomes light or dark, since a canvas keeps its colours. */
function useScheme(): string {
  const dark = matchMedia("(prefers-color-scheme: dark)");
  const read = () => `${dark.matches} ${document.documentElement.dataset.theme}`;
  const [scheme, setScheme] = useState(read);
  useEffect(() => {
    const update = () => setScheme(read());
    dark.addEventListener("change", update);
    const chosen = new MutationObserver(update);
    chosen.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    return () => {
      dark.removeEventListener("change", update);
      chosen.disconnect();
    };
  }, []);
  return scheme;
}
