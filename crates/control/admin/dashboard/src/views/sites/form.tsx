// The form that adds, edits or removes a site. The plan follows in a second dialog.
import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError, segment, send } from "../../api";
import { type Action, addSite, editSite, removeSite } from "../../actions";
import { Confirm, Problem } from "../../parts/confirm";
import { useDraft } from "../../storage";
import type { FilePlan, Overview, SavedSite, Site } from "../../types";
import { DiffersFromFiles } from "../configuration";
import { isSameFile } from "../files";
import { CHECKED, editedFields, type Fields, fieldsOf, HOST_FIELDS, inAscii, keysInEffect, type Kind, otherKeys, patchOf, type TextField, withUser } from "./fields";
import { withChosenGuard } from "./guard";
import { merge } from "./merge";
import { checkRemovals, lostAccess, notesOf, successorOf } from "./origins";
import { type ByField, explainRejection, type FieldName, isNamedAfter, type Rejection } from "./problems";
import { withAsciiHost, withAsciiHosts } from "./punycode";
import { hashOf, isBegun, type User, Users } from "./users";

const KINDS: [Kind, string][] = [["targets", "Servers"], ["files", "Files"], ["php", "PHP"], ["redirect", "Redirect"], ["other", "As in its file"]];

interface Props {
  /** The name of the site; absent for a new one. */
  name?: string;
  /** All that are running. */
  sites: Site[];
  overview: Overview;
  onClose: () => void;
}

type ReadSite = SavedSite & { etag: string | null };

async function readSite(name: string): Promise<ReadSite> {
  const response = await send({ method: "GET", path: `sites/${segment(name)}` });
  return { ...(await response.json()), etag: response.headers.get("etag") };
}

/** What the user has typed, without passwords. */
interface Draft {
  address: string;
  fields: Fields;
  /** The fields as the file had them. */
  base: Fields;
  userNames: string[];
}

/** Says which values another operator has changed, so that the user's edits do not replace them unnoticed. */
function conflictOf(conflicts: (keyof Fields)[], current: Fields): Rejection {
  const fields = Object.fromEntries(conflicts.map((field) => [field, [`This was changed meanwhile, to “${current[field]}”.`]]));
  return { error: new ApiError("conflict", "The site was changed meanwhile. To replace that change with yours, show the plan again."), fields };
}

