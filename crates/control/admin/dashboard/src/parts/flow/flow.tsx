// The traffic diagram: line width shows the request rate, and colour shows the state.
import { useEffect, useRef, useState } from "preact/hooks";
import { percent } from "../../format";
import { useRoutes } from "../../routes";
import type { Overview } from "../../types";
import { graph, type Node } from "./graph";

const ROW = 58;
const BOX = 44;
const MIN_BOX = 128;
const MAX_STROKE = 13;
const MIN_STROKE = 1.5;
/** The width that the branches of a split share at least, so that it is visible with little traffic. */
const MIN_SPLIT_STROKE = 10;

/** The square root keeps small rates visible beside large ones. A split divides its route's width in proportion. */
function stroke(rate: number | null, share: number | undefined, maxRate: number): number {
  const width = (of: number) => MIN_STROKE + MAX_STROKE * Math.sqrt(of / maxRate);
  if (!share) return width(rate ?? 0);
  return Math.max(0.75, share * Math.max(MIN_SPLIT_STROKE, width((rate ?? 0) / share)));
}

export function Flow({ overview }: { overview: Overview }) {
  const container = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useEffect(() => {
    const seen = new ResizeObserver(([entry]) => setWidth(entry!.contentRect.width));
    seen.observe(container.current!);
    return () => seen.disconnect();
  }, []);
  const [showsAll, setShowsAll] = useState(false);
  const { routes } = useRoutes(overview);
  const { columns, rows, nodes, links, omitted } = graph({ ...overview, routes }, showsAll);
  // A phone has room for what matters most.
  const first = width < 560 ? columns.length - 2 : 0;
  const number = columns.length - first;
  const gap = Math.max(28, width * 0.06);
  const box = Math.max(MIN_BOX, (width - gap * (number - 1)) / number);
  const whole = box * number + gap * (number - 1);
  const x = (node: Node) => (node.column - first) * (box + gap);
  const y = (node: Node) => node.row * ROW + ROW / 2;
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const maxRate = Math.max(1, ...links.map((link) => link.rate ?? 0));
  const shown = links.map((link) => ({ ...link, a: byId.get(link.from)!, b: byId.get(link.to)! })).filter(({ a }) => a.column >= first);
  return (
    <section class="card flow" aria-labelledby="flow">
      <header>
        <h2 id="flow">Where requests go</h2>
        {omitted.length > 0 && <button onClick={() => setShowsAll(true)}>{omitted.join(" and ")} hidden: show all</button>}
        {showsAll && <button onClick={() => setShowsAll(false)}>Show fewer</button>}
      </header>
      <div ref={container} class="scroll" tabIndex={whole > width + 1 ? 0 : undefined}>
      <div class="columns" aria-hidden="true" style={{ gap: `${gap}px`, width: `${whole}px` }}>
        {columns.slice(first).map((column) => <span key={column}>{column}</span>)}
      </div>
      <div class="stage" style={{ height: `${rows * ROW}px`, width: `${whole}px` }}>
        {width > 0 && (
          <>
            <svg width={whole} height={rows * ROW} aria-hidden="true">
              {shown.map(({ from, to, rate, share, tone, a, b }) => {
                const [x1, x2, middle] = [x(a) + box, x(b), x(b) - (x(b) - x(a) - box) / 2];
                return (
                  <path
                    key={`${from} ${to}`}
                    class={`${tone}${rate === 0 ? " quiet" : ""}`}
                    stroke-width={stroke(rate, share, maxRate)}
                    d={`M${x1} ${y(a)}C${middle} ${y(a)} ${middle} ${y(b)} ${x2} ${y(b)}`}
                  >
                    {share !== undefined && <title>{percent(share, 1)}</title>}
                  </path>
                );
              })}
            </svg>
            {nodes.filter((node) => node.column >= first).map((node) => {
              const style = { left: `${x(node)}px`, top: `${y(node) - BOX / 2}px`, width: `${box}px`, height: `${BOX}px` };
              const content = <><b title={node.title}>{node.title}</b><small title={node.detail}>{node.detail}</small></>;
              return node.href
                ? <a key={node.id} class={`node ${node.tone}`} style={style} href={node.href}>{content}</a>
                : <div key={node.id} class={`node ${node.tone}`} style={style}>{content}</div>;
            })}
          </>
        )}
      </div>
      </div>
    </section>
  );
}
