// Uses the dashboard of a fleet in a real browser: ETCD=http://127.0.0.1:PORT node test/fleet.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { checkAccess, folder, hands, origin, picture, runInBrowser, start } from "./helpers.mjs";

const etcd = new URL(process.env.ETCD);
const FLEET = `test-${process.pid}`;

/** Forwards connections to etcd, until it is cut. */
async function linkToEtcd() {
  const sockets = new Set();
  const server = createServer((client) => {
    const upstream = connect(Number(etcd.port), etcd.hostname);
    for (const [from, to] of [[client, upstream], [upstream, client]]) {
      sockets.add(from);
      from.on("error", () => to.destroy()).pipe(to);
    }
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const cut = () => {
    server.close();
    sockets.forEach((socket) => socket.destroy());
  };
  return { url: `http://127.0.0.1:${server.address().port}`, cut };
}

async function node(name, store, tables = "") {
  const file = join(folder, `${name}.toml`);
  writeFileSync(file, `
state_dir = "${folder}/${name}"
workers.count = 1
admin = { bind = "127.0.0.1:0", audit_log = "${folder}/audit.log" }
listener.web = { bind = "127.0.0.1:0", protocol = "http" }
fleet = { name = "${FLEET}", node = "${name}", etcd = "${store}", trial = "2s" }
${tables}`);
  const { child, line } = await start(["run", file], "admin API:");
  const admin = line.match(/http:\/\/[\d.:]+/)[0];
  const api = async (path, init) => {
    const response = await fetch(`${admin}/api/v1/${path}`, init);
    assert.ok(response.ok, `${path}: ${response.status}`);
    return response.json();
  };
  const [{ bound: [web] }] = await api("listeners");
  return { child, admin, api, web };
}

/** Plans a text, and applies it. The dialog stays open. */
async function apply({ page, press, dialog, type }, text, hasTrial = true) {
  await type(text);
  await press("What would change?");
  await press("Apply …");
  await hands(page).unfold();
  await dialog.getByText(/evenkeel fleet apply FILE --revision \d/).waitFor();
  await dialog.getByText("This would change").waitFor();
  assert.ok(await dialog.evaluate((element) => element.scrollWidth <= element.clientWidth), "the plan is wider than its dialog");
  if (!hasTrial) await dialog.getByLabel("Skip the trial").check();
  await press("Apply", dialog);
}

async function changeConfiguration(scene, [lb1, lb2], shared) {
  const { page, see, open, press, dialog, agree } = scene;
  const result = (text) => dialog.getByRole("listitem").filter({ hasText: text }).waitFor();
  const stored = async () => (await lb2.api("fleet/config")).config;
  await open("Configuration");
  await see("The fleet has no configuration yet.");
  await scene.type(shared.replace('pool = "app"', 'pool = "nowhere"'));
  await press("What would change?");
  await see('there is no pool "nowhere"');
  await apply(scene, shared);
  for (const name of ["lb1", "lb2", "lb3"]) await result(`${name} ok`);
  await press("Close", dialog);
  await see("Shared configuration, revision 1");

  // A change that fails requests is withdrawn, and stays in the editor.
  const traffic = setInterval(() => fetch(`http://${lb1.web}/`).then((response) => response.text()).catch(() => {}), 10);
  const failing = shared.replace('pool = "app"', "respond.status = 500");
  await apply(scene, failing);
  await see("Node lb1 is trying it.");
  await picture(page, "fleet-trial");
  await see("The change was withdrawn: on lb1");
  await picture(page, "fleet-withdrawn");
  await press("Close", dialog);
  await scene.hasText(failing);
  assert.equal(await stored(), shared);

  // Another operator's change is not undone unnoticed.
  await lb2.api("pools/app/targets", { method: "POST", headers: { "content-type": "application/json" }, body: `{"address": "${(await origin("blue")).at}"}` });
  await see("has changed since you began to edit it");
  assert.ok(await page.getByRole("button", { name: "Apply …" }).isDisabled());
  await checkAccess(page, "outdated draft");
  await picture(page, "fleet-outdated");
  await press("Keep my text");

  // The own file of lb3 has a pool of this name.
  const before = await stored();
  await apply(scene, `${before}\n[pool.local]\ntargets = ["127.0.0.1:1"]\n`, false);
  for (const text of ["lb1 ok", "lb2 ok", "lb3 rejected"]) await result(text);
  await checkAccess(page, "result of each node");
  await picture(page, "fleet-rejected");
  await press("Close", dialog);
  await open("Fleet");
  await see("Node lb3 rejects the configuration");
  await picture(page, "fleet-rejecting-node");

  await open("Configuration");
  await press("1 step back …");
  await agree(["All nodes return to that shared configuration", "evenkeel rollback 1"], "Roll back", "rollback", true);
  assert.equal(await stored(), before);
  await scene.hasText(before);
  await picture(page, "fleet-configuration");

  await press("Reload this node's file");
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await agree(["the other nodes are not changed"], "Reload", "reload", true);
  return traffic;
}

async function drainTarget({ page, open, press, dialog, agree }, other, address) {
  await open("Pools");
  await page.getByRole("link", { name: "app" }).click();
  await press(`Change ${address}`);
  await dialog.getByRole("radio", { name: "Remove" }).press("Space");
  await dialog.getByText("A reload does not undo it.").waitFor();
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await dialog.getByRole("radio", { name: "Drain" }).press("Space");
  await picture(page, "fleet-drain");
  await agree(["applies to all nodes"], "Drain", "drain-target");
  while ((await other.api(`pools/app/targets/${address}`)).state !== "draining") await page.waitForTimeout(20);
}

async function story(browser) {
  const link = await linkToEtcd();
  const red = await origin("red");
  const nodes = [await node("lb1", link.url), await node("lb2", link.url), await node("lb3", link.url, 'pool.local.targets = ["127.0.0.1:1"]')];

  const context = await browser.newContext({ viewport: { width: 1280, height: 900 } });
  const page = await context.newPage();
  // Includes the ten seconds of a lease.
  page.setDefaultTimeout(40_000);
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  const see = (text) => page.getByText(text).locator("visible=true").first().waitFor();
  const scene = { page, see, ...hands(page) };
  const row = (name) => page.getByRole("row", { name });

  await page.goto(nodes[0].admin);
  await scene.open("Fleet");
  await see("No configuration yet · 3 of 3 nodes current");
  const shared = `[pool.app]\ntargets = ["${red.at}"]\n\n[[listener.web.route]]\nname = "all"\npool = "app"\n`;
  const traffic = await changeConfiguration(scene, nodes, shared);
  await drainTarget(scene, nodes[1], red.at);

  await scene.open("Sites");
  await see("cannot add or change the sites that the fleet shares");
  assert.equal(await page.getByRole("button", { name: "Add a site" }).count(), 0);

  await scene.open("Fleet");
  await row(/^All [1-9]/).waitFor();
  nodes[2].child.kill("SIGKILL");
  await row(/^lb3 unreachable/).waitFor();
  assert.equal(await page.getByRole("button", { name: /^Forget/ }).count(), 1);
  await checkAccess(page, "fleet");
  await picture(page, "fleet");

  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 375, height: 740 });
  assert.ok((await page.evaluate("document.documentElement.scrollWidth - innerWidth")) <= 0, "the fleet is too wide for a phone");
  await checkAccess(page, "fleet on a phone");
  await picture(page, "fleet-phone");
  await page.setViewportSize({ width: 1280, height: 900 });

  await scene.press("Forget lb3");
  await scene.agree(["evenkeel fleet forget lb3"], "Forget", "forget-node");
  await see("2 of 2 nodes current");

  link.cut();
  await see("The store cannot be used");
  await row(/^lb2/).waitFor({ state: "detached" });
  await picture(page, "fleet-store");
  await scene.open("Configuration");
  await scene.type(shared);
  await scene.press("What would change?");
  await see("nothing was changed, and the nodes keep serving");
  await picture(page, "fleet-store-editor");

  clearInterval(traffic);
  assert.deepEqual(complaints, []);
}

await runInBrowser(story);
