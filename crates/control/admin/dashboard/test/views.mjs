// Every page keeps its view, and offers only what works: node test/views.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { origin, picture, until } from "./helpers.mjs";
import { READ_TOKEN, runSteps } from "./scene.mjs";

const target = (await origin("blue")).at;
const SITE = "shop.localhost";
const PAGE = "/статьи/привет-мир";
const BROWSER = { "user-agent": "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0" };
const LISTS = ["sites", "listeners", "listeners/web", "routes", "pools", "connections", "bans", "events"];
const OTHERS = ["", "history", `history/${SITE}`, `pools/${SITE}`, "tail", "slow", "explain", "configuration"];

async function keepFiltersAndOrders({ page, balancer, go }) {
  await balancer.api("bans", "POST", { network: "192.0.2.1", expires_in_s: 3600 });
  const search = page.getByRole("searchbox");
  // Each list begins on a page without a filter, so that nothing is typed into the last one.
  const leave = () => go("slow").then(() => search.waitFor({ state: "detached" }));
  for (const view of LISTS) {
    await go(view);
    await search.fill("a b&c");
    await leave();
    await page.goBack();
    assert.equal(await search.inputValue(), "a b&c", view);
    await leave();
  }

  await go("routes");
  await page.getByRole("button", { name: "Route", exact: true }).dblclick();
  await search.fill("site277");
  await page.reload();
  await page.getByRole("row", { name: /^site277/ }).waitFor();
  await page.locator('th[aria-sort="descending"]', { hasText: "Route" }).waitFor();
}

async function typeAsSoonAsAFormAppears({ page, go, see }) {
  await go("slow");
  await see("The busiest clients");
  await page.evaluate(() => new MutationObserver((_, observer) => {
    const field = document.querySelector('input[name="path"]');
    if (!field) return;
    field.value = "/early";
    observer.disconnect();
  }).observe(document.body, { childList: true, subtree: true }));

  await go("tail");
  await see("Watching.");
  assert.equal(await page.getByLabel("Path").inputValue(), "/early");
  await page.getByLabel("Path").clear();
}

async function keepCapturedRequests({ page, balancer, go, see, press }) {
  await go("tail");
  await page.getByLabel("Client").fill("127.0.0.1:33895");
  const filtered = page.waitForResponse((response) => response.url().includes("tail?client="));
  await press("Filter");
  await filtered;
  await until(async () => (await balancer.visit(SITE, encodeURI(PAGE), BROWSER)) && page.getByText(`GET ${PAGE}`).count());
  await press("Pause");

  for (const leaveAndReturn of [() => go("slow").then(() => see("The busiest clients")).then(() => page.goBack()), () => page.reload()]) {
    await leaveAndReturn();
    await see("Paused.");
    await see(`GET ${PAGE}`);
    assert.equal(await page.getByLabel("Client").inputValue(), "127.0.0.1");
  }
}

async function keepThePlaceInTheHistory({ page, balancer, go, see, press, dialog }) {
  await until(async () => (await balancer.api(`history/sites/${SITE}`)).top.viewed_pages.length > 0);
  await go(`history/${SITE}`);
  await press("Search and show more: Pages");
  const found = page.waitForResponse((response) => response.url().includes("search=%"));
  await dialog.getByRole("searchbox").fill("Привет");
  assert.equal((await (await found).json()).top.viewed_pages.length, 1);
  await dialog.getByRole("link", { name: PAGE }).waitFor();
  await press("Close", dialog);

  await press("Systems");
  const order = page.getByRole("button", { name: "By the targets' time" });
  await order.focus();
  const top = await page.evaluate("scrollY");
  const sorted = page.waitForResponse((response) => response.url().includes("by=time"));
  await order.press("Enter");
  await sorted;
  await order.and(page.locator(':focus[aria-pressed="true"]')).waitFor();
  assert.ok(top > 0 && top === await page.evaluate("scrollY"));

  await page.getByRole("link", { name: "Skip to the content" }).press("Enter");
  await page.reload();
  await page.getByRole("region", { name: "Systems" }).getByText("Linux").waitFor();
  await picture(page, "history-cyrillic");

  await go(`explain?request=${encodeURIComponent(`post ${SITE}:${balancer.port}/cart`)}`);
  await see(`explain --live POST http://${SITE}`);
  await go("pools/100%");
  await see("There is no pool 100%.");
  await go("nowhere");
  await see("There is no such page.");
}

async function pressEveryButtonWithTheReadToken({ page, balancer, go, see, press, logIn }) {
  await balancer.api(`sites/${SITE}`, "PATCH", { max_requests: 50 });
  await press("Sign out");
  await logIn(`“${READ_TOKEN}”`);
  await see("The token is wrong.");
  await page.reload();
  await logIn(READ_TOKEN);
  await see("Read-only");

  const rejected = [];
  page.on("response", (response) => response.status() === 403 && rejected.push(response.url()));
  // The content that must have arrived before a page has all its buttons.
  const contents = { "sites": "301 sites", "bans": "192.0.2.1", "history": "Visitors", [`history/${SITE}`]: PAGE, [`pools/${SITE}`]: target, "configuration": "In use until" };
  for (const view of [...LISTS, ...OTHERS]) {
    await go(view);
    await page.locator(`nav a[href="#/${view.split("/")[0]}"][aria-current="page"]`).waitFor();
    if (contents[view]) await page.getByRole("main").getByText(contents[view]).first().waitFor();

    const dialogs = await page.evaluate(async () => {
      const opened = [];
      for (const button of document.querySelectorAll("main button")) {
        button.click();
        await new Promise((done) => setTimeout(done));
        for (const dialog of document.querySelectorAll("dialog:not(.extended)")) opened.push(dialog.textContent);
      }
      return opened;
    });
    assert.deepEqual(dialogs, [], view);
  }
  assert.deepEqual(rejected, []);
}

await runSteps((port) => `history = true
site."http://${SITE}:${port}".targets = ["${target}"]
${Array.from({ length: 300 }, (_, number) => `site."http://site${number}.localhost:${port}".respond.status = 200`).join("\n")}
`, [keepFiltersAndOrders, typeAsSoonAsAFormAppears, keepCapturedRequests, keepThePlaceInTheHistory, pressEveryButtonWithTheReadToken]);
