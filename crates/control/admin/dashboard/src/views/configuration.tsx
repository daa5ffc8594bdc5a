// The configuration: what is in use, and what another text would change.
import { useEffect, useState } from "preact/hooks";
import { useParameter } from "../address";
import { type ApiError, isReadOnly, send } from "../api";
import { confirm, type Action, reload, replace, rollback } from "../actions";
import { count, moment, span } from "../format";
import { usePolled } from "../polling";
import { ChangeButton, Confirm } from "../parts/confirm";
import { DraftEditor } from "../parts/draft-editor";
import { differsFromFiles, sharesChanges } from "../status";
import type { Certificate, CertificateRenewal, Change, FleetStatus, Overview, Revision, Status } from "../types";
import { FileEditor } from "./files";
import { SharedEditor } from "./shared";

export function ConfigurationPage({ overview, events }: { overview: Overview; events: Change[] }) {
  const { status } = overview;
  return status.fleet ? <FleetConfiguration status={status} fleet={status.fleet} /> : <OwnConfiguration overview={overview} events={events} />;
}

const NEEDS_TOKEN = <p>The configuration may contain credentials, so showing it needs the admin token.</p>;

/** Says so if the files are not what runs. */
export function DiffersFromFiles({ overview }: { overview: Overview }) {
  if (!differsFromFiles(overview)) return null;
  return (
    <p class="problem">
      What runs differs from the files, because of a rollback or of changes that were not saved. Saving any file or site reloads all files, which
      undoes that difference.
    </p>
  );
}

function FleetConfiguration({ status, fleet }: { status: Status; fleet: FleetStatus }) {
  const [action, setAction] = useState<Action>();
  const [isReloading, setReloading] = useState(false);
  const file = status.config_file;
  return (
    <>
      <header class="title">
        <div><h1>Configuration</h1><p>Fleet {fleet.name}{file && ` · node ${fleet.node} also has its own file, ${file}`}</p></div>
        {file && <ChangeButton onClick={() => setReloading(true)}>Reload this node's file</ChangeButton>}
      </header>
      <Certificates />
      {isReadOnly() ? NEEDS_TOKEN : <SharedEditor fleet={fleet} />}
      {!fleet.read_only && <Revisions status={status} onChosen={setAction} />}
      {isReloading && file && <ReloadDialog file={file} status={status} onClose={() => setReloading(false)} />}
      {action && <Confirm action={action} onClose={() => setAction(undefined)} />}
    </>
  );
}

function OwnConfiguration({ overview, events }: { overview: Overview; events: Change[] }) {
  const { status } = overview;
  const [action, setAction] = useState<Action>();
  const [isReloading, setReloading] = useState(false);
  const [shown, setShown] = useParameter("show");
  const file = status.config_file;
  const showsFiles = file !== null && shown !== "running";
  // Another operator, or an automatic rollback, may replace the configuration.
  const version = events.find(({ kind }) => kind === "config")?.sequence;
  return (
    <>
      <header class="title">
        <div><h1>Configuration</h1><p>{file ?? "This process was started without a file."}</p></div>
        {file && <ChangeButton class="main" onClick={() => setReloading(true)}>Reload the file</ChangeButton>}
      </header>
      <DiffersFromFiles overview={overview} />
      {isReadOnly() ? NEEDS_TOKEN : (
        <section class="card" aria-labelledby="text">
          <header>
            <h2 id="text">{showsFiles ? "Your files" : "Running configuration, expanded and with run-time changes"}</h2>
            {file && <button onClick={() => setShown(showsFiles ? "running" : "")}>{showsFiles ? "Show what is running" : "Show the files"}</button>}
          </header>
          {showsFiles ? <FileEditor version={version} /> : <RunningEditor version={version} />}
        </section>
      )}
      <Revisions status={status} onChosen={setAction} />
      <Certificates />
      {isReloading && file && <ReloadDialog file={file} status={status} onClose={() => setReloading(false)} />}
      {action && <Confirm action={action} onClose={() => setAction(undefined)} />}
    </>
  );
}

/** Edits the running configuration, and leaves the files as they are. */
function RunningEditor({ version }: { version: number | undefined }) {
  const [running, setRunning] = useState<{ text: string; etag: string | null }>();
  const [error, setError] = useState<ApiError>();
  const load = async () => {
    try {
      const response = await send({ method: "GET", path: "config" });
      setRunning({ text: await response.text(), etag: response.headers.get("etag") });
    } catch (error) {
      setError(error as ApiError);
    }
  };
  useEffect(() => void load(), [version]);

  if (!running) return <p class="nothing">{error?.message ?? "Loading …"}</p>;
  return <DraftEditor name="running" title="The running configuration" stored={running.text} reload={load} actionFor={(text) => replace(text, running.etag)} />;
}

function ReloadDialog({ file, status, onClose }: { file: string; status: Status; onClose: (isDone: boolean) => void }) {
  const [needsConfirmation, setNeeded] = useState(false);
  return (
    <Confirm action={reload(file, needsConfirmation, status)} onClose={onClose}>
      {!status.fleet && (
        <label class="check">
          <input type="checkbox" checked={needsConfirmation} onInput={(event) => setNeeded(event.currentTarget.checked)} />
          Roll back unless I confirm it
        </label>
      )}
    </Confirm>
  );
}

/** On every page, for as long as the configuration waits for a confirmation. */
export function Unconfirmed({ left }: { left: number | null }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      {left !== null && (
        <aside class="unconfirmed" aria-label="Unconfirmed configuration">
          This configuration will be rolled back in {span(left)}. <ChangeButton onClick={() => setOpen(true)}>Keep it …</ChangeButton>
        </aside>
      )}
      {isOpen && <Confirm action={confirm} onClose={() => setOpen(false)} />}
    </>
  );
}

