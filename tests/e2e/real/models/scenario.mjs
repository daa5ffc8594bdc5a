// Runs examples/model-servers.toml. The argument is PATH/TO/evenkeel.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import { SSEClientTransport } from "@modelcontextprotocol/sdk/client/sse.js";
import { SSEServerTransport } from "@modelcontextprotocol/sdk/server/sse.js";
import OpenAI from "openai";

const program = process.argv[2];
const folder = mkdtempSync(join(tmpdir(), "models-"));
const api = `unix:${join(folder, "api.sock")}`;
const run = (...args) => promisify(execFile)(program, [...args, "--api", api]);
const status = async (what) => JSON.parse((await run("status", what, "--json")).stdout);
const times = (count, make) => Promise.all(Array.from({ length: count }, make));
setTimeout(() => assert.fail("the scenario takes too long"), 120_000);

async function until(isTrue) {
  while (!(await isTrue())) await sleep(20);
}

async function listen(handle) {
  const server = createServer(handle);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${server.address().port}`;
}

// While this is set, the old servers finish no work.
let isHeld = false;
let working = 0;
let loading;

function modelServer(name) {
  let slots = 2;
  return listen(async (request, response) => {
    if (request.method === "GET") return response.end();
    assert.equal(request.url, "/v1/chat/completions");
    const { stream } = await json(request);
    if (loading === name) return response.writeHead(503).end();

    assert.ok(slots-- > 0, `${name} has no free slot`);
    working++;
    const message = { content: name };
    const body = JSON.stringify({ choices: [{ message, delta: message }] });
    response.setHeader("content-type", stream ? "text/event-stream" : "application/json");
    if (stream) response.write(`data: ${body}\n\n`);

    await until(() => !isHeld || name === "new" || response.closed);
    slots++;
    working--;
    response.end(stream ? "data: [DONE]\n\n" : body);
  });
}

function mcpServer(name) {
  const sessions = new Map();
  return listen(async (request, response) => {
    const id = request.headers["mcp-session-id"];
    if (id) return sessions.get(id)?.handleRequest(request, response) ?? response.writeHead(404).end();

    const oldId = new URL(request.url, "http://server").searchParams.get("sessionId");
    if (oldId) return sessions.get(oldId)?.handlePostMessage(request, response) ?? response.writeHead(404).end();

    const isOld = request.url === "/sse";
    const transport = isOld ? new SSEServerTransport("/messages", response) : new StreamableHTTPServerTransport({
      sessionIdGenerator: randomUUID,
      onsessioninitialized: (id) => sessions.set(id, transport),
    });
    const server = new McpServer({ name, version: "1" });
    server.registerTool("who", {}, async () => {
      working++;
      await until(() => !isHeld || name === "new");
      working--;
      return { content: [{ type: "text", text: name }] };
    });
    if (isOld) sessions.set(transport.sessionId, transport);
    await server.connect(transport);
    if (!isOld) await transport.handleRequest(request, response);
  });
}

let config = readFileSync("../../../../examples/model-servers.toml", "utf8");
assert.ok(readFileSync("../../../../docs/guides/model-servers.md", "utf8").includes(config.replace(/^#.*\n\n/, "")));
for (const [address, network, name] of config.matchAll(/10\.0\.(\d)\.(\d):8000/g)) {
  config = config.replace(address, await (network === "0" ? modelServer : mcpServer)(name));
}

const peers = await times(2, async () => {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${server.address().port}`;
  server.close();
  return address;
});
const sync = (own) => `sync = { bind = "${peers[own]}", peers = ${JSON.stringify(peers)}, secret.env = "SECRET" }\n`;
process.env.SECRET = randomUUID();

const secondApi = `unix:${join(folder, "second.sock")}`;
const secondFile = join(folder, "second.toml");
writeFileSync(secondFile, `${sync(1)}state_dir = "${folder}/second"\nadmin.bind = "${secondApi}"\n${config.replace(":8080", "127.0.0.1:0")}`);
const second = spawn(program, ["run", "--config", secondFile], { stdio: "inherit" });

config = `${sync(0)}state_dir = "${folder}/state"\nadmin.bind = "${api}"\nworkers.count = 4\n${config.replace(":8080", "127.0.0.1:0")}`;
const file = join(folder, "evenkeel.toml");
writeFileSync(file, config);

const balancer = spawn(program, ["run", "--config", file], { stdio: "inherit" });
process.on("exit", () => {
  balancer.kill("SIGKILL");
  second.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});
