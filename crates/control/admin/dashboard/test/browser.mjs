// Uses the dashboard of a real balancer in a real browser: node test/browser.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { checkAccess, folder, hands, origin, picture, program, runInBrowser, start } from "./helpers.mjs";

const TOKEN = "correct-horse-battery-staple";
const file = join(folder, "evenkeel.toml");
const certificate = fileURLToPath(new URL("../../../../configuration/config/tests/golden/tls/a", import.meta.url));

async function balancer(admin, web, targets) {
  writeFileSync(file, `
state_dir = "${folder}/state"
[admin]
bind = "${admin}"
token = { env = "TOKEN" }
audit_log = "${folder}/audit.log"
[listener.web]
bind = "${web}"
protocol = "http"
pool = "app"
[[listener.web.route]]
name = "shop"
when = { path = "/shop/**" }
pool = "app"
[[listener.web.route]]
name = "canary"
when = { path = "/new/**" }
split = { app = 90, next = 10 }
[pool.next]
targets = [{ address = "${targets[1]}", name = "next-1" }]
health = { check = "http", interval = "1s", timeout = "1s" }
[listener.secure]
bind = "127.0.0.1:0"
protocol = "tcp"
pool = "app"
tls.certificates = [{ cert = "${certificate}.pem", key = "${certificate}.key" }]
[pool.app]
targets = ${JSON.stringify(targets)}
health = { check = "http", interval = "200ms", timeout = "200ms" }
`);
  const { child, line } = await start(["run", file], "admin API:", { TOKEN });
  return { child, admin: line.match(/http:\/\/([\d.:]+)/)[1] };
}

async function api(admin, method, path, body) {
  const type = path.startsWith("config") ? "application/toml" : "application/json";
  const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { "content-type": type }) };
  const answer = await fetch(`http://${admin}/api/v1/${path}`, { method, headers, body });
  assert.ok(answer.ok, `${method} ${path}: ${answer.status}`);
  return answer.json();
}

async function changeTargets({ page, admin, open, press, dialog, agree }) {
  const { at } = await origin("blue");
  const known = async () => (await api(admin, "GET", "pools/app/targets")).find(({ address }) => address === at);
  const choose = async (state, choice) => {
    await page.getByRole("row").filter({ hasText: at }).getByRole("cell", { name: state, exact: true }).waitFor();
    await page.getByRole("button", { name: `Change ${at}` }).press("Enter");
    await dialog.getByRole("radio", { name: choice }).press("Space");
  };
  await open("Pools");
  await page.getByRole("link", { name: "app" }).click();
  await press("Add a target");
  await dialog.getByLabel("Address").fill(at);
  await agree([`target add app ${at}`, "POST /api/v1/pools/app/targets"], "Add", "add-target");
  await choose("up", "Drain");
  await checkAccess(page, "dialog");
  await picture(page, "drain");
  await agree(["It gets no new work", `target drain app ${at}`], "Drain", "drain-target");
  await choose("draining", "Disable");
  await agree([`target disable app ${at}`], "Disable", "edit-target");
  await choose("disabled", "Enable");
  await agree([`target enable app ${at}`], "Enable", "edit-target");
  await choose("up", "Weight");
  await dialog.getByLabel("Weight, 0 to 1000").fill("8");
  await agree([/\d+ % → \d+ %/, "--weight 8"], "Set weight", "edit-target");
  assert.equal((await known()).weight, 8);
  await choose("up", "Close connections");
  await agree([`connection close --pool app --target ${at}`], "Close all", "close-connections");
  await choose("up", "Remove");
  await agree(["a reload does not bring it back"], "Remove", "remove-target");
  assert.equal(await known(), undefined);
  await checkAccess(page, "pool");
}

async function drainLastTarget({ page, admin, see, open, press, dialog, agree }) {
  const state = async () => (await api(admin, "GET", "pools/next/targets/next-1")).state;
  await open("Pools");
  await page.getByLabel("Filter pools").fill("NEX");
  await page.getByRole("link", { name: "app" }).waitFor({ state: "detached" });
  await page.getByRole("link", { name: "next" }).click();
  await page.getByRole("row", { name: /^next-1 127/ }).getByRole("button").click();
  await dialog.getByText("This is the last available target of pool next.").waitFor();
  await press("Drain", dialog);
  await dialog.getByText("Are you sure?").waitFor();
  assert.equal(await state(), "up");
  await checkAccess(page, "second question");
  await picture(page, "last-target");
  await agree([], "Drain anyway", "drain-target");
  assert.equal(await state(), "draining");

  await page.getByRole("navigation").getByRole("link", { name: "Overview" }).click();
  await page.locator(".summary.warn h1", { hasText: "next" }).waitFor();
  await api(admin, "PATCH", "pools/next/targets/next-1", '{"state": "enabled"}');
  await see("All 3 targets are up");
}

