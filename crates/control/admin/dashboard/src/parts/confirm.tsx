// The dialog before every change: what it will do, and how to do the same elsewhere.
import type { ComponentChildren, ComponentProps } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { ApiError, isReadOnly, send } from "../api";
import { apiLine, type Action, shellLine } from "../actions";
import { keepingText } from "../earlier-texts";
import { span } from "../format";
import { CurrentStatus } from "../status";
import type { FleetChange, Plan } from "../types";
import { withCode } from "./problems";
import { Rollout } from "./rollout";

/** After this time without a response, the dialog can be closed. */
const PATIENCE_MS = 10_000;

/** A button that leads to a change. A token that only reads gets none. */
export function ChangeButton(props: ComponentProps<"button">) {
  return isReadOnly() ? null : <button {...props} />;
}

/** Stands for a dialog whose data has not arrived, once that has failed. */
export function Waiting({ error, onClose }: { error: ApiError | undefined; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), [error !== undefined]);
  if (!error) return null;
  return (
    <dialog ref={dialog} aria-label="Error" onClose={onClose}>
      <form method="dialog"><Problem error={error} /><footer><button>Close</button></footer></form>
    </dialog>
  );
}

interface Props {
  action: Action;
  /** Fields that change the action. */
  children?: ComponentChildren;
  /** Builds the action again after its plan has become outdated. */
  renew?: () => Promise<Action | undefined>;
  onClose: (isDone: boolean) => void;
}

export function Confirm({ action, children, renew, onClose }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  const [plan, setPlan] = useState<Plan>();
  const [change, setChange] = useState<FleetChange>();
  const [isUnstored, setUnstored] = useState(false);
  const isDone = plan !== undefined || change !== undefined || isUnstored;
  const [isOverdue, setOverdue] = useState(false);
  // A request cannot be taken back, so the dialog stays until its result is known.
  const isLocked = isBusy && !isOverdue;
  const rollbackIn = useContext(CurrentStatus)?.rollback_in_s ?? null;
  const rollback = action.edits && rollbackIn !== null
    ? `The running configuration is rolled back in ${span(rollbackIn)}, and this change with it, unless you choose “Keep it” at the top of the page.`
    : undefined;
  useEffect(() => dialog.current?.showModal(), []);
  const [preview, setPreview] = useState<{ plan: Plan; etag: string | null }>();
  const showPlan = async (of: Action | undefined) => {
    if (!of?.dryRun) return;
    const response = await send(of.dryRun);
    setPreview({ plan: await readPlan(response), etag: response.headers.get("etag") });
  };
  useEffect(() => void showPlan(action).catch(setError), []);

  const showNewPlan = async () => {
    setPreview(undefined);
    setAskedFor(undefined);
    await showPlan(renew ? await renew() : action);
    setError(new ApiError("conflict", "The configuration has changed meanwhile, so nothing was saved. This is the new plan."));
  };

  // Applies to one action: choosing another asks again.
  const [askedFor, setAskedFor] = useState<string>();
  const admitsMore = preview?.plan.wider_access !== undefined;
  const mustAsk = action.warning !== undefined || rollback !== undefined || admitsMore;
  const isAsked = mustAsk && askedFor === action.label && !isDone;

  // The focused button may have been disabled or removed.
  const closeButton = useRef<HTMLButtonElement>(null);
  useEffect(() => {
    if (!isBusy && (isAsked || isDone || error)) closeButton.current?.focus();
  }, [isBusy, isAsked, isDone]);
  // A plan replaces the part of the dialog that had the first button.
  useEffect(() => {
    if (preview && !dialog.current?.contains(document.activeElement)) closeButton.current?.focus();
  }, [preview]);

  const act = async (event: Event) => {
    event.preventDefault();
    if (mustAsk && !isAsked) return setAskedFor(action.label);
    setBusy(true);
    setOverdue(false);
    setError(undefined);
    const patience = setTimeout(() => setOverdue(true), PATIENCE_MS);
    try {
      const call = () => send({ ...action.call, etag: preview?.etag });
      const response = await (action.file ? keepingText(action.file, call) : call());
      const result = JSON.parse(await response.text() || "null");
      if (result?.changes) setPlan(result);
      else if (result?.file) setPlan(result.plan);
      else if (result?.plan) setChange(result);
      else if (action.outlastsRestart && response.headers.get("evenkeel-outlasts") !== "restart") setUnstored(true);
      else onClose(true);
    } catch (error) {
      if (preview && (error as ApiError).reason === "conflict") await showNewPlan().catch(setError);
      else setError(withUnknownResult(error as ApiError));
    }
    clearTimeout(patience);
    setBusy(false);
  };
  return (
    <dialog ref={dialog} aria-labelledby="action" closedby={isLocked ? "none" : undefined} onCancel={(event) => isLocked && event.preventDefault()}
      onClose={() => onClose(isDone)}>
      <form onSubmit={act}>
        <h2 id="action">{action.title}</h2>
        {rollback && <p class="problem" role="alert">{rollback}</p>}
        {isUnstored && <p class="problem" role="alert">It is in effect, but could not be stored, so a restart ends it. The overview says why.</p>}
        {plan && <Done plan={plan} action={action} />}
        {change && <Rollout begun={change} />}
        {!isDone && (
          <>
            {children}
            {action.warning && <p class="problem" role="alert">{action.warning}</p>}
            {preview && <Summary plan={preview.plan} action={action} />}
            <Lines lines={action.effect} />
            {preview ? <Details plan={preview.plan}><Equivalents action={action} /></Details> : <Equivalents action={action} />}
            {isBusy && isOverdue && <p class="problem" role="alert">There is no response yet. The change may still take effect if you close this dialog.</p>}
            {error && <Problem error={error} />}
          </>
        )}
        <footer>
          <button ref={closeButton} type="button" disabled={isLocked} onClick={() => dialog.current?.close()}>{isDone || isBusy ? "Close" : "Cancel"}</button>
          {!isDone && (
            <button class={action.isDestructive || mustAsk ? "destructive" : "main"} disabled={isBusy || isAsked || (action.dryRun && !preview)}>
              {action.label}
            </button>
          )}
        </footer>
        {/* Elsewhere than the first button, so that a double click does not confirm. */}
        {isAsked && (
          <footer>
            <p role="alert">{admitsMore && "This admits more clients. "}Are you sure?</p>
            <button type="button" class="destructive" disabled={isBusy} onClick={act}>{action.label} anyway</button>
          </footer>
        )}
      </form>
    </dialog>
  );
}

