// Slow requests and banned clients can be found: node test/activity.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";
import { lookAtAllWidths, picture, until } from "./helpers.mjs";
import { runSteps } from "./scene.mjs";

const SITE = "shop.localhost";
const POST = "/статьи/как-настроить-балансировщик-нагрузки";
const FIREFOX = "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0";
const DAY_MS = 86_400_000;

/** The responses that the test ends itself. A download has sent its head already. */
const held = [];
const application = createServer(({ url }, response) => {
  if (url === "/download") response.write("first part");
  if (["/download", "/slow"].includes(url)) held.push(response);
  else response.end();
});
await once(application.listen(0, "127.0.0.1"), "listening");

async function findASlowPageAmongDownloads({ page, balancer, go, see, press, dialog }) {
  await go("tail");
  await see("Watching.");

  // Each download begins before the page and ends after it, and its body takes longer than its head.
  const begun = performance.now();
  await Promise.all(Array.from({ length: 25 }, () => balancer.visit(SITE, "/download")));
  const headsMs = performance.now() - begun;
  const slow = balancer.visit(SITE, "/slow");
  await until(() => held.length === 26 && performance.now() - begun > 2 * headsMs + 1000);
  held.pop().end();
  await slow;

  await press("GET /slow");
  await dialog.getByText(/^first byte after/).waitFor();
  await lookAtAllWidths(page, "request");
  held.forEach((response) => response.end());
  await dialog.getByRole("link", { name: `Pool ${SITE}` }).click();

  const list = (name) => page.getByRole("region", { name }).getByRole("listitem");
  await list("The longest downloads").filter({ hasText: "GET /download" }).nth(9).waitFor();
  await list("The slowest recent requests").filter({ hasText: "GET /slow" }).waitFor();

  await until(async () => (await balancer.visit(SITE, encodeURI(POST))) && list("Paths by median latency").getByText(`GET ${POST}`, { exact: true }).count());
  await picture(page, "downloads");
}

async function findTheSiteOfAConnection({ page, balancer, go, see }) {
  const client = connect(balancer.port, "127.0.0.1");
  client.write(`GET / HTTP/1.1\r\nhost: ${SITE}\r\n\r\n`);
  await once(client, "data");

  await go("connections");
  await page.getByRole("button", { name: "Sent" }).click();
  await page.getByLabel("Filter connections").fill(`${SITE} :${client.localPort}`);
  await page.reload();
  await page.locator('th[aria-sort="descending"]', { hasText: "Sent" }).waitFor();
  await page.getByRole("cell", { name: SITE, exact: true }).waitFor();
  await lookAtAllWidths(page, "connections");

  await page.getByRole("link", { name: `127.0.0.1:${client.localPort}` }).click();
  await see("Watching.");
  assert.equal(await page.getByLabel("Client").inputValue(), "127.0.0.1");
  client.destroy();
}

async function claimNothingWithoutAResponse({ page, go }) {
  for (const view of ["connections", "agents"]) {
    await page.route(`**/api/v1/${view}*`, (route) => route.abort());
    await go(view);
    await page.getByRole("heading", { level: 1, name: view }).waitFor();
    await page.getByRole("main").getByText("The balancer does not respond.").waitFor();
    assert.doesNotMatch(await page.getByRole("main").innerText(), /Loading|is connected/);
    await page.unrouteAll();
  }
}

async function followABan({ page, balancer, go, see, press, agree }) {
  const [client, neighbour] = ["2001:db8::1", "2001:db8::2"].map((address) => ({ "x-forwarded-for": address, "user-agent": FIREFOX }));
  const report = (query = "") => balancer.api(`history/sites/${SITE}?${query}`);
  await balancer.visit(SITE, "/", client);
  await until(async () => (await report()).top.clients.length === 2);
  await go(`history/${SITE}`);
  await press("Ban 2001:db8::1");
  await agree(["ban add 2001:db8::/64", "A restart ends it: store_bans is off."], "Ban", "add-ban");
  assert.deepEqual([await balancer.visit(SITE, "/", client), await balancer.visit(SITE, "/", neighbour)], [403, 403]);

  await until(async () => (await report("client=2001:db8::1")).top.errors.length > 0);
  await page.getByRole("region", { name: "Clients" }).getByRole("link", { name: "2001:db8::1", exact: true }).click();
  await page.getByRole("region", { name: "Errors" }).getByRole("link", { name: "403 client-banned" }).waitFor();
  await page.getByRole("link", { name: "Show those on listener web." }).waitFor();
  await lookAtAllWidths(page, "banned-client");

  await page.getByRole("link", { name: "2001:db8::/64 is banned" }).click();
  await see("A restart ends all bans");
  await press("Lift the ban of 2001:db8::/64");
  await agree([], "Lift", "remove-ban");
  await go("events?filter=2001:db8");
  await until(async () => (await page.locator(".events b").allInnerTexts()).join() === "Ban of 2001:db8::/64 lifted,Ban of 2001:db8::/64");

  await go(`tail?host=${SITE}`);
  await see("names no host. Filter by its client instead.");
}

async function readWhatAReportCounts({ page, balancer, go, see, press }) {
  const marks = Buffer.from(`Z${"\u0301\u0302".repeat(60)}`).toString("latin1");
  await balancer.visit(SITE, "/marks", { "user-agent": marks, "referer": "https://www.shop.localhost/" });
  await balancer.visit(SITE, "/plain", { "user-agent": FIREFOX, "referer": "https://news.example/" });
  await until(async () => (await balancer.api(`history/sites/${SITE}?page=/plain`)).requests.length > 0);

  await go(`history/${SITE}?failed=false`);
  await see("each once per UTC day");
  assert.ok(!(await page.getByLabel("Only failed requests").isChecked()));
  const referrers = page.getByRole("region", { name: "Referrers" }).getByRole("link");
  await referrers.first().waitFor();
  assert.deepEqual(await referrers.allInnerTexts(), ["news.example"]);

  const stacked = page.locator(".past-requests li > div", { hasText: "/marks" });
  assert.equal(await stacked.evaluate((element) => getComputedStyle(element).overflowY), "clip");

  // Only rows of UTC days are kept for that long, and the browser is in Los Angeles.
  const day = new Date(Date.now() - 60 * DAY_MS).toISOString().slice(0, 10);
  await press("Dates …");
  for (const label of ["First day", "Last day"]) await page.getByLabel(label).fill(day);
  await press("Show");
  await see("Only the totals of whole UTC days are kept for that time");
}

await runSteps((port) => `history = true
store_bans = false
site."http://${SITE}:${port}" = { targets = ["127.0.0.1:${application.address().port}"], aliases = "www.shop.localhost" }
`, [findASlowPageAmongDownloads, findTheSiteOfAConnection, claimNothingWithoutAResponse, followABan, readWhatAReportCounts], { timezoneId: "America/Los_Angeles" });