async function lookAtRoutes({ page, web, open }) {
  await page.locator(".flow .node", { hasText: "canary" }).waitFor();
  await page.locator(".flow .node", { hasText: "next-1" }).waitFor();
  const width = async (share) => Number(await page.locator(".flow path", { hasText: share }).getAttribute("stroke-width"));
  const ratio = (await width(/^90 %$/)) / (await width(/^10 %$/));
  assert.ok(Math.abs(ratio - 9) < 0.01, `the branches of a 90/10 split have a ratio of ${ratio}`);

  const missing = setInterval(() => fetch(`http://${web}/?status=404`).then((response) => response.text(), () => {}), 50);
  await page.locator(".chart dl > div", { hasText: /^4xx[1-9]/ }).waitFor();
  clearInterval(missing);

  await open("Routes");
  const rows = page.getByRole("region", { name: "All routes" }).getByRole("row");
  await rows.filter({ hasText: "shop" }).waitFor();
  await checkAccess(page, "routes");
  await picture(page, "routes");
  await page.getByLabel("Filter routes").fill("web /new");
  await rows.filter({ hasText: "shop" }).waitFor({ state: "detached" });
  assert.match(await rows.last().innerText(), /^canary/);
}

async function lookAtRequests({ page, web, see, open, press, agree }) {
  await open("Listeners");
  await checkAccess(page, "listeners");
  await page.getByRole("link", { name: "web" }).click();
  await page.getByRole("row", { name: /^shop .* pool app [1-9]/ }).waitFor();

  await open("Slow requests");
  for (const path of ["search?delay=300ms", "checkout?status=500"]) await (await fetch(`http://${web}/${path}`)).text();
  await page.getByRole("region", { name: "The latest failed requests" }).getByText(/GET \/checkout → .* in app: 500/).waitFor();
  await page.getByRole("region", { name: "The slowest" }).getByText(/first byte \d/).first().waitFor();
  await page.getByRole("region", { name: "Paths by median latency" }).getByText("GET /search", { exact: true }).waitFor();
  await page.getByRole("region", { name: "The busiest clients" }).getByText("127.0.0.1").waitFor();
  await checkAccess(page, "slow requests");
  await picture(page, "slow");

  await open("Explain");
  await page.getByLabel("Request").fill("nonsense");
  await press("Explain");
  await see("neither a URL nor a path");
  await page.getByLabel("Request").fill("http://example.com/shop/cart");
  await press("Explain");
  await see("shop: path=/shop/**");
  await checkAccess(page, "explain");
  await picture(page, "explain");

  await open("Events");
  await see("up → draining");
  await checkAccess(page, "events");

  await open("Connections");
  await checkAccess(page, "connections");
  const client = connect(Number(web.split(":")[1]), "127.0.0.1").on("error", () => {}).resume();
  const closed = new Promise((done) => client.on("close", done));
  client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
  await once(client, "connect");
  await page.getByLabel("Filter connections").fill(`:${client.localPort} `);
  await press(`Close 127.0.0.1:${client.localPort}`);
  await agree(["It is closed immediately"], "Close", "close-connection");
  await closed;
}

