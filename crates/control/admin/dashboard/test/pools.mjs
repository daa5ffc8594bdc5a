// Pools offer only what works, also if there are hundreds: node test/pools.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { origin, picture, until } from "./helpers.mjs";
import { path, runSteps, text } from "./scene.mjs";

const [blue, green, red] = [(await origin("blue")).at, (await origin("green")).at, (await origin("red")).at];
const POOL = "shop.localhost";
writeFileSync(path("targets.json"), JSON.stringify({ targets: [blue] }));

const choices = (dialog) => dialog.locator(".choices label").allInnerTexts();

async function changeWhatCanBeChanged({ page, balancer, go, see, press, dialog, agree, cancel }) {
  await go("pools/found.localhost");
  await press(`Change ${blue}`);
  await see("It was discovered");
  assert.deepEqual(await choices(dialog), ["Drain", "Disable", "Close connections"]);
  await cancel();

  // The file still has the target, so it cannot be saved again.
  await balancer.api(`pools/${POOL}/targets/${green}`, "DELETE");
  await go(`pools/${POOL}`);
  await press("Add a target");
  await dialog.getByLabel("Address").fill(green);
  await see("The configuration file has it already");
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await agree([], "Add", "add-target");

  await balancer.api(`pools/${POOL}/targets/${green}/drain`, "POST");
  await page.getByRole("cell", { name: "draining", exact: true }).waitFor();
  for (const [address, sentence] of [[green, "It is draining, so the weight counts only once"], [red, "It is a backup, so the weight counts only while"]]) {
    await press(`Change ${address}`);
    await dialog.getByRole("radio", { name: "Weight" }).press("Space");
    await see(sentence);
    await cancel();
  }
  await balancer.command("target", "enable", POOL, green);
}

async function learnWhyAPoolGetsNoTraffic({ page, balancer, go, see, press, dialog, cancel }) {
  const orders = [
    [["pool", "drain"], ["pool", "enable"], "This pool is drained", "its pool is drained"],
    [["maintenance", "on"], ["maintenance", "off"], "This pool is in maintenance", "its pool is in maintenance"],
  ];
  for (const [begin, end, notice, why] of orders) {
    await balancer.command(...begin, POOL);
    await see(notice);
    await press(`Change ${blue}`);
    await see(`It gets no traffic, because ${why}.`);
    assert.ok(!(await choices(dialog)).includes("Enable"));
    await cancel();
    await balancer.command(...end, POOL);
    await page.getByText(notice).waitFor({ state: "detached" });
  }

  await balancer.command("maintenance", "on", POOL);
  await go(`explain?request=${POOL}:${balancer.port}/`);
  await page.getByRole("status").locator("dd", { hasText: blue }).getByText("closed for maintenance").waitFor();
  await balancer.command("maintenance", "off", POOL);

  await page.getByLabel("Request").fill("/cart");
  await press("Explain");
  await page.getByRole("alert").getByText("as the listener").waitFor();
}

async function keepAnEditOfADeployedPool({ page, balancer, go, see, press, dialog, agree }) {
  const stored = text("evenkeel.toml");
  await balancer.command("deploy", POOL, blue, green);
  await go(`pools/${POOL}`);
  await press(`Change ${green}`);
  await dialog.getByRole("radio", { name: "Remove" }).press("Space");
  await agree(["A reload or a restart keeps it"], "Remove", "remove-target");
  await see("from targets/s");

  await balancer.restart();
  assert.deepEqual((await balancer.api(`pools/${POOL}/targets`)).map(({ address }) => address), [blue]);
  assert.equal(text("evenkeel.toml"), stored);

  await balancer.api(`pools/${POOL}/deployment`, "POST", { targets: ["127.0.0.1:1"], timeout_ms: 1000 });
  await go("");
  await page.getByRole("region", { name: "State" }).getByText(`Deployment to pool ${POOL} failed at`).waitFor();
}

async function findATargetByItsName({ page, go }) {
  const names = page.getByRole("region", { name: "All targets" }).locator("tbody b");
  await go("pools/named.localhost");
  await page.getByRole("button", { name: "Target", exact: true }).click();
  await until(async () => (await names.first().innerText()) === "Web-1");

  await page.getByLabel("Filter targets").fill("unknown web-77");
  await until(async () => (await names.allInnerTexts()).join() === "Web-77");
}

async function followOneOfHundredsOfSites({ page, balancer, go, see }) {
  const site = (number) => `site."http://site${number}.localhost:${balancer.port}".targets = ["${number === 288 ? "127.0.0.1:1" : blue}"]`;
  writeFileSync(path("sites/many.toml"), Array.from({ length: 300 }, (_, number) => site(number)).join("\n"));
  await balancer.api("reload", "POST");

  await go("listeners/web");
  await page.getByLabel("Filter routes").fill("site99.");
  await page.getByRole("row", { name: /^site99/ }).waitFor();

  await go("pools");
  await page.getByLabel("Filter pools").fill("site277");
  await page.getByRole("link", { name: "site277.localhost" }).click();
  await see("Only the first 128 listeners and pools get them.");
  await page.goBack();
  assert.equal(await page.getByLabel("Filter pools").inputValue(), "site277");

  await go("");
  const failing = page.locator(".flow .node.bad", { hasText: "site288.localhost" });
  await until(async () => (await balancer.visit("site288.localhost")) === 503 && failing.count());
  const hasLine = (node) => {
    const [x, y] = [node.offsetLeft, node.offsetTop + node.offsetHeight / 2];
    const ends = [...document.querySelectorAll(".flow path")].map((line) => line.getPointAtLength(line.getTotalLength()));
    return ends.some((end) => Math.hypot(end.x - x, end.y - y) < 2);
  };
  await until(() => failing.evaluate(hasLine));
  await page.getByRole("region", { name: "Rejections and failures" }).getByText("connect-refused").waitFor();
  await picture(page, "hundreds");
}

async function readAHeadlineAndWhatFollows({ page, balancer, go, see }) {
  await balancer.api("rollback", "POST");
  await balancer.api(`pools/${POOL}/targets`, "POST", { address: "127.0.0.1:1" });
  await balancer.api(`pools/${POOL}/targets/${blue}`, "DELETE");
  const headline = page.locator(".summary.bad h1");
  await until(async () => (await balancer.visit(POOL)) === 503 && headline.count());

  const colorOf = (locator) => locator.evaluate((element) => getComputedStyle(element).color);
  assert.notEqual(await colorOf(page.locator(".summary li").first()), await colorOf(headline));
  assert.doesNotMatch(await page.locator(".summary").innerText(), /`/);

  await go("fleet");
  await see("This process is not a node of a fleet.");
}

// The names ascend as the addresses descend.
const named = Array.from({ length: 150 }, (_, index) => `{ address = "127.0.9.${150 - index}:1", name = "Web-${index + 1}" }`);
await runSteps((port) => `listener.second = { bind = "127.0.0.1:0", protocol = "http", route = [{ respond.status = 404 }] }
site."http://${POOL}:${port}".targets = ["${blue}", "${green}", { address = "${red}", priority = 1 }]
site."http://found.localhost:${port}".discover.file = "${path("targets.json")}"
site."http://named.localhost:${port}".targets = [${named}]
`, [
  changeWhatCanBeChanged,
  learnWhyAPoolGetsNoTraffic,
  keepAnEditOfADeployedPool,
  findATargetByItsName,
  followOneOfHundredsOfSites,
  readAHeadlineAndWhatFollows,
]);
