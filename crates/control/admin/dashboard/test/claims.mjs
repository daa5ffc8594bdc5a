// The dashboard claims only what the API knows: node test/claims.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { origin, picture, until } from "./helpers.mjs";
import { runSteps } from "./scene.mjs";

const [blue, green, red] = [await origin("blue"), await origin("green"), await origin("red")];
const POOL = "shop.localhost";

async function editTargetsOfAFile({ page, balancer, go, see, press, dialog, agree }) {
  const choose = async (address, choice) => {
    await press(`Change ${address}`);
    await dialog.getByRole("radio", { name: choice }).press("Space");
  };
  await balancer.api(`pools/${POOL}/targets`, "POST", { address: green.at });
  await go(`pools/${POOL}`);

  await choose(green.at, "Remove");
  await see("does not have it, so a reload does not bring it back");
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await press("Cancel", dialog);

  await choose(blue.at, "Weight");
  await dialog.getByRole("checkbox").check();
  await dialog.getByRole("radio", { name: "Remove" }).press("Space");
  await see("still has it: a reload brings it back");
  await dialog.getByRole("radio", { name: "Weight" }).press("Space");
  await dialog.getByRole("checkbox").uncheck();
  await dialog.getByLabel("Weight, 0 to 1000").fill("0");
  await agree(["keeps the weight 1"], "Set weight", "edit-target");

  // Only a weight brings it back, so nothing offers to enable it.
  await page.getByRole("cell", { name: "draining", exact: true }).waitFor();
  await press(`Change ${blue.at}`);
  await see("because its weight is 0");
  assert.equal(await dialog.getByRole("radio", { name: "Enable" }).count(), 0);
  await dialog.getByLabel("Weight, 0 to 1000").fill("3");
  await agree(["0 % → 75 %"], "Set weight", "edit-target");
  await balancer.api("reload", "POST");
}

async function followACanaryAndEditItsTargets({ page, balancer, go, see, press, dialog }) {
  await balancer.api(`pools/${POOL}/deployment`, "POST", { targets: [red.at], canary: { percent: 20, duration_ms: 600_000 } });
  await go("");
  await see(`A deployment is running in ${POOL}`);
  await see(/20 % of new clients, \w+ left; new: .*; old: /);
  await picture(page, "canary");
  await balancer.api(`pools/${POOL}/deployment`, "DELETE");

  await balancer.command("deploy", POOL, green.at, red.at);
  await go(`pools/${POOL}`);
  await press(`Change ${red.at}`);
  await dialog.getByRole("radio", { name: "Remove" }).press("Space");
  await see("A reload or a restart keeps it, and the configuration file is not changed.");
  assert.equal(await dialog.getByRole("checkbox").count(), 0);
  await press("Cancel", dialog);
}

async function countFailuresOfTargetsThatAreGone({ page, balancer, go }) {
  for (const _ of [1, 2]) assert.equal(await balancer.visit(POOL, "/?status=500"), 500);
  await balancer.command("deploy", POOL, blue.at);
  await go("");
  await page.getByRole("region", { name: "Rejections and failures" }).getByText(/^2Responses with a 5xx status/).waitFor();
}

async function banClients({ page, balancer, go, see, press, dialog, agree }) {
  const client = { "x-forwarded-for": "198.51.100.77", "user-agent": "Mozilla/5.0 Firefox/140.0" };
  await balancer.visit(POOL, "/", client);
  await until(async () => (await balancer.api(`history/sites/${POOL}`)).top.clients.length === 2);
  await go(`history/${POOL}`);
  await press("Ban 198.51.100.0");
  await dialog.getByLabel("Duration").selectOption("A year");
  await agree(["It outlasts a restart."], "Ban", "add-ban");
  await see(/^banned$/);
  assert.equal(await balancer.visit(POOL, "/", client), 403);

  await go("bans");
  await see("1 ban");
  await press("Add a ban");
  for (const [network, warning] of [["198.51.100.0/24", "This shortens that ban."], ["0.0.0.0/0", "every client that uses IPv4"]]) {
    await dialog.getByLabel("Address or network").fill(network);
    await see(warning);
  }
  await press("Ban", dialog);
  await see("Are you sure?");
  await press("Cancel", dialog);

  await go("");
  await see(/198.51.100.0\/24 is banned for another 36\d days.*, as ordered .* ago/);
  await picture(page, "orders");
}

async function lookAtAPeriodThatIsNotKept({ page, go, see }) {
  await go(`history/${POOL}?last_s=86400&until=${new Date(Date.now() - 90 * 86_400_000).toISOString()}`);
  await see("Outages are not known for this period");
  assert.equal(await page.getByText(/no outage/i).count(), 0);
}

async function noticeAFrozenBalancerAndARestart({ page, balancer, go }) {
  await go("");
  await page.getByRole("heading", { name: "What changed" }).scrollIntoViewIfNeeded();
  const banner = page.getByText("The balancer does not respond.");
  balancer.process.kill("SIGSTOP");
  await banner.waitFor();
  assert.equal((await banner.boundingBox()).y, 0);
  await picture(page, "frozen");
  balancer.process.kill("SIGCONT");
  await banner.waitFor({ state: "detached" });

  await go("events");
  await balancer.restart();
  await balancer.api("reload", "POST");
  const times = () => page.locator(".events time").evaluateAll((all) => all.map((one) => one.dateTime).reverse().join());
  await until(async () => (await times()) === (await balancer.api("events?follow=0")).map(({ time }) => time).join());
}

await runSteps((port) => `history.short_addresses = true
site."http://${POOL}:${port}".targets = ["${blue.at}"]
`, [
  editTargetsOfAFile,
  followACanaryAndEditItsTargets,
  countFailuresOfTargetsThatAreGone,
  banClients,
  lookAtAPeriodThatIsNotKept,
  noticeAFrozenBalancerAndARestart,
]);
