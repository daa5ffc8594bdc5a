// The client of the admin API. The token is sent as a header, and never part of a URL.

const KEY = "evenkeel-token";

/** An error response of the API, or a failure to reach it. */
export class ApiError extends Error {
  constructor(
    readonly reason: string,
    message: string,
    readonly problems: string[] = [],
    /** The part of the request that is at fault. */
    readonly at?: string,
  ) {
    super(message);
  }
}

/** A request that changes something. */
export interface Call {
  method: string;
  path: string;
  /** JSON, or TOML if it is a text. */
  body?: unknown;
  /** The ETag of the configuration. The call is rejected if the configuration has changed since. */
  etag?: string | null;
}

export function setToken(token: string, isRemembered: boolean) {
  forgetToken();
  (isRemembered ? localStorage : sessionStorage).setItem(KEY, token);
}

export function forgetToken() {
  localStorage.removeItem(KEY);
  sessionStorage.removeItem(KEY);
}

export function hasToken(): boolean {
  return token() !== null;
}

let onlyReads = false;

/** Whether the last response has said that the token only reads. */
export function isReadOnly(): boolean {
  return onlyReads;
}

function token(): string | null {
  return sessionStorage.getItem(KEY) ?? localStorage.getItem(KEY);
}

/** Whether a header can carry it. An earlier release has stored tokens without checking that. */
function isSendable(token: string): boolean {
  return /^[\x20-\x7e\x80-\xff]*$/.test(token);
}

/** Throws unless the API accepts the token. */
export async function checkToken(token: string): Promise<void> {
  if (!isSendable(token)) throw new ApiError("unauthorized", "The token is wrong.");
  await send({ method: "GET", path: "status" }, { headers: { authorization: `Bearer ${token}` } });
}

export function unreachable(): ApiError {
  return new ApiError("unreachable", "The balancer does not respond.");
}

export async function send({ method, path, body, etag }: Call, init: RequestInit = {}): Promise<Response> {
  const headers = new Headers(init.headers);
  const known = token();
  if (known !== null && isSendable(known) && !headers.has("authorization")) headers.set("authorization", `Bearer ${known}`);
  if (etag) headers.set("if-match", etag);
  if (body !== undefined) {
    headers.set("content-type", typeof body === "string" ? "application/toml" : "application/json");
    init.body = typeof body === "string" ? body : JSON.stringify(body);
  }
  let response: Response;
  try {
    response = await fetch(`/api/v1/${path}`, { ...init, method, headers });
  } catch (error) {
    if (init.signal?.aborted) throw error;
    throw unreachable();
  }
  onlyReads = response.headers.get("evenkeel-access") === "read-only";
  if (response.ok) return response;
  const failure = await response.json().catch(() => null);
  // A site with `login` stands in front.
  if (failure?.error?.reason === "login-required") {
    throw new ApiError("login-required", "Your session has ended. Reload the page to log in again.");
  }
  throw new ApiError(
    failure?.error?.reason ?? "unknown",
    failure?.error?.message ?? `The balancer responded with status ${response.status}.`,
    failure?.error?.problems,
    failure?.error?.at,
  );
}

export async function read<T>(path: string, signal?: AbortSignal): Promise<T> {
  const response = await send({ method: "GET", path }, { signal });
  return response.json();
}

/** The data of a response's server-sent events, in batches as they arrive. */
export async function* eventData<T>(response: Response): AsyncGenerator<T[]> {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let partial = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (partial + value).split("\n");
    partial = lines.pop()!;
    yield lines.filter((line) => line.startsWith("data: ")).map((line) => JSON.parse(line.slice(6)));
  }
}

/** A name or an address as one segment of a path. */
export function segment(text: string): string {
  const encoded = encodeURIComponent(text).replaceAll("%3A", ":");
  return /^\.+$/.test(encoded) ? encoded.replaceAll(".", "%2E") : encoded;
}