function Revisions({ status, onChosen }: { status: Status; onChosen: (action: Action) => void }) {
  // In a fleet, each request reads all earlier configurations from etcd, so we mainly follow the revision.
  const isShared = sharesChanges(status);
  const { data, refresh } = usePolled<Revision[]>("revisions", isShared ? 30_000 : undefined);
  useEffect(() => {
    if (isShared) refresh();
  }, [status.fleet?.revision, status.fleet?.store_error]);
  if (!data?.length) return null;
  return (
    <section class="card" aria-labelledby="revisions">
      <h2 id="revisions">{isShared ? "Earlier shared configurations" : "Earlier configurations"}</h2>
      <ol class="rejections revisions">
        {data.map(({ steps, until, changes }) => (
          <li key={steps}>
            {isReadOnly() ? <b>{steps}</b> : <button onClick={() => onChosen(rollback(steps, status))}>{count(steps, "step")} back …</button>}
            <div>
              In use until {moment(until)}, replaced by {isShared && changes.length === 0 ? "a text with the same settings." : "these changes:"}
              {changes.map((line) => <small>{line}</small>)}
            </div>
          </li>
        ))}
      </ol>
    </section>
  );
}

const MAX_CERTIFICATES = 200;

function renewalText({ issuer, state, next_attempt_in_s: wait }: CertificateRenewal): string {
  const next = wait === null ? "not renewed" : wait === 0 ? "ordering now" : `${state === "valid" ? "renewal" : "next attempt"} in ${span(wait)}`;
  return `issuer ${issuer}, ${next}`;
}

function Certificates() {
  const { data } = usePolled<Certificate[]>("certificates", 10_000);
  if (!data?.length) return null;
  return (
    <section class="card" aria-labelledby="certificates">
      <h2 id="certificates">Certificates</h2>
      <ul class="certificates">
        {data.slice(0, MAX_CERTIFICATES).map((one) => {
          const isLate = one.fault !== null || (one.automatic ? one.automatic.state === "overdue" : one.expiring);
          const absent = one.automatic ? "no certificate yet" : "not in use";
          return (
            <li key={one.file}>
              <b>{one.names.join(", ") || one.file}</b>
              <span class={isLate ? "bad" : ""}>{one.days_left === null ? absent : `${one.days_left} days left`}</span>
              {one.automatic && <span>{renewalText(one.automatic)}</span>}
              <small>{one.fault ?? [...one.listeners, ...one.pools].join(", ")}</small>
            </li>
          );
        })}
      </ul>
      {data.length > MAX_CERTIFICATES && (
        <p>
          {data.length - MAX_CERTIFICATES} more are listed by <code>evenkeel status certificates</code>.
        </p>
      )}
    </section>
  );
}
