// The choice to write a change to the configuration file as well.
import type { Status, TargetOrigin } from "../types";

/** A new target can be saved if the file lacks it, and a change of another one if the file has it. */
export function canSave({ store, file_weight }: TargetOrigin, isNew: boolean, status: Status): boolean {
  return store === "file" && (file_weight === null) === isNew && !status.fleet;
}

export function Save({ value, set }: { value: boolean; set: (value: boolean) => void }) {
  return (
    <label class="check">
      <input type="checkbox" checked={value} onInput={(event) => set(event.currentTarget.checked)} />
      Also change the configuration file
    </label>
  );
}
