// How a request would be handled, and why. Nothing is sent to a target.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { fillForm, only, setParameters, useView } from "../address";
import { ApiError, send } from "../api";
import type { Action } from "../actions";
import { Equivalents, Problem } from "../parts/confirm";
import { Reason, StateMark } from "../parts/reason";
import type { Explanation, Overview } from "../types";

type ExplainRequest = Pick<Action, "call" | "line">;

/** The fields that are part of the address. Headers may have credentials. */
const LINKED_FIELDS = ["request", "from", "listener"];

/** Completes what was typed, such as `post example.com/cart`. */
function requestLine(written: string): string {
  const [first = "", ...rest] = written.split(/\s+/);
  if (/^(tcp|udp|dns)$/i.test(first) && rest.length > 0) return [first.toLowerCase(), ...rest].join(" ");

  const [method, url] = rest.length > 0 ? [first.toUpperCase(), rest.join(" ")] : ["GET", first];
  const startsWithHost = /^[^/]*[.:]|^localhost/.test(url) && !url.includes("://");
  return `${method} ${startsWithHost ? "http://" : ""}${url}`;
}

function explainRequest(form: FormData): ExplainRequest {
  const field = (name: string) => String(form.get(name)).trim();
  const [written, listener, from] = [field("request"), field("listener"), field("from")];
  const request = requestLine(written);
  const headers = field("headers").split("\n").map((line) => line.trim()).filter(Boolean);
  const body = { request, ...(headers.length && { headers }), ...(from && { from }), ...(listener && { listener }) };
  const options = [...headers.map((line) => ["-H", line]), ["--from", from], ["--listener", listener]].filter(([, value]) => value);
  return { call: { method: "POST", path: "explain", body }, line: ["explain", "--live", ...request.split(/\s+/), ...options.flat()] };
}

export function ExplainPage({ overview }: { overview: Overview }) {
  const [{ submitted, response, error }, setResult] = useState<{ submitted?: ExplainRequest; response?: Explanation; error?: ApiError }>({});
  const form = useRef<HTMLFormElement>(null);
  const explain = async () => {
    const submitted = explainRequest(new FormData(form.current!));
    try {
      setResult({ submitted, response: await (await send(submitted.call)).json() });
    } catch (error) {
      const { reason, message, problems } = error as ApiError;
      setResult({ error: new ApiError(reason, message.replace("with --listener", "as the listener"), problems) });
    }
  };

  const query = only(useView().query, LINKED_FIELDS);
  const [submissions, setSubmissions] = useState(0);
  useLayoutEffect(() => {
    fillForm(form.current!, query, LINKED_FIELDS);
    if (new URLSearchParams(query).has("request")) explain();
  }, [query, submissions]);
  const submit = (event: Event) => {
    event.preventDefault();
    const fields = new FormData(form.current!);
    setParameters(Object.fromEntries(LINKED_FIELDS.map((name) => [name, String(fields.get(name)).trim() || null])));
    setSubmissions(submissions + 1);
  };
  return (
    <>
      <header class="title"><div><h1>Explain</h1><p>How a request would be handled now. Nothing is sent or counted.</p></div></header>
      <div class="pair">
        <form ref={form} class="card stack" onSubmit={submit}>
          <label>Request <input name="request" required placeholder="GET https://example.com/shop, tcp :3306, udp :53" /></label>
          <label>Headers, one per line <textarea name="headers" rows={3} spellcheck={false} placeholder="x-canary: 1" /></label>
          <label>Address of the client <input name="from" placeholder="127.0.0.1" /></label>
          <label>Listener
            <select name="listener">
              <option value="">the one with its port</option>
              {overview.listeners.map(({ name }) => <option key={name}>{name}</option>)}
            </select>
          </label>
          {error && <Problem error={error} />}
          <footer><button class="main">Explain</button></footer>
        </form>
        <div role="status">{submitted && response && <ExplanationCard of={response} submitted={submitted} />}</div>
      </div>
    </>
  );
}

function ExplanationCard({ of, submitted }: { of: Explanation; submitted: ExplainRequest }) {
  const { route, pool } = of;
  const rows: [string, ComponentChildren[]][] = [
    ["Listener", [of.listener]],
    ["Route", [
      route && (route.name === route.when ? route.name : `${route.name}: ${route.when}`),
      ...of.routes_before.map(({ name, unmet }) => `not ${name}: it requires ${unmet}`),
      of.more_routes_before > 0 && `and ${of.more_routes_before} other routes that do not match`,
      ...of.shadowed_routes.map(({ name, guards }) => (
        <span class="bad">{name} matches too but loses, so this request skips its {guards.join(", ")}</span>
      )),
    ]],
    ["Required", of.requirements.map(({ key, is_met, state }) => (
      <span class={is_met ? "" : "bad"}>{key}, {is_met ? "met" : "not met"}: {state}</span>
    ))],
    ["Request", [...of.request_changes, of.mirror]],
    ["Response", [...of.answer_headers, of.compress]],
    ["Policies", of.effects.map(({ key, value }) => `${key}: ${value}`)],
    ["Pool", pool ? [
      `${pool.name}, ${pool.algorithm}`,
      ...pool.targets.map(({ address, state, reason }) => (
        <>{address} <StateMark state={state} /> <Reason name={reason} /> {address === pool.chosen && <b>← {pool.why}</b>}</>
      )),
      pool.more_targets > 0 && `and ${pool.more_targets} more`,
      !pool.chosen && pool.why,
    ] : []],
    ["Limits", of.limits.map(({ key, value }) => `${key} ${value}`)],
    ["Assumed", of.assumed],
  ];
  return (
    <section class="card stack">
      <h2 class={of.reason ? "bad" : ""}>{of.reason ? `Rejected (${[of.status, of.reason].filter(Boolean).join(" ")}): ` : ""}{of.summary}</h2>
      <dl class="steps">
        {rows.filter(([, lines]) => lines.some(Boolean)).map(([name, lines]) => (
          <div key={name}><dt>{name}</dt>{lines.filter(Boolean).map((line) => <dd>{line}</dd>)}</div>
        ))}
      </dl>
      <Equivalents action={submitted} />
    </section>
  );
}
