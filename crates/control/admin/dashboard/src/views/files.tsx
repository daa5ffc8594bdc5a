// The editor of the configuration files, as the user wrote them.
import { useEffect, useState } from "preact/hooks";
import { saveFile } from "../actions";
import { useParameter } from "../address";
import { type ApiError, read } from "../api";
import { earlierText, filesWithEarlierText } from "../earlier-texts";
import { DraftEditor } from "../parts/draft-editor";
import { draftNames } from "../storage";
import type { ConfigFile } from "../types";

const DRAFT_PREFIX = "file:";

/** `version` changes whenever a configuration is applied or rejected. */
export function FileEditor({ version }: { version: number | undefined }) {
  const [files, setFiles] = useState<ConfigFile[]>();
  const [readError, setReadError] = useState<ApiError>();
  const [chosen, setChosen] = useParameter("file");
  const load = () => read<ConfigFile[]>("config/files").then(setFiles, setReadError);
  useEffect(() => void load(), [version]);

  // A file that has been removed stays listed while it has a draft or an earlier text, or is open.
  const edited = draftNames(DRAFT_PREFIX);
  const names = [...new Set([...(files ?? []).map(({ name }) => name), ...edited, ...filesWithEarlierText(), ...(chosen ? [chosen] : [])])];
  const name = chosen || names[0];
  if (!files || name === undefined) {
    return <p class="nothing">{readError?.message ?? "Loading …"} {readError && <button onClick={load}>Try again</button>}</p>;
  }

  const file = files.find((one) => one.name === name);
  const mark = (one: string) => (!files.some((known) => known.name === one) ? " (removed)" : edited.includes(one) ? " (edited)" : "");
  return (
    <>
      {names.length > 1 && (
        <label class="file">
          File
          <select value={name} onInput={(event) => setChosen(event.currentTarget.value)}>
            {names.map((one) => <option key={one} value={one}>{one}{mark(one)}</option>)}
          </select>
        </label>
      )}
      {file?.text === null ? (
        <p class="nothing">Not every user of the machine can read {name}, so showing it needs the admin token, root or the user of the process.</p>
      ) : (
        <DraftEditor key={name} name={DRAFT_PREFIX + name} title={name} stored={file?.text ?? null} earlier={earlierText(name)} reload={load}
          actionFor={(text) => saveFile(name, text, file?.etag ?? null)} isOwnFile={(path) => isSameFile(path, name)} />
      )}
    </>
  );
}

/** A problem may cite the absolute path of a file whose name is relative. */
export function isSameFile(path: string, name: string): boolean {
  return path === name || path.endsWith(`/${name}`);
}
