// The editor of a fleet's shared configuration.
import { useEffect, useState } from "preact/hooks";
import { replaceShared } from "../actions";
import { usePolled } from "../polling";
import { Confirm } from "../parts/confirm";
import { type DialogProps, DraftEditor } from "../parts/draft-editor";
import type { FleetConfig, FleetStatus } from "../types";

export function SharedEditor({ fleet }: { fleet: FleetStatus }) {
  // The text may have 1 MiB, so we mainly follow the revision.
  const { data: stored, error: readError, refresh } = usePolled<FleetConfig>("fleet/config", 30_000);
  useEffect(refresh, [fleet.revision, fleet.store_error]);
  if (!stored) return <p class="nothing">{readError?.message ?? "Loading …"}</p>;

  const { config, revision } = stored;
  return (
    <section class="card" aria-labelledby="text">
      <h2 id="text">Shared configuration{revision > 0 && `, revision ${revision}`}</h2>
      <Notices fleet={fleet} />
      <DraftEditor name="shared" title="The shared configuration" stored={config} isReadOnly={fleet.read_only} reload={refresh}
        actionFor={(text) => replaceShared({ config: text, revision }, true)} dialog={(props) => <ApplyDialog {...props} revision={revision} />} />
    </section>
  );
}

function Notices({ fleet: { read_only, revision, store_error, rejection } }: { fleet: FleetStatus }) {
  return (
    <>
      {read_only && <p class="nothing">It comes from a URL, and can only be changed there.</p>}
      {!read_only && revision === 0 && !store_error && <p class="nothing">The fleet has no configuration yet.</p>}
      {store_error && <p class="problem fleet-problem">This is the node's last copy, because the store cannot be used: {store_error}</p>}
      {rejection && <p class="problem fleet-problem">This node rejects the shared configuration: {rejection}</p>}
    </>
  );
}

function ApplyDialog({ text, revision, onClose }: DialogProps & { revision: number }) {
  // A later revision must reject the text, so the dialog keeps the one that it was opened with.
  const [edited] = useState<FleetConfig>({ config: text, revision });
  const [hasTrial, setTrial] = useState(true);
  return (
    <Confirm action={replaceShared(edited, hasTrial)} onClose={onClose}>
      <label class="check">
        <input type="checkbox" checked={!hasTrial} onInput={(event) => setTrial(!event.currentTarget.checked)} />
        Skip the trial, because more errors are intended
      </label>
    </Confirm>
  );
}
