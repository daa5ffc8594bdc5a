// A search field that narrows a list.
import type { JSX } from "preact";
import { useParameter } from "../address";

interface FieldProps {
  /** What is filtered, in the plural. */
  of: string;
  /** What can be typed. */
  hint: string;
  value: string;
  onInput: (value: string) => void;
}

export function FilterField({ of, hint, value, onInput }: FieldProps): JSX.Element {
  return <input type="search" aria-label={`Filter ${of}`} placeholder={hint} value={value} onInput={(event) => onInput(event.currentTarget.value)} />;
}

export interface Filter<T> {
  /** The rows whose text contains every typed word, in any case. */
  shown: T[];
  field: JSX.Element;
  /** What to show instead of an empty list, if the filter has emptied it. */
  noMatch: string | undefined;
}

/** `respell` gives a second spelling of a typed word, which matches too. */
export function useFilter<T>(of: string, hint: string, rows: T[], text: (row: T) => unknown[], respell = (word: string) => word): Filter<T> {
  const [typed, setTyped] = useParameter("filter");
  const words = typed.toLowerCase().split(/\s+/).filter(Boolean).map((word) => [word, respell(word)]);
  const matches = (row: T) => {
    const all = text(row).join(" ").toLowerCase();
    return words.every((spellings) => spellings.some((word) => all.includes(word)));
  };
  return {
    shown: words.length ? rows.filter(matches) : rows,
    field: <FilterField of={of} hint={hint} value={typed} onInput={setTyped} />,
    noMatch: rows.length ? "Nothing matches the filter." : undefined,
  };
}