async function watchRequests({ page, web, see, open, press }) {
  const rows = page.getByRole("region", { name: "Latest requests" }).getByRole("row");
  const get = async (path) => (await fetch(`http://${web}/${path}`)).text();
  await open("Live");
  await rows.filter({ hasText: "route shop · pool app" }).first().waitFor();

  await page.getByLabel("Status").fill("bad");
  await press("Filter");
  await see("is not a status");
  await page.getByLabel("Status").fill("400,5xx");
  await press("Filter");
  await see("Watching.");

  await get("shop/pay?status=500&key=secret");
  const markup = "/<img/src=x/onerror=alert(1)>";
  connect(Number(web.split(":")[1]), "127.0.0.1").on("error", () => {}).resume().write(`GET ${markup} HTTP/1.1\r\nhost: <i>\r\n\r\n`);
  await rows.filter({ hasText: /500GET \/shop\/pay/ }).waitFor();
  await rows.filter({ hasText: markup }).waitFor();
  assert.equal(await rows.locator("img, i").count(), 0);
  assert.ok(!(await page.content()).includes("secret"));
  await checkAccess(page, "live requests");
  await picture(page, "tail");

  const closed = page.waitForEvent("requestfailed", (request) => request.url().includes("/tail"));
  await press("Pause");
  await closed;
  await get("unseen?status=500");
  await press("Resume");
  await see("Watching. Requests during an interruption");
  await get("later?status=500");
  await rows.nth(1).getByText("GET /later").waitFor();
  assert.equal(await rows.count(), 4);
}

async function deployAndPause({ page, admin, see, open }) {
  const run = (...args) => promisify(execFile)(program, [...args, "--api", `http://${admin}`, "--token", TOKEN]);
  await run("deploy", "next", (await origin("new")).at);
  await open("Events");
  await page.locator(".events .good", { hasText: "Deployment to pool next" }).waitFor();

  await run("pool", "pause", "next");
  await open("Pools");
  await see("paused, deployed");
  await page.getByRole("link", { name: "next" }).click();
  await see("targets from a deployment");
  await see("This pool is paused");
  await run("pool", "resume", "next");
  await page.getByText("This pool is paused").waitFor({ state: "detached" });
}

async function changeConfiguration({ page, admin, see, open, press, dialog, agree, type }) {
  const algorithm = async () => (await api(admin, "GET", "pools/app")).algorithm;
  await open("Configuration");
  await see(/\d+ days left/);
  const written = readFileSync(file, "utf8");
  await press("Show what is running");
  await page.getByRole("textbox", { name: "The running configuration" }).waitFor();
  await type(written.replace('"app"', '"nowhere"'));
  await press("What would change?");
  await see('there is no pool "nowhere"');
  await type(`${written.replace("/new/", "/store/")}algorithm = "maglev"`);
  await press("What would change?");
  await see('what matches { path = "/store/**" } moves from pool app to split app 90, next 10');
  await press("Apply …");
  await agree(["algorithm round-robin → maglev"], "Apply", "replace-config", true);
  assert.equal(await algorithm(), "maglev");

  await press("1 step back …");
  await agree(["algorithm maglev → round-robin", "evenkeel rollback 1"], "Roll back", "rollback", true);
  assert.equal(await algorithm(), "round-robin");
  await checkAccess(page, "configuration");

  writeFileSync(file, `${written.replace("/new/", "/buy/")}algorithm = "p2c"`);
  await press("Reload the file");
  await hands(page).unfold();
  await dialog.getByText("With this effect").waitFor();
  await dialog.getByLabel("Roll back unless I confirm it").check();
  await picture(page, "reload");
  await agree(["algorithm round-robin → p2c", "reload --confirm 60s"], "Reload", "reload-until-confirmed", true);
  await press("Keep it …");
  await agree(["evenkeel confirm"], "Keep it", "confirm");
  assert.deepEqual([await algorithm(), (await api(admin, "GET", "status")).rollback_in_s], ["p2c", null]);
}

