// A text field with line numbers, undo, and marks on the lines that have problems.
/*! CodeMirror: MIT License, Copyright (C) 2018-2021 by Marijn Haverbeke <marijn@haverbeke.berlin> and others */
import { history, historyKeymap, standardKeymap } from "@codemirror/commands";
import { Annotation, EditorState, StateEffect, StateField } from "@codemirror/state";
import { Decoration, type DecorationSet, EditorView, keymap, lineNumbers } from "@codemirror/view";
import { useLayoutEffect, useRef } from "preact/hooks";

interface Props {
  label: string;
  /** Its lines end with line feeds. */
  text: string;
  isReadOnly?: boolean;
  /** The numbers of the lines with problems. With a new list, the cursor moves to the first. */
  marked: number[];
  onInput: (text: string) => void;
}

const MARK = Decoration.line({ class: "marked" });
const setMarks = StateEffect.define<DecorationSet>();
/** The change comes from the property `text`, so it is no input. */
const isFromOutside = Annotation.define<boolean>();

/** Marks move with their lines while the user types. */
const marks = StateField.define<DecorationSet>({
  create: () => Decoration.none,
  update: (old, { changes, effects }) => effects.find((effect) => effect.is(setMarks))?.value ?? old.map(changes),
  provide: (field) => EditorView.decorations.from(field),
});

const THEME = EditorView.theme({
  "&": { maxHeight: "70vh", border: "1px solid var(--line)", borderRadius: "8px", background: "var(--sunk)", overflow: "hidden" },
  "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "2px" },
  ".cm-scroller": { font: "var(--code-font)" },
  ".cm-content": { minHeight: "120px", caretColor: "var(--ink)" },
  ".cm-gutters": { background: "var(--card)", color: "var(--muted)", borderColor: "var(--line)" },
  ".marked": { background: "color-mix(in srgb, var(--bad) 16%, transparent)", boxShadow: "inset 3px 0 var(--bad)" },
});

export function CodeEditor({ label, text, isReadOnly = false, marked, onInput }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const report = useRef(onInput);
  report.current = onInput;

  useLayoutEffect(() => {
    // In a shadow root, CodeMirror adopts a style sheet. Elsewhere it adds a <style>, which the page's policy forbids.
    const root = host.current!.shadowRoot ?? host.current!.attachShadow({ mode: "open" });
    const extensions = [
      THEME,
      marks,
      lineNumbers(),
      history(),
      keymap.of([...standardKeymap, ...historyKeymap]),
      EditorView.lineWrapping,
      EditorState.readOnly.of(isReadOnly),
      EditorView.contentAttributes.of({ "aria-label": label, "tabindex": "0" }),
      EditorView.updateListener.of(({ transactions, state }) => {
        if (transactions.some((one) => one.docChanged && !one.annotation(isFromOutside))) report.current(state.doc.toString());
      }),
    ];
    view.current = new EditorView({ doc: text, extensions, parent: root, root });
    return () => view.current!.destroy();
  }, [label, isReadOnly]);

  useLayoutEffect(() => {
    const { doc } = view.current!.state;
    if (doc.toString() !== text) view.current!.dispatch({ changes: { from: 0, to: doc.length, insert: text }, annotations: isFromOutside.of(true) });
  }, [text]);

  useLayoutEffect(() => {
    const { doc } = view.current!.state;
    const starts = marked.filter((line) => line >= 1 && line <= doc.lines).map((line) => doc.line(line).from);
    view.current!.dispatch({ effects: setMarks.of(Decoration.set(starts.map((start) => MARK.range(start)), true)) });
    if (starts[0] === undefined) return;

    view.current!.focus();
    view.current!.dispatch({ selection: { anchor: starts[0] }, effects: EditorView.scrollIntoView(starts[0], { y: "center" }) });
  }, [marked]);

  return <div ref={host} class="editor" />;
}