export function SiteForm({ name, sites, overview, onClose }: Props) {
  const running = sites.find((site) => site.name === name);
  const dialog = useRef<HTMLDialogElement>(null);
  const [saved, setSaved] = useState<ReadSite>();
  const [draft, setDraft] = useDraft<Draft>(`site:${name ?? ""}`);
  const [isRestored] = useState(draft !== undefined);
  const [users, setUsers] = useState<User[]>(draft?.userNames.map((name) => ({ name, password: "" })) ?? []);
  const [rejection, setRejection] = useState<Rejection>();
  const [isBusy, setBusy] = useState(false);
  const [action, setAction] = useState<Action>();
  /** Undefined until the API has said that the host needs an issuer. */
  const [acceptsTerms, setAcceptsTerms] = useState<boolean>();

  const inFile = fieldsOf(saved && keysInEffect(saved));
  const typed: Draft = draft ?? { address: "", fields: inFile, base: inFile, userNames: [] };
  const { address, fields } = typed;
  const isReady = name === undefined || saved !== undefined;
  // Several changes may come before the next render.
  const latest = useRef(typed);
  latest.current = typed;
  const change = (changes: Partial<Draft>) => {
    const next = { ...latest.current, ...changes };
    const isEdited = next.address !== "" || next.userNames.length > 0 || JSON.stringify(next.fields) !== JSON.stringify(next.base);
    latest.current = next;
    setDraft(isEdited ? next : undefined);
  };
  const changeUsers = (changed: User[]) => {
    setUsers(changed);
    change({ userNames: changed.map((user) => user.name).filter(Boolean) });
  };
  /** Escape only closes the form, and keeps the draft. */
  const end = () => {
    setDraft(undefined);
    dialog.current?.close();
  };

  useEffect(() => {
    dialog.current?.showModal();
    if (name !== undefined) readSite(name).then(setSaved, (error) => setRejection({ error, fields: {} }));
  }, []);
  useLayoutEffect(() => dialog.current?.querySelector<HTMLElement>("input:not([type])")?.focus(), [isReady]);
  useEffect(() => dialog.current?.querySelector<HTMLElement>("[aria-invalid=true]")?.focus(), [rejection?.error]);

  // A pasted URL ends with a slash.
  const header = withAsciiHost(address.trim().replace(/\/$/, ""));
  const isOwnFile = (file: string) => (saved ? isSameFile(file, saved.file) : isNamedAfter(file, header));

  // Problems are shown here, where the user can correct them. The dry run also names the file.
  const review = async (isRemoval: boolean): Promise<Action | undefined> => {
    setBusy(true);
    setRejection(undefined);
    let edited: ByField<string> = {};
    let next: Action | undefined;
    try {
      // The site may have changed since the form was opened.
      const site = saved && (await readSite(name!));
      const keys = site && keysInEffect(site);
      const base = fieldsOf(keys);
      const { fields: current, conflicts } = merge(latest.current.fields, latest.current.base, base);
      setSaved(site);
      change({ fields: current, base });

      const sent = inAscii(current);
      let patch = isRemoval ? {} : patchOf(sent, keys);
      edited = { address: header, ...editedFields(sent, patch, keys) };
      // The form hides the users while it has a password file.
      const added = isRemoval || current.users !== "" ? [] : users.filter(isBegun);
      for (const user of added) patch = withUser(patch, user.name.trim(), await hashOf(user.password), keys);
      if (!isRemoval) patch = withChosenGuard(patch, current, keys);
      if (site && !isRemoval) checkRemovals(patch, current, site);

      const actionFor = (file: string): Action => {
        if (!site) return addSite(header, patch, file, acceptsTerms);
        if (isRemoval) return { ...removeSite(name!, file, site.etag), warning: running && successorOf(running, sites) };
        return { ...editSite(name!, patch, file, site.etag), warning: lostAccess(current, site) };
      };
      if (conflicts.length > 0 && !isRemoval) {
        setRejection(conflictOf(conflicts, base));
      } else {
        const { file }: FilePlan = await (await send(actionFor("").dryRun!)).json();
        next = actionFor(file);
      }
    } catch (error) {
      if ((error as ApiError).problems.some((problem) => problem.includes("no issuer can certify"))) setAcceptsTerms((old) => old ?? false);
      setRejection(await explainRejection(error as ApiError, { edited, isOwnFile, isNew: !saved }));
    }
    setAction(next);
    setBusy(false);
    return next;
  };
  // A disabled button would lose the focus, which returns to it from the plan.
  const submit = (event: Event) => {
    event.preventDefault();
    if (!isBusy) review(false);
  };

  const bind = (field: FieldName): Binding => ({
    value: field === "address" ? address : fields[field],
    hasHosts: field === "address" || HOST_FIELDS.includes(field),
    problems: rejection?.fields[field],
    origins: saved && field !== "address" ? notesOf(field, fields[field], saved, running) : [],
    set(value) {
      change(field === "address" ? { address: value } : { fields: { ...latest.current.fields, [field]: value } });
      setRejection((old) => old && { ...old, fields: { ...old.fields, [field]: undefined } });
    },
  });
  const setKind = (kind: Kind) => change({ fields: { ...fields, kind } });

  const kept = saved ? otherKeys(keysInEffect(saved), fields.kind) : [];
  const withOrigin = (key: string) => (saved?.effective[key] ? `${key} (from ${saved.effective[key].origin})` : key);
  return (
    <>
      <dialog ref={dialog} class={action ? "site-form covered" : "site-form"} aria-labelledby="site" onClose={onClose}>
        <form onSubmit={submit}>
          <h2 id="site">{name === undefined ? "Add a site" : `Edit ${saved?.address ?? name}`}</h2>
          {isRestored && <p role="status">These are your unsaved edits. Cancel discards them.</p>}
          <DiffersFromFiles overview={overview} />
          {name === undefined && (
            <Field label="Host" example="app.example.com" isRequired {...bind("address")}
              help="It gets HTTPS and a certificate. Write HOST:8443 for another port, or http://HOST for plain HTTP." />
          )}
          {name === undefined && acceptsTerms !== undefined && (
            <label class="check">
              <input type="checkbox" checked={acceptsTerms} onInput={(event) => setAcceptsTerms(event.currentTarget.checked)} />
              <span>
                Get certificates from Let's Encrypt, and accept{" "}
                <a href="https://letsencrypt.org/repository/" target="_blank" rel="noreferrer">its terms</a>
              </span>
            </label>
          )}
          {isReady && <SiteFields kind={fields.kind} setKind={setKind} bind={bind} saved={saved} />}
          {isReady && fields.users === "" && <Users names={fields.names} setNames={bind("names").set} users={users} setUsers={changeUsers} />}
          {isReady && !kept.includes("login") && (
            <Check label="Ask on a login page" {...bind("page")}
              help="Users log in once, instead of answering the browser's prompt. Choose it if the application has a login of its own." />
          )}
          {saved && <Check label="Switch the site off" help="Visitors get 503 until you switch it on again." {...bind("maintenance")} />}
          {saved && <small>In {saved.file}.{kept.length > 0 && ` These keys stay as they are: ${kept.map(withOrigin).join(", ")}.`}</small>}
          {rejection && <Problem error={rejection.error} />}
          <footer>
            {saved && (
              <button type="button" class="destructive apart" aria-disabled={isBusy} onClick={() => isBusy || review(true)}>
                Remove …
              </button>
            )}
            <button type="button" onClick={end}>Cancel</button>
            {isReady && <button class="main" aria-disabled={isBusy}>Show the plan</button>}
          </footer>
        </form>
      </dialog>
      {action && (
        <Confirm action={action} renew={() => review(action.call.method === "DELETE")}
          onClose={(isDone) => (isDone ? end() : setAction(undefined))} />
      )}
    </>
  );
}