/** The request may have arrived although its response has not. */
function withUnknownResult(error: ApiError): ApiError {
  if (error.reason !== "unreachable") return error;
  return new ApiError(error.reason, `${error.message} It is not known whether the change was made.`);
}

/** The plan in the response to a dry run. It may be part of a `FleetChange` or a `FilePlan`. */
export async function readPlan(response: Response): Promise<Plan> {
  const body = await response.json();
  return body.plan ?? body;
}

/** The result of a dry run, for a user who edits the configuration as text. */
export function Changes({ plan, action }: { plan: Plan; action: Action }) {
  return <><Summary plan={plan} action={action} /><Details plan={plan} isOpen /></>;
}

/** What a plan does, and everything in it that needs attention. */
function Summary({ plan, action }: { plan: Plan; action: Action }) {
  const nothing = action.edits === "file" ? "Nothing would change in the running configuration, but the file is written." : "Nothing would change.";
  return (
    <div class="plan" role="status">
      {plan.changes.length === 0 && <p class="sentence">{nothing}</p>}
      {plan.summary?.map((text) => <p class="sentence">{withCode(text)}</p>)}
      {plan.wider_access && <div class="problem"><h3>This admits more clients</h3><Lines lines={plan.wider_access.map(withCode)} /></div>}
      {plan.needs_restart && <p class="bad">Some of it takes effect only after a restart.</p>}
      {plan.warnings?.map((text) => <p key={text} class="bad">{text}</p>)}
      {plan.hints.map((hint) => <pre key={hint}>{hint}</pre>)}
    </div>
  );
}

/** The exact changes are folded if a summary stands for them. */
function Details({ plan, isOpen, children }: { plan: Plan; isOpen?: boolean; children?: ComponentChildren }) {
  if (plan.changes.length === 0) return <>{children}</>;
  return (
    <details class="fold plan" open={isOpen || !plan.summary}>
      <summary>Exact changes{children && " and API call"}</summary>
      <h3>This would change</h3>
      <Lines lines={plan.changes} />
      {plan.effects && <><h3>With this effect</h3><Lines lines={plan.effects.map(({ text }) => text)} /></>}
      {children}
    </details>
  );
}

const MAX_LINES = 100;

function Lines({ lines }: { lines: ComponentChildren[] }) {
  return (
    <ul class="effect">
      {lines.slice(0, MAX_LINES).map((line) => <li>{line}</li>)}
      {lines.length > MAX_LINES && <li>and {lines.length - MAX_LINES} more</li>}
    </ul>
  );
}

/** How to do the same in a shell, and with the API. */
export function Equivalents({ action }: { action: Pick<Action, "call" | "line"> }) {
  const line = shellLine(action, location.origin);
  return (
    <dl class="same">
      {line && <CopyableLine name="Command" text={line} />}
      <CopyableLine name="API" text={apiLine(action)} />
    </dl>
  );
}

function Done({ plan, action }: { plan: Plan; action: Action }) {
  const nothing = action.edits === "file" ? "Saved. The running configuration is the same." : "Done. The running configuration is the same.";
  return (
    <div role="status">
      <p class="sentence">{plan.changes.length ? "Done." : nothing}</p>
      {plan.changes.length > 0 && <details class="fold"><summary>Exact changes</summary><Lines lines={plan.changes} /></details>}
      {plan.needs_restart && <p class="bad">Some changes take effect only after a restart.</p>}
      {plan.fleet_revision !== undefined && (
        <>
          <p>It is stored as revision {plan.fleet_revision} of the fleet.</p>
          {plan.warnings?.map((text) => <p key={text} class="bad">{text}</p>)}
        </>
      )}
      {plan.hints.map((text) => <pre key={text}>{text}</pre>)}
    </div>
  );
}

export function Problem({ error }: { error: ApiError }) {
  const box = useRef<HTMLDivElement>(null);
  // A long dialog may have it out of sight.
  useEffect(() => {
    if (box.current?.closest("dialog")) box.current.scrollIntoView({ block: "nearest" });
  }, [error.message, error.problems]);
  return (
    <div ref={box} class="problem" role="alert">
      <p>{error.message}</p>
      {error.problems?.map((text) => <pre key={text}>{text}</pre>)}
    </div>
  );
}

function CopyableLine({ name, text }: { name: string; text: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard?.writeText(text);
    setCopied(true);
  };
  return (
    <div>
      <dt>{name}</dt>
      <dd>
        <code>{text}</code>
        {navigator.clipboard && (
          <button type="button" class="quiet" aria-label={`Copy: ${name}`} onClick={copy}>{isCopied ? "Copied" : "Copy"}</button>
        )}
      </dd>
    </div>
  );
}
