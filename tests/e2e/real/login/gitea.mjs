// Logs in with Chromium at a Gitea that has one redirect address for a wildcard site, and rotates its
// refresh tokens. Two connected nodes take turns. The argument is PATH/TO/evenkeel.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { chmodSync, chownSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { folder, freePort, origin, runInBrowser, start, until } from "../../../../crates/control/admin/dashboard/test/helpers.mjs";

const PASSWORD = "open-sesame-1";
const NOBODY = 65534;
const [giteaPort, port, ...syncPorts] = [await freePort(), await freePort(), await freePort(), await freePort()];
const gitea = `http://127.0.0.1:${giteaPort}`;
const site = (name) => `https://${name}.pr.localhost:${port}`;
const write = (name, text) => writeFileSync(join(folder, name), text);

// Gitea does not run as root.
const home = join(folder, "gitea");
const account = process.getuid() === 0 ? { uid: NOBODY, gid: NOBODY } : {};
mkdirSync(home);
write("gitea/app.ini", `
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = ${giteaPort}
ROOT_URL = ${gitea}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
[oauth2]
ACCESS_TOKEN_EXPIRATION_TIME = 2
INVALIDATE_REFRESH_TOKENS = true
`);
chmodSync(folder, 0o755);
if (account.uid) for (const path of [home, join(home, "app.ini")]) chownSync(path, NOBODY, NOBODY);

const options = { ...account, cwd: home, env: { PATH: process.env.PATH, HOME: home, USER: "nobody" } };
const withFolder = (...words) => ["--work-path", home, "--config", join(home, "app.ini"), ...words];
execFileSync("gitea", withFolder("migrate"), options);
for (const [name, ...flags] of [["root", "--admin"], ["anna"]]) {
  const fields = ["--username", name, "--password", PASSWORD, "--email", `${name}@example.com`, "--must-change-password=false"];
  execFileSync("gitea", withFolder("admin", "user", "create", ...fields, ...flags), options);
}

let provider;
let refreshes = 0;
async function startGitea() {
  provider = spawn("gitea", withFolder("web"), options);
  provider.stdout.on("data", (text) => (refreshes += String(text).match(/POST \/login\/oauth\/access_token .* 200 /g)?.length ?? 0));
  await until(() => fetch(`${gitea}/api/healthz`).then(({ ok }) => ok, () => false));
}
process.on("exit", () => provider?.kill("SIGKILL"));
await startGitea();

async function api(method, path, body) {
  const headers = { authorization: `Basic ${btoa(`root:${PASSWORD}`)}`, "content-type": "application/json" };
  const response = await fetch(`${gitea}/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.status === 204 ? undefined : response.json();
}
const client = await api("POST", "user/applications/oauth2", { name: "previews", confidential_client: true, redirect_uris: [`${site("login")}/_login/staff/callback`] });
write("client-secret", client.client_secret);

const app = await origin("preview");
const nodes = [];
for (const [index, name] of ["a", "b"].entries()) {
  write(`${name}.toml`, `
    admin.bind = "off"
    state_dir = "${join(folder, name)}"
    sync = { bind = "127.0.0.1:${syncPorts[index]}", peers = ["127.0.0.1:${syncPorts[1 - index]}"], secret.file = "client-secret" }
    login.staff = { openid = "${gitea}", client_id = "${client.client_id}", client_secret.file = "client-secret", host = "login.pr.localhost" }
    pool.app.targets = ["${app.at}"]

    [listener.web]
    bind = "127.0.0.1:0"
    protocol = "http"
    http.trust_forwarded = true
    route = [{ when.host = "*.pr.localhost", pool = "app", login = { provider = "staff", everyone = true } }]
  `);
  const { line } = await start(["run", "-c", join(folder, `${name}.toml`)], "listening: web");
  nodes.push(line.match(/127\.0\.0\.1:\d+/)[0]);
}
write("front.toml", `
  admin.bind = "off"
  state_dir = "${join(folder, "front")}"
  listener.web = { bind = "127.0.0.1:${port}", protocol = "http", pool = "nodes", tls.automatic.names = ["login.pr.localhost", "one.pr.localhost", "two.pr.localhost"] }
  pool.nodes = { targets = ${JSON.stringify(nodes)}, algorithm = "round-robin" }
`);
await start(["run", "-c", join(folder, "front.toml")], "listening: web");

await runInBrowser(async (browser) => {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  const page = await context.newPage();
  /** The different statuses of parallel requests. */
  const statuses = () => page.evaluate(async () => {
    const all = Array.from({ length: 10 }, async (_, number) => (await fetch(`/${number}`, { cache: "no-store" })).status);
    return [...new Set(await Promise.all(all))].join();
  });
  const staysLoggedIn = (isDone) => until(async () => (assert.equal(await statuses(), "200"), isDone()));

  await until(() => page.goto(`${site("one")}/a?b=c`).then(() => page.url().startsWith(gitea), () => false));
  await page.locator("[name=user_name]").fill("anna");
  await page.locator("[name=password]").fill(PASSWORD);
  await page.keyboard.press("Enter");
  await page.locator("#authorize-app").click();
  await page.waitForURL(`${site("one")}/a?b=c`);

  // The second preview needs no form, and gets a cookie of its own.
  assert.equal((await page.goto(`${site("two")}/d`)).status(), 200);
  assert.equal(page.url(), `${site("two")}/d`);
  const sessions = (await context.cookies()).filter(({ name }) => name.includes("login-session"));
  assert.deepEqual(sessions.map(({ domain }) => domain).sort(), ["one.pr.localhost", "two.pr.localhost"]);

  // Gitea would refuse a token that is spent twice.
  const before = refreshes;
  await staysLoggedIn(() => refreshes >= before + 4);

  // The token expires during an outage.
  provider.kill("SIGKILL");
  const stopped = Date.now();
  await staysLoggedIn(() => Date.now() > stopped + 5_000);
  await startGitea();
  const restarted = refreshes;
  await staysLoggedIn(() => refreshes > restarted);

  await api("PATCH", "admin/users/anna", { login_name: "anna", source_id: 0, prohibit_login: true });
  await until(async () => (await statuses()) === "401");
});