async function moveAgent(context) {
  const run = async (name, text) => {
    writeFileSync(join(folder, name), `workers.count = 1\nadmin = { bind = "127.0.0.1:0", audit_log = "${folder}/audit.log" }\n${text}`);
    const { child, line } = await start(["run", join(folder, name)], "admin API:", { KEY: TOKEN + TOKEN });
    return { child, admin: line.match(/http:\/\/([\d.:]+)/)[1] };
  };
  const node = (name, known) => run(name, `
cluster = { node = "${name}", bind = "127.0.0.1:0", key = { env = "KEY" }, overload = "100%", rebalance = false${known} }
listener.agents = { bind = "127.0.0.1:0", protocol = "tunnel" }
pool.endpoints.discover.agents = "*"`);
  const page = await context.newPage();
  const { open, press, dialog, agree } = hands(page);
  const one = await node("one", "");
  await page.goto(`http://${one.admin}/#/cluster`);
  await page.getByRole("row", { name: /^one.*active/ }).waitFor();
  const [{ address }] = await api(one.admin, "GET", "nodes");
  const [{ bound: [entrance] }] = await api(one.admin, "GET", "listeners");
  const two = await node("two", `, join = "${address}"`);
  const agent = await run("agent", `
listener.shop = { protocol = "http", pool = "app", agent = { connect = "http://${entrance}", connections = 1, name = "laptop" } }
pool.app.targets = ["127.0.0.1:1"]`);
  await open("Agents");
  await page.getByRole("row", { name: /^laptop/ }).waitFor();
  await page.getByRole("button", { name: /^Move / }).click();
  await dialog.getByLabel("Destination node").selectOption("two");
  await agree([/agent move \w+ --to two/], "Move", "move-agent");
  await page.getByRole("region", { name: "All agents" }).getByRole("cell", { name: "two", exact: true }).waitFor();
  await checkAccess(page, "agents");
  await picture(page, "agents");
  await open("Cluster");
  await page.getByText("2 of 2 nodes active").waitFor();
  await page.getByRole("list", { name: "Agents on two" }).getByText("laptop").waitFor();
  await checkAccess(page, "cluster");
  await picture(page, "cluster");
  await press("Drain this node");
  await agree(["evenkeel node drain"], "Drain", "drain-node");
  await press("Enable this node");
  await agree(["evenkeel node enable"], "Enable", "enable-node");

  two.child.kill("SIGKILL");
  await page.getByRole("navigation").getByRole("link", { name: "Overview" }).click();
  await page.locator(".summary:not(.good)", { hasText: /node two/i }).waitFor();
  await page.close();
  [one, two, agent].forEach(({ child }) => child.kill("SIGKILL"));
}

async function lookAtManyListeners(context) {
  const listeners = Array.from({ length: 60 }, (_, n) => `listener.site${n} = { bind = "127.0.0.1:0", protocol = "http", pool = "app" }`);
  const config = ['admin.bind = "127.0.0.1:0"', 'pool.app.targets = ["127.0.0.1:1", "127.0.0.1:2"]', ...listeners];
  writeFileSync(join(folder, "many"), config.join("\n"));
  const { child, line } = await start(["run", join(folder, "many")], "admin API:");
  const page = await context.newPage();
  await page.goto(line.match(/http:\/\/[\d.:]+/)[0]);
  await page.locator(".summary.idle", { hasText: "2 targets have not been checked" }).waitFor();
  await picture(page, "many-listeners");
  await page.getByRole("button", { name: "42 listeners hidden" }).click();
  await page.locator(".flow .node", { hasText: "site" }).nth(59).waitFor();
  await page.close();
  child.kill("SIGKILL");
}

/** Another site is refused as such, before anybody asks for its token. */
async function comeFromElsewhere(context, admin) {
  const form = `<form method="post" action="http://${admin}/api/v1/reload"><button>Win</button></form>`;
  const site = createServer((_, answer) => answer.setHeader("content-type", "text/html").end(form)).listen(0, "127.0.0.1");
  await once(site, "listening");
  const page = await context.newPage();
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  await page.getByRole("button").click();
  await page.getByText('"reason":"forbidden"').waitFor();
  await page.waitForLoadState();
  await page.close();
  site.close();
}

