// The editor of the configuration files, as the user wrote them.
import { useEffect, useState } from "preact/hooks";
import { type ApiError, read, send } from "../api";
import { saveFile } from "../actions";
import { Changes, Confirm, Problem, readPlan } from "../parts/confirm";
import type { ConfigFile, Plan } from "../types";

/** An edited text, and the ETag of the file from which the edits began. */
interface Draft {
  text: string;
  etag: string | null;
}

/** `version` changes whenever a configuration is applied or rejected. */
export function FileEditor({ version }: { version: number | undefined }) {
  const [files, setFiles] = useState<ConfigFile[]>();
  const [readError, setReadError] = useState<ApiError>();
  const [chosen, setChosen] = useState<string>();
  const [drafts, setDrafts] = useState<Record<string, Draft | undefined>>({});
  const [checked, setChecked] = useState<{ draft: Draft; plan?: Plan; error?: ApiError }>();
  const [isSaving, setSaving] = useState(false);
  const load = () => read<ConfigFile[]>("config/files").then(setFiles, setReadError);
  useEffect(() => void load(), [version]);

  const file = files?.find(({ name }) => name === chosen) ?? files?.[0];
  if (!files || !file) return <p class="nothing">{readError?.message ?? "Loading …"}</p>;

  const draft = drafts[file.name];
  const setDraft = (edited?: Draft) => setDrafts((old) => ({ ...old, [file.name]: edited }));
  const text = draft?.text ?? file.text;
  const isOutdated = draft !== undefined && draft.etag !== file.etag;
  const { plan, error } = (!isOutdated && checked?.draft === draft && checked) || {};

  const edit = (typed: string) => {
    // Browsers report every line end of a text area as a line feed.
    const edited = file.text?.includes("\r\n") ? typed.replaceAll("\n", "\r\n") : typed;
    setDraft(edited === file.text ? undefined : { text: edited, etag: (draft ?? file).etag });
  };
  const compare = async () => {
    if (!draft) return;
    setChecked(undefined);
    try {
      setChecked({ draft, plan: await readPlan(await send(saveFile(file.name, draft.text, draft.etag).dryRun!)) });
    } catch (error) {
      setChecked({ draft, error: error as ApiError });
      load();
    }
  };
  const close = async (isDone: boolean) => {
    await load();
    setSaving(false);
    if (isDone) setDraft(undefined);
  };
  return (
    <>
      {files.length > 1 && (
        <label class="file">
          File
          <select value={file.name} onInput={(event) => setChosen(event.currentTarget.value)}>
            {files.map(({ name }) => <option key={name} value={name}>{name}{drafts[name] && " (edited)"}</option>)}
          </select>
        </label>
      )}
      {text === null ? (
        <p class="nothing">Not every user of the machine can read {file.name}, so showing it needs the admin token, root or the user of the process.</p>
      ) : (
        <textarea aria-label={file.name} spellcheck={false} rows={Math.max(6, Math.min(32, text.split("\n").length + 1))} value={text.replaceAll("\r\n", "\n")}
          onInput={({ currentTarget }) => edit(currentTarget.value)} />
      )}
      {isOutdated && !isSaving && (
        <div class="problem" role="alert">
          <p>{file.name} has changed since you began to edit it. Your text would undo that change.</p>
          <details><summary>The file now</summary><pre tabIndex={0}>{file.text}</pre></details>
        </div>
      )}
      {error && <Problem error={error} />}
      {plan && <Changes plan={plan} />}
      <footer>
        {draft && <button onClick={() => setDraft(undefined)}>Discard</button>}
        {isOutdated && <button onClick={() => setDraft({ ...draft, etag: file.etag })}>Keep my text</button>}
        <button disabled={!draft || isOutdated} onClick={compare}>What would change?</button>
        <button class="main" disabled={!plan} onClick={() => setSaving(true)}>Save …</button>
      </footer>
      {isSaving && draft && <Confirm action={saveFile(file.name, draft.text, draft.etag)} onClose={close} />}
    </>
  );
}
