// Uses the dashboards of a cluster during a partition: node test/cluster.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { folder, freePort, hands, NARROW, origin, picture, runInBrowser, start, until, WIDE } from "./helpers.mjs";

const CLIENT = "192.0.2.7";
const links = new Set();
let isPartitioned = false;

function setPartitioned(value) {
  isPartitioned = value;
  if (value) links.forEach((socket) => socket.destroy());
}

/** Forwards the connections of other nodes, except during a partition. Returns its address. */
async function forwardTo(port) {
  const server = createServer((peer) => {
    if (isPartitioned) return peer.destroy();
    const own = connect(port, "127.0.0.1");
    for (const [from, to] of [[peer, own], [own, peer]]) {
      links.add(from);
      from.on("error", () => to.destroy()).pipe(to);
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${server.address().port}`;
}

async function run(name, tables) {
  const file = join(folder, `${name}.toml`);
  writeFileSync(file, `state_dir = "${folder}/${name}"\nworkers.count = 1\nadmin = { bind = "127.0.0.1:0", audit_log = "${folder}/audit.log" }\n${tables}`);
  const { line } = await start(["run", file], "admin API:", { KEY: "the key that all nodes of this test share" });
  return line.match(/http:\/\/[\d.:]+/)[0];
}

async function node(browser, name, seed) {
  const port = await freePort();
  const address = await forwardTo(port);
  const admin = await run(name, `listener.agents = { bind = "127.0.0.1:0", protocol = "tunnel" }
listener.web = { bind = "127.0.0.1:0", protocol = "http", pool = "shop", http.trust_forwarded = "127.0.0.1", route = [{ when.path = "/own", respond.status = 200 }] }
pool.shop.discover.agents = "shop"
[cluster]
node = "${name}"
bind = "127.0.0.1:${port}"
advertise = "${address}"
key.env = "KEY"
overload = "100%"
rebalance.even_out = false
${seed ? `join = "${seed.address}"` : ""}`);
  const listeners = await (await fetch(`${admin}/api/v1/listeners`)).json();
  const bound = (wanted) => listeners.find((listener) => listener.name === wanted).bound[0];

  const page = await browser.newPage({ viewport: WIDE });
  // Several of the cluster's own timeouts may pass.
  page.setDefaultTimeout(90_000);
  return {
    page,
    address,
    entrance: bound("agents"),
    ...hands(page),
    go: (view) => page.goto(`${admin}/#/${view}`),
    see: (wanted) => page.getByText(wanted).locator("visible=true").first().waitFor(),
    isBanning: async () => (await fetch(`http://${bound("web")}/own`, { headers: { "x-forwarded-for": CLIENT } })).status === 403,
  };
}

async function banOnAllNodes(one, two) {
  await one.go("bans");
  await one.press("Add a ban");
  await one.dialog.getByLabel("Address or network").fill(CLIENT);
  await one.agree(["on all listeners and nodes"], "Ban", "add-ban");

  await two.go("events");
  await two.see(`Ban of ${CLIENT}`);
  await until(two.isBanning);
}

async function drainAnAgentOnOneNode(one, two) {
  await one.go("pools/shop");
  await one.page.getByRole("button", { name: /^Change agent/ }).click();
  await one.see("the other nodes of the cluster do not change");
  assert.equal(await one.dialog.getByRole("radio", { name: "Remove" }).count(), 0);
  await one.press("Drain", one.dialog);
  await one.agree([], "Drain anyway", "drain-target");
  await one.go("agents");
  await one.see("drained here");

  await two.page.setViewportSize(NARROW);
  await two.go("agents");
  await two.see("An agent can be moved only on the dashboard of a node that it is connected to.");
  await two.page.getByRole("row", { name: /^laptop/ }).getByText("one", { exact: true }).locator("visible=true").waitFor();
  assert.equal(await two.page.getByText("drained here").count(), 0);
}

async function loseTheOtherNode(one, two) {
  await one.page.getByRole("button", { name: /^Move / }).click();
  await one.dialog.getByLabel("Destination node").selectOption("two");
  await one.see("--to two");
  setPartitioned(true);
  await one.see("moves to a node with spare capacity");
  assert.doesNotMatch(await one.dialog.innerText(), /to.two/);
  await one.press("Cancel", one.dialog);

  for (const side of [one, two]) {
    await side.go("cluster");
    await side.see("1 of 2 nodes active");
  }
  const lost = one.page.getByRole("row", { name: /^two.*unreachable/ });
  assert.doesNotMatch(await lost.innerText(), /%/);
  await one.see("To drain another node, open its own dashboard.");
  await picture(one.page, "partition");

  await one.press("Drain this node");
  await one.see("No other node is active");
  await one.see("have nowhere to go");
  await one.press("Cancel", one.dialog);
}

async function liftTheBanOnOneSide(one, two) {
  await two.go("bans");
  await two.press(`Lift the ban of ${CLIENT}`);
  await two.agree([], "Lift", "remove-ban");
  assert.deepEqual([await one.isBanning(), await two.isBanning()], [true, false]);

  setPartitioned(false);
  await one.see("2 of 2 nodes active");
  await one.go("events");
  await one.see(`Ban of ${CLIENT} lifted`);
  await until(async () => !(await one.isBanning()));
}

await runInBrowser(async (browser) => {
  const one = await node(browser, "one");
  await run("agent", `pool.app.targets = ["${(await origin("blue")).at}"]
listener.shop = { protocol = "http", pool = "app", agent = { connect = "http://${one.entrance}", connections = 1, name = "laptop" } }`);
  await one.go("agents");
  await one.see("laptop");
  const two = await node(browser, "two", one);

  for (const step of [banOnAllNodes, drainAnAgentOnOneNode, loseTheOtherNode, liftTheBanOnOneSide]) {
    await step(one, two).catch(async (error) => {
      for (const { page } of [one, two]) console.error(`${step.name} has failed at ${page.url()}:\n${await page.locator("body").innerText()}`);
      throw error;
    });
  }
});
