// Edits a configuration as text. The draft stays until it is saved or discarded, and a conflict is shown.
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import type { Action } from "../actions";
import { type ApiError, send } from "../api";
import { useDraft } from "../storage";
import type { Plan } from "../types";
import { CodeEditor } from "./code-editor";
import { Changes, Confirm, Problem, readPlan } from "./confirm";

interface Draft {
  text: string;
  /** The stored text from which the edits began. */
  base: string;
}

export interface DialogProps {
  /** The text that is to be stored. */
  text: string;
  onClose: (isDone: boolean) => void;
}

interface Props {
  /** The name of the draft. Give the component the same key. */
  name: string;
  /** What the text is, such as the name of its file. */
  title: string;
  /** Null if it has been removed, so that only the draft is left. */
  stored: string | null;
  /** The text that the user's last save has replaced. */
  earlier?: string;
  isReadOnly?: boolean;
  /** The action that stores a text, unless `stored` is out of date. */
  actionFor: (text: string) => Action;
  /** Whether a problem in the file of this name is about this text. */
  isOwnFile?: (file: string) => boolean;
  /** Reads `stored` again. */
  reload: () => Promise<void> | void;
  /** Replaces the usual dialog. The draft then ends only when `stored` has its text. */
  dialog?: (props: DialogProps) => ComponentChildren;
}

/** The result of a dry run. */
interface Check {
  text: string;
  plan?: Plan;
  error?: ApiError;
}

const POSITION = /^(.+?):(\d+):\d+: /;

export function DraftEditor({ name, title, stored, earlier, isReadOnly, actionFor, isOwnFile = () => true, reload, dialog }: Props) {
  const [draft, setDraft] = useDraft<Draft>(name);
  const [discarded, setDiscarded] = useState<Draft>();
  const [check, setCheck] = useState<Check>();
  const [saving, setSaving] = useState<Action>();
  const [savedText, setSavedText] = useState("");
  // A draft may be stored after its dialog was closed.
  useEffect(() => {
    if (draft && draft.text === stored) setDraft(undefined);
  }, [stored]);

  const text = draft?.text ?? stored ?? "";
  const isOutdated = draft !== undefined && stored !== null && draft.base !== stored;
  const plan = !isOutdated && draft && check?.text === text ? check.plan : undefined;
  // Problems stay while the user corrects them.
  const error = draft && !isOutdated ? check?.error : undefined;
  const marked = useMemo(() => {
    const positions = error?.problems.map((problem) => POSITION.exec(problem)) ?? [];
    return positions.flatMap((position) => (position && isOwnFile(position[1]!) ? [Number(position[2])] : []));
  }, [error]);

  const edit = (typed: string) => {
    const base = draft?.base ?? stored ?? "";
    const edited = base.includes("\r\n") ? typed.replaceAll("\n", "\r\n") : typed;
    if (edited === stored) setDraft(undefined);
    else setDraft(!draft && edited === discarded?.text ? discarded : { text: edited, base });
  };
  const discard = () => {
    setDiscarded(draft);
    setCheck(undefined);
    setDraft(undefined);
  };
  const compare = async () => {
    setCheck(undefined);
    try {
      setCheck({ text, plan: await readPlan(await send(actionFor(text).dryRun!)) });
    } catch (error) {
      setCheck({ text, error: error as ApiError });
      reload();
    }
  };
  const save = () => {
    setSavedText(text);
    setSaving(actionFor(text));
  };
  const close = async (isDone: boolean) => {
    await reload();
    setSaving(undefined);
    if (isDone && !dialog) setDraft(undefined);
  };

  const action = actionFor(text);
  const canCheck = draft !== undefined && !isOutdated && stored !== null;
  return (
    <>
      <CodeEditor label={title} text={text.replaceAll("\r\n", "\n")} isReadOnly={isReadOnly} marked={marked} onInput={edit} />
      {stored === null && draft && <p class="problem" role="alert">{title} is no longer part of the configuration. Your text stays here until you discard it.</p>}
      {isOutdated && !saving && (
        <div class="problem" role="alert">
          <p>{title} has changed since you began to edit it. Your text would undo that change.</p>
          <details><summary>Its present text</summary><pre tabIndex={0}>{stored}</pre></details>
        </div>
      )}
      {error && <Problem error={error} />}
      {plan && <Changes plan={plan} action={action} />}
      {!isReadOnly && (
        <footer>
          {(draft ?? discarded) && <button onClick={draft ? discard : () => setDraft(discarded)}>{draft ? "Discard" : "Restore the discarded text"}</button>}
          {!draft && earlier !== undefined && earlier !== stored && (
            <button onClick={() => setDraft({ text: earlier, base: stored ?? "" })}>Restore the text before your last save</button>
          )}
          {isOutdated && <button onClick={() => { setCheck(undefined); setDraft({ text, base: stored }); }}>Keep my text</button>}
          <button disabled={!canCheck} onClick={compare}>What would change?</button>
          <button class="main" disabled={!plan} onClick={save}>{action.label} …</button>
        </footer>
      )}
      {saving && (dialog ? dialog({ text: savedText, onClose: close }) : <Confirm action={saving} onClose={close} />)}
    </>
  );
}