async function story(browser) {
  const [red, green] = [await origin("red"), await origin("green")];
  let running = await balancer("127.0.0.1:0", "127.0.0.1:0", [red.at, green.at]);
  const { admin } = running;
  const [{ bound: [web] }] = await api(admin, "GET", "listeners");
  const traffic = setInterval(() => fetch(`http://${web}/${Math.random() < 0.8 ? "shop/" : ""}`).then((answer) => answer.text()).catch(() => {}), 20);

  const context = await browser.newContext({ viewport: { width: 1280, height: 900 } });
  const page = await context.newPage();
  page.setDefaultTimeout(30_000);
  const complaints = [];
  page.on("console", (message) => {
    // The browser reports refused requests itself; some are refused on purpose.
    if (message.type() === "error" && !message.text().includes("Failed to load resource")) complaints.push(message.text());
  });
  page.on("pageerror", (error) => complaints.push(String(error)));
  page.on("request", (request) => assert.ok(!request.url().includes(TOKEN) && request.url().startsWith(`http://${admin}/`), request.url()));
  const asked = [];
  page.on("request", (request) => asked.push(request.url()));
  const see = (text) => page.getByText(text).locator("visible=true").first().waitFor();

  await page.goto(`http://${admin}/`);
  await page.getByLabel("Admin token").fill("a guess");
  await page.getByRole("button", { name: "Continue" }).click();
  await see("The token is wrong.");
  await checkAccess(page, "login");
  await page.getByLabel("Admin token").fill(TOKEN);
  await page.getByRole("button", { name: "Continue" }).click();

  await see("All 3 targets are up");
  await see(/^[1-9]\d* requests? per second\.$/);
  await checkAccess(page, "overview");
  await picture(page, "overview");

  // A target dies, and the page says so, and why, without being asked.
  const died = Date.now();
  red.child.removeAllListeners("exit");
  red.child.kill("SIGKILL");
  await see(`Target ${red.at} of pool app is down`);
  await see("Probes found the port closed.");
  await page.locator(".node.bad", { hasText: red.at }).waitFor();
  const took = Date.now() - died;
  console.log(`a dead target was shown after ${took} ms`);
  // Only an otherwise idle machine can promise a time.
  if (process.env.EVENKEEL_TIMED) assert.ok(took < 2000);
  await picture(page, "target-down");
  await origin("red", red.at);
  await see("All 3 targets are up");

  const scene = { page, admin, web, see, ...hands(page) };
  await lookAtRoutes(scene);
  await drainLastTarget(scene);
  await changeTargets(scene);
  await lookAtRequests(scene);
  await watchRequests(scene);
  await changeConfiguration(scene);
  await deployAndPause(scene);
  await comeFromElsewhere(context, admin);
  await moveAgent(context);
  await lookAtManyListeners(context);

  // It survives a restart of the balancer.
  await scene.open("Live");
  await see("Watching.");
  running.child.removeAllListeners("exit");
  running.child.kill("SIGKILL");
  await see("The balancer does not respond.");
  running = await balancer(admin, web, [red.at, green.at]);
  await page.getByText("The balancer does not respond.").waitFor({ state: "detached" });
  await see("Watching. Requests during an interruption");

  // With ten thousand targets, the page holds only what is in view.
  const many = Array.from({ length: 10_000 }, (_, n) => `10.${n >> 16}.${(n >> 8) & 255}.${n & 255}:80`);
  const config = await (await fetch(`http://${admin}/api/v1/config`, { headers: { authorization: `Bearer ${TOKEN}` } })).text();
  await api(admin, "PUT", "config", `${config}\n[pool.many]\ntargets = ${JSON.stringify(many)}\n`);
  await page.goto(`http://${admin}/#/pools/many`);
  const table = page.getByRole("region", { name: "All targets" });
  await table.getByText(many[0], { exact: true }).waitFor();
  assert.ok((await table.getByRole("row").count()) < 60);
  await table.evaluate((element) => element.scrollTo(0, element.scrollHeight));
  await table.getByText(many.at(-1), { exact: true }).waitFor();
  await table.getByRole("button", { name: "Target" }).dblclick();
  await table.getByText(many[0], { exact: true }).waitFor();
  await page.getByLabel("Filter targets").fill("10.0.20.7:");
  await table.getByText("10.0.20.7:80", { exact: true }).waitFor();
  assert.equal(await table.getByRole("row").count(), 2);
  assert.deepEqual(asked.filter((url) => url.includes("many/targets") && !url.endsWith("limit=100")), []);

  // Dark, and on a phone.
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 375, height: 740 });
  for (const path of ["", "listeners/web", "routes", "pools/app", "cluster", "explain", "connections", "tail", "sites", "configuration"]) {
    await page.goto(`http://${admin}/#/${path}`);
    await page.locator(`nav a[href="#/${path.split("/")[0]}"][aria-current="page"]`).waitFor();
    const excess = await page.evaluate("document.documentElement.scrollWidth - innerWidth");
    assert.ok(excess <= 0, `#/${path} is ${excess} px too wide for a phone`);
    await checkAccess(page, `#/${path} on a phone`);
    await picture(page, `phone-${path.replace("/", "-") || "overview"}`);
  }
  clearInterval(traffic);
  assert.deepEqual(complaints, []);

  // This balancer is not a node of a fleet.
  assert.equal(await page.getByRole("link", { name: "Fleet" }).count(), 0);
  assert.deepEqual(asked.filter((url) => url.includes("/fleet")), []);
}

await runInBrowser(story);