let web;
await until(async () => (web = JSON.stringify(await status("listeners").catch(() => "")).match(/127\.0\.0\.1:[1-9]\d*/)?.[0]));

function reload(seconds) {
  writeFileSync(file, config.replace(/\[pool\.\w+\]/g, `$&\nconnect_timeout = "${seconds}s"`));
  return run("reload");
}

const model = (name) => new OpenAI({ baseURL: `http://${web}/${name}/v1`, apiKey: "none", maxRetries: 0 }).chat.completions;
const prompt = { model: "any", messages: [{ role: "user", content: "word ".repeat(10_000) }] };
const ask = async (name, signal) => (await model(name).create(prompt, { signal })).choices[0].message.content;
const waiting = async () => (await status("pools")).find(({ name }) => name === "chat").waiting;

console.log("Each model has its pool, and a loading server fails no request.");
assert.equal(await ask("embed"), "4");
loading = "1";
for (let count = 0; count < 4; count++) assert.match(await ask("chat"), /[23]/);
loading = undefined;

console.log("Tokens arrive at once, and clients that leave free their slots.");
isHeld = true;
for await (const chunk of await model("chat").create({ ...prompt, stream: true })) {
  assert.match(chunk.choices[0].delta.content, /[123]/);
  break;
}
await until(() => working === 0);
const leaving = new AbortController();
const cancelled = assert.rejects(ask("chat", leaving.signal));
await until(() => working === 1);
leaving.abort();
await cancelled;
await until(() => working === 0);

console.log("Requests in slots and in the queue survive a reload and a deployment.");
let finished = 0;
const responses = times(12, () => ask("chat").finally(() => finished++));
await until(async () => working === 6 && (await waiting()) === 6);
const impatient = new AbortController();
const abandoned = assert.rejects(ask("chat", impatient.signal));
await until(async () => (await waiting()) === 7);
impatient.abort();
await abandoned;
await until(async () => (await waiting()) === 6);
await reload(8);
const deployment = run("deploy", "chat", await modelServer("new"));
await until(() => finished === 6);
isHeld = false;
assert.equal((await responses).sort().join(" "), "1 1 2 2 3 3 new new new new new new");
await deployment;

async function connect() {
  const client = new Client({ name: "test", version: "1" });
  await client.connect(new StreamableHTTPClientTransport(new URL(`http://${web}/mcp`)));
  return client;
}
const call = async (client) => (await client.callTool({ name: "who" })).content[0].text;

console.log("MCP sessions work if their requests alternate between two nodes.");
const listeners = await promisify(execFile)(program, ["status", "listeners", "--json", "--api", secondApi]);
const nodes = [web, listeners.stdout.match(/127\.0\.0\.1:[1-9]\d*/)[0]];
for (let count = 0; count < 21; count++) {
  let requests = count;
  const alternate = (_, options) => fetch(`http://${nodes[requests++ % 2]}/mcp`, options);
  const client = new Client({ name: "test", version: "1" });
  await client.connect(new StreamableHTTPClientTransport(new URL(`http://${web}/mcp`), { fetch: alternate }));
  for (const _ of nodes) assert.equal(await call(client), client.getServerVersion().name);
  await client.close();
}

console.log("So do clients of the older SSE transport.");
await times(6, async (_, requests) => {
  const alternate = (url, options) => fetch(String(url).replace(web, nodes[requests++ % 2]), options);
  const client = new Client({ name: "test", version: "1" });
  await client.connect(new SSEClientTransport(new URL(`http://${web}/sse`), { fetch: alternate }));
  assert.equal(await call(client), client.getServerVersion().name);
  await client.close();
});

console.log("MCP sessions keep their servers across a reload.");
const clients = await times(21, connect);
const servers = clients.map((client) => client.getServerVersion().name);
assert.equal(new Set(servers).size, 3);
assert.deepEqual(await Promise.all(clients.map(call)), servers);
await reload(9);

console.log("Their calls finish during a deployment, and then they must start again.");
isHeld = true;
const calls = Promise.all(clients.map(call));
await until(() => working === 21);
const replacement = run("deploy", "mcp", await mcpServer("new"));
await until(async () => (await status("pools")).find(({ name }) => name === "mcp").deployed);
isHeld = false;
assert.deepEqual(await calls, servers);
await assert.rejects(call(clients[0]), { code: 404 });
assert.equal(await call(await connect()), "new");
await Promise.all(clients.map((client) => client.close()));
await replacement;
process.exit(0);
