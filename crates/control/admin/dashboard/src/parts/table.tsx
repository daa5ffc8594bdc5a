// Sortable tables that stay fast with ten thousand rows, because only some rows exist in the page.
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { useParameter } from "../address";

export interface Column<T> {
  name: string;
  /** What is shown. */
  cell: (row: T) => ComponentChildren;
  /** What it is sorted by; none if that makes no sense. */
  key?: (row: T) => string | number;
  isNumber?: boolean;
  /** Left out on a phone. */
  isExtra?: boolean;
  /** Its cell in a last row, which is not sorted. */
  sum?: ComponentChildren;
}

interface Props<T> {
  label: string;
  rows: T[];
  columns: Column<T>[];
  id: (row: T) => string | number;
  /** Shown if there are no rows. */
  nothing: string;
  /** The parameter of the address that has the order, if a page has a second table. */
  parameter?: string;
  /** If the API sorts the rows, and `rows` is only the part of them that begins at `offset`. */
  part?: { offset: number; total: number; onView: (first: number) => void };
}

export interface Order {
  name: string;
  isDown: boolean;
}

/** The order in the address: the name of a column, after a minus sign if it descends. */
export function useOrder(parameter = "sort"): [Order | undefined, (order: Order) => void] {
  const [text, setText] = useParameter(parameter);
  const order = useMemo(() => (text ? { name: text.replace(/^-/, ""), isDown: text.startsWith("-") } : undefined), [text]);
  return [order, ({ name, isDown }) => setText(isDown ? `-${name}` : name)];
}

const ROW = 52;
const HEADING = 36;
const MAX_HEIGHT = 640;
/** Rows above and below, so that fast scrolling shows no gaps. */
const SPARE = 6;

/** Scrolls in a box of its own, and renders the rows in view. All rows have the same height. */
export function Table<T>({ label, rows, columns, id, nothing, parameter, part }: Props<T>) {
  const [order, setOrder] = useOrder(parameter);
  const [top, setTop] = useState(0);
  const container = useRef<HTMLDivElement>(null);
  const sorted = useMemo(() => (part ? rows : sortRows(rows, columns, order)), [rows, order]);
  const { offset, total } = part ?? { offset: 0, total: rows.length };
  const first = Math.max(0, Math.min(Math.floor(top / ROW) - SPARE, total - 1));
  useEffect(() => part?.onView(first), [first]);
  // A list that has become shorter has scrolled, or was made anew.
  useEffect(() => setTop(container.current?.scrollTop ?? 0), [total]);
  if (total === 0) return <p class="nothing">{nothing}</p>;
  const known = (index: number) => Math.min(total, Math.max(offset, Math.min(index, offset + rows.length)));
  const [begin, end] = [known(first), known(Math.ceil((top + MAX_HEIGHT) / ROW) + SPARE)];
  const hasSum = columns.some(({ sum }) => sum !== undefined);
  const allRows = total + Number(hasSum);
  const height = Math.min(MAX_HEIGHT, allRows * ROW + HEADING);
  return (
    <div class="table" ref={container} tabIndex={0} role="region" aria-label={label} style={{ maxHeight: `${height + 2}px` }}
      onScroll={() => setTop(container.current!.scrollTop)}>
      <table aria-rowcount={allRows + 1}>
        <Headings columns={columns} order={order} setOrder={setOrder} />
        <tbody>
          {begin > 0 && <tr aria-hidden="true" style={{ height: `${begin * ROW}px` }} />}
          {sorted.slice(begin - offset, end - offset).map((row, index) => (
            <tr key={id(row)} aria-rowindex={begin + index + 2} style={{ height: `${ROW}px` }}>
              {columns.map((column) => <td key={column.name} class={kind(column)}>{column.cell(row)}</td>)}
            </tr>
          ))}
          {end < total && <tr aria-hidden="true" style={{ height: `${(total - end) * ROW}px` }} />}
        </tbody>
        {hasSum && (
          <tfoot>
            <tr aria-rowindex={allRows + 1} style={{ height: `${ROW}px` }}>
              {columns.map((column) => <td key={column.name} class={kind(column)}>{column.sum}</td>)}
            </tr>
          </tfoot>
        )}
      </table>
    </div>
  );
}

const ROWS_PER_STEP = 250;

/** Scrolls with the page, so cells can wrap. A button adds rows to a long list. */
export function WrappingTable<T>({ label, rows, columns, id, nothing }: Omit<Props<T>, "part" | "parameter">) {
  const [order, setOrder] = useOrder();
  const [limit, setLimit] = useState(ROWS_PER_STEP);
  const sorted = useMemo(() => sortRows(rows, columns, order), [rows, order]);
  if (rows.length === 0) return <p class="nothing">{nothing}</p>;

  const remaining = rows.length - limit;
  return (
    <>
      <table class="wrapping" aria-label={label} aria-rowcount={rows.length + 1}>
        <Headings columns={columns} order={order} setOrder={setOrder} />
        <tbody>
          {sorted.slice(0, limit).map((row, index) => (
            <tr key={id(row)} aria-rowindex={index + 2}>
              {columns.map((column) => <td key={column.name} class={kind(column)} data-heading={column.name}>{column.cell(row)}</td>)}
            </tr>
          ))}
        </tbody>
      </table>
      {remaining > 0 && (
        <footer>
          <button onClick={() => setLimit(limit + ROWS_PER_STEP)}>
            {remaining > ROWS_PER_STEP ? `Show ${ROWS_PER_STEP} more of the remaining ${remaining}` : `Show the remaining ${remaining}`}
          </button>
        </footer>
      )}
    </>
  );
}

function Headings<T>({ columns, order, setOrder }: { columns: Column<T>[]; order: Order | undefined; setOrder: (order: Order) => void }) {
  const sort = ({ name, isNumber }: Column<T>) => setOrder({ name, isDown: order?.name === name ? !order.isDown : Boolean(isNumber) });
  return (
    <thead>
      <tr aria-rowindex={1}>
        {columns.map((column) => (
          <th key={column.name} scope="col" class={kind(column)}
            aria-sort={order?.name === column.name ? (order.isDown ? "descending" : "ascending") : undefined}>
            {column.key ? <button onClick={() => sort(column)}>{column.name}</button> : column.name}
          </th>
        ))}
      </tr>
    </thead>
  );
}

function kind<T>(column: Column<T>): string {
  return `${column.isNumber ? "number" : ""} ${column.isExtra ? "extra" : ""}`;
}

function sortRows<T>(rows: T[], columns: Column<T>[], order: Order | undefined): T[] {
  const key = columns.find((column) => column.name === order?.name)?.key;
  if (!key) return rows;

  const sign = order!.isDown ? -1 : 1;
  return [...rows].sort((a, b) => {
    const [left, right] = [key(a), key(b)];
    return sign * (typeof left === "string" ? left.localeCompare(String(right), undefined, { numeric: true }) : left - Number(right));
  });
}