interface SiteFieldsProps {
  kind: Kind;
  setKind: (kind: Kind) => void;
  bind: (field: TextField) => Binding;
  saved?: SavedSite;
}

function SiteFields({ kind, setKind, bind, saved }: SiteFieldsProps) {
  const keys = saved && keysInEffect(saved);
  const before = fieldsOf(keys);
  const admitsNobody = keys !== undefined && "allow" in keys && before.allow === "";
  return (
    <>
      <fieldset class="choices">
        <legend>Destination</legend>
        {KINDS.filter(([one]) => one !== "other" || before.kind === "other").map(([one, label]) => (
          <label key={one}>
            <input type="radio" name="kind" checked={kind === one} onInput={() => setKind(one)} />
            <span>{label}</span>
          </label>
        ))}
      </fieldset>
      {kind === "targets" && <Field label="Server addresses" example="127.0.0.1:3000, 127.0.0.1:3001" isRequired {...bind("targets")} />}
      {kind === "targets" && (
        <Field label="Path to probe" example="None, or such as /" {...bind("health")}
          help="Without a probe, an outage is noticed only when visitors meet it. The path must work without a login." />
      )}
      {kind === "targets" && (
        <Check label="The servers use HTTPS with a self-signed certificate" {...bind("unverified")}
          help="The certificate is then not verified, so the network to the servers must be trusted." />
      )}
      {(kind === "files" || kind === "php") && <Field label="Folder" example="/var/www/app" isRequired {...bind("root")} />}
      {kind === "php" && <Field label="Address of php-fpm" example="unix:/run/php/php-fpm.sock" isRequired {...bind("php")} />}
      {kind === "redirect" && <Field label="Redirect to" example="https://example.com{path}{query}" isRequired {...bind("redirect")} />}
      <div class="fields">
        <Field label="Further hosts" example="None" {...bind("aliases")} />
        <Field label="Hosts that redirect here" example="None" {...bind("redirect_from")} />
        <Field label="Allow only these networks" example={admitsNobody ? "Nobody may enter" : "All, or such as 10.0.0.0/8"} {...bind("allow")} />
        <Field label="Deny these networks" example="None" {...bind("deny")} />
      </div>
      <Field label="Password file" example="None" help="A file on the server, as htpasswd -B writes it." {...bind("users")} />
    </>
  );
}

/** Connects an input to the state of the form. */
interface Binding {
  value: string;
  hasHosts: boolean;
  problems: string[] | undefined;
  origins: string[];
  set: (value: string) => void;
}

interface FieldProps extends Binding {
  label: string;
  example: string;
  help?: string;
  isRequired?: boolean;
}

function Field({ label, example, help, isRequired, value, hasHosts, problems, origins, set }: FieldProps) {
  const notes = useId();
  const ascii = hasHosts ? withAsciiHosts(value) : value;
  return (
    <div class="field">
      <label>
        {label}
        <input value={value} placeholder={example} required={isRequired} pattern={isRequired ? ".*[^\\s,].*" : undefined} spellcheck={false} autocapitalize="none" autocomplete="off"
          aria-invalid={problems !== undefined} aria-describedby={notes} onInput={(event) => set(event.currentTarget.value)} />
      </label>
      <div id={notes}>
        {problems?.map((text) => <small key={text} class="bad">{text}</small>)}
        {ascii !== value && <small>Saved in punycode, as {ascii}</small>}
        {origins.map((text) => <small key={text}>{text}</small>)}
        {help && <small>{help}</small>}
      </div>
    </div>
  );
}

function Check({ label, help, value, problems, origins, set }: Binding & { label: string; help: string }) {
  const notes = useId();
  return (
    <div class="field">
      <label class="check">
        <input type="checkbox" checked={value === CHECKED} aria-describedby={notes} onInput={(event) => set(event.currentTarget.checked ? CHECKED : "")} />
        {label}
      </label>
      <div id={notes}>
        {problems?.map((text) => <small key={text} class="bad">{text}</small>)}
        {[...origins, help].map((text) => <small key={text}>{text}</small>)}
      </div>
    </div>
  );
}
