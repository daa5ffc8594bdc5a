// The text that each file had before this tab last saved it. A rollback leaves the files alone, so nothing else has that text.
import { read } from "./api";
import { keysAfter, load, store } from "./storage";
import type { ConfigFile } from "./types";

const PREFIX = "earlier:";

/** Runs `save`, and keeps the text that it has replaced. */
export async function keepingText<T>(file: string, save: () => Promise<T>): Promise<T> {
  // A text that this user may not read must not prevent the save.
  const files = await read<ConfigFile[]>("config/files").catch(() => []);
  const text = files.find(({ name }) => name === file)?.text;

  const result = await save();
  store(PREFIX + file, text ?? undefined);
  return result;
}

export function earlierText(file: string): string | undefined {
  return load<string>(PREFIX + file);
}

export function filesWithEarlierText(): string[] {
  return keysAfter(PREFIX);
}
