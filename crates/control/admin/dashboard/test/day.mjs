// Replays 57 hours of a blog, and compares one day with GoAccess: node test/day.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
//
// libfaketime moves the balancer's clock ahead in steps of ten minutes.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { Agent, createServer, get } from "node:http";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { folder, freePort, hands, lookAtAllWidths, picture, pictures, runInBrowser, start, WIDE } from "./helpers.mjs";

const [HOUR_MS, DAY_MS] = [3_600_000, 86_400_000];
const FIRST_DAY = Math.ceil(Date.now() / DAY_MS) * DAY_MS;
const SITE = "blog.example.com";
const PAGES = ["/", "/posts/sourdough-starter", "/posts/rye-bread", "/recipes", "/posts/focaccia", "/about", "/posts/bagels", "/posts/flour-types", "/tags/rye", "/contact"];
const ASSETS = ["/static/site.css", "/static/site.js", "/static/serif.woff2", "/static/logo.svg", "/favicon.ico"];
const REFERRERS = ["www.google.com", "", "duckduckgo.com", "www.reddit.com", "news.ycombinator.com", "www.bing.com", "mastodon.social", "www.pinterest.com", "www.ecosia.org"];
const CHROME = "AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0";
const BROWSERS = [
  `Mozilla/5.0 (Linux; Android 10; K) ${CHROME} Mobile Safari/537.36`,
  "Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/18.6 Mobile/15E148 Safari/604.1",
  `Mozilla/5.0 (Windows NT 10.0; Win64; x64) ${CHROME} Safari/537.36`,
  "Mozilla/5.0 (X11; Linux x86_64; rv:143.0) Gecko/20100101 Firefox/143.0",
  `Mozilla/5.0 (Windows NT 10.0; Win64; x64) ${CHROME} Safari/537.36 Edg/140.0.0.0`,
  `Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) ${CHROME} Safari/537.36 OPR/122.0.0.0`,
];
const BOTS = [
  "Mozilla/5.0 (compatible; Googlebot/2.1; +http://www.google.com/bot.html)",
  "Mozilla/5.0 (compatible; bingbot/2.0; +http://www.bing.com/bingbot.htm)",
  "Mozilla/5.0 AppleWebKit/537.36 (KHTML, like Gecko; compatible; GPTBot/1.2; +https://openai.com/gptbot)",
  "Mozilla/5.0 (compatible; AhrefsBot/7.0; +http://ahrefs.com/robot/)",
  "Mozilla/5.0 (compatible; YandexBot/3.0; +http://yandex.com/bots)",
  "curl/8.14.1",
];

const path = (name) => join(folder, name);
const [admin, port, oldPort, newPort] = [await freePort(), await freePort(), await freePort(), await freePort()];
const api = async (url, init) => (await fetch(`http://127.0.0.1:${admin}/api/v1/${url}`, init)).json();
const report = (query = "") => api(`history/sites/${SITE}?${query}`);

let seed = 1;
const random = () => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647;
/** Earlier entries are chosen more often. */
const choose = (list) => list[Math.floor(random() ** 2 * list.length)];

async function until(isDone) {
  for (const begun = Date.now(); !(await isDone()); await sleep(200)) {
    if (Date.now() - begun > 60_000) assert.fail(`${isDone} stays false, with these problems: ${JSON.stringify((await report()).problems)}`);
  }
}

async function application(at, delayMs) {
  const server = createServer(({ url }, response) => {
    const isPage = PAGES.includes(url);
    response.statusCode = isPage || /^\/(static|images|favicon|robots|feed)/.test(url) ? 200 : 404;
    setTimeout(() => response.end("x".repeat(isPage ? 14_000 : 6000)), isPage ? delayMs : 0);
  });
  await once(server.listen(at, "127.0.0.1"), "listening");
  return server;
}

let offsetS = 0;
function setClock(hours) {
  offsetS = Math.ceil((FIRST_DAY + hours * HOUR_MS - Date.now()) / 1000);
  writeFileSync(path("clock.new"), `+${offsetS}`);
  renameSync(path("clock.new"), path("clock"));
}

function startBalancer() {
  const library = execFileSync("faketime", ["-m", "now", "printenv", "LD_PRELOAD"], { encoding: "utf8" }).trim();
  const clock = { LD_PRELOAD: library, FAKETIME_TIMESTAMP_FILE: path("clock"), FAKETIME_NO_CACHE: "1", FAKETIME_DONT_FAKE_MONOTONIC: "1" };
  return start(["run", path("evenkeel.toml")], "admin API:", clock);
}

const agent = new Agent({ keepAlive: true });
let sent = 0;
function send(host, url, client, userAgent, referrer = host) {
  if (host === SITE) sent += 1;
  const headers = { host, "x-forwarded-for": client, "user-agent": userAgent, ...(referrer && { referer: `https://${referrer}/` }) };
  return new Promise((done, fail) => {
    get({ host: "127.0.0.1", port, path: url, headers, agent }, (response) => response.resume().on("end", () => done(response.statusCode))).on("error", fail);
  });
}

async function read(host, number, pages, referrer) {
  // The sites have different readers, since GoAccess would count one of both only once.
  const network = host === SITE ? ["198.51.100", "203.0.113"][Math.floor(number / 250) % 2] : "192.0.2";
  const visitor = [`${network}.${1 + (number % 250)}`, BROWSERS[Math.floor(((number % 97) / 97) ** 2 * BROWSERS.length)]];
  for (const [index, page] of pages.entries()) {
    if ((await send(host, page, ...visitor, index ? host : referrer)) !== 200) return;
    await Promise.all([...(index ? [] : ASSETS), `/images${page.replace(/\/$/, "/home")}.jpg`].map((asset) => send(host, asset, ...visitor)));
  }
}

function visitors(hours) {
  const daylight = 1.15 + Math.sin(((hours % 24) - 9) * (Math.PI / 12));
  const reader = (host) => read(host, Math.floor(random() * 5000), Array.from({ length: 1 + random() * 3 }, () => choose(PAGES)), choose(REFERRERS));
  const crawl = (bot) => send(SITE, choose([...PAGES, "/robots.txt", "/feed.xml"]), `2001:db8:${BOTS.indexOf(bot) + 1}::1`, bot, "");

  return Promise.all([
    ...Array.from({ length: daylight * (2.2 + hours / 60 + random()) + 0.7 }, () => reader(SITE)),
    ...Array.from({ length: daylight * random() * 1.2 }, () => reader("shop.example.com")),
    ...Array.from({ length: 1 + random() * 4 }, () => crawl(choose(BOTS))),
    random() < 0.2 && send(SITE, choose(["/wp-login.php", "/.env", "/xmlrpc.php"]), "2001:db8:bad::1", BOTS.at(-1), ""),
    random() < 0.2 && send("unknown.example.com", "/", "2001:db8:bad::1", BOTS.at(-1), ""),
  ]);
}

/** A deployment on the second day at 15:00, an outage at 22:10, and a crash on the third day at 4:00. */
async function replay() {
  writeFileSync(path("evenkeel.toml"), `history.rate = 10000
state_dir = "${folder}/state"
admin.bind = "127.0.0.1:${admin}"
access_log = { path = "${folder}/access.log", format = "combined" }
listener.web = { bind = "127.0.0.1:${port}", protocol = "http", http.trust_forwarded = "127.0.0.1" }
site."${SITE}" = { listener = "web", targets = ["127.0.0.1:${oldPort}"], health = { check = "tcp", interval = "1s" } }
site."shop.example.com" = { listener = "web", targets = ["127.0.0.1:${oldPort}"] }
`);
  await application(oldPort, 40);
  let release = await application(newPort, 15);
  setClock(0);
  let { child } = await startBalancer();

  const isDown = async () => (await report()).outages.some((outage) => outage.until === null);
  const isStored = async () => (await report("last_s=604800")).totals.requests === sent;
  const incidents = {
    async "39:00"() {
      const body = JSON.stringify({ targets: [`127.0.0.1:${newPort}`] });
      await api(`pools/${SITE}/deployment`, { method: "POST", headers: { "content-type": "application/json" }, body });
      await until(async () => (await report()).events.some(({ reason }) => reason === "deployed"));
    },
    async "46:10"() {
      release.close().closeAllConnections();
      await until(isDown);
    },
    async "46:30"() {
      await until(isDown);
      release = await application(newPort, 15);
      // Only successful requests show that the site works again.
      let reader = 0;
      await until(() => read(SITE, (reader += 1), ["/"], "").then(async () => !(await isDown())));
    },
    async "52:00"() {
      await send(SITE, "/robots.txt", "2001:db8:1::1", BOTS[0], "");
      await until(isStored);
      child.kill("SIGKILL");
      await once(child, "exit");
      setClock(52 + 4 / 60);
      ({ child } = await startBalancer());
    },
  };

  for (let step = 0; step < 57 * 6; step += 1) {
    // A request is recorded just after its response, and must not slip into the next day.
    if (step % 144 === 0) await until(isStored);
    setClock(step / 6);
    await incidents[`${Math.floor(step / 6)}:${step % 6}0`]?.();
    await visitors(step / 6);
  }
  setClock(57 - 1 / 60);
  await until(isStored);
}

async function compareWithGoAccess() {
  const [from, end] = [1, 2].map((days) => new Date(FIRST_DAY + days * DAY_MS));
  const [, day, month, year] = from.toUTCString().split(" ");
  const ours = await api(`history/sites?from=${from.toISOString()}&until=${end.toISOString()}`);
  const lists = await Promise.all([SITE, "shop.example.com"].map((site) => api(`history/sites/${site}?from=${from.toISOString()}&until=${end.toISOString()}`)));

  // This format has no host, so GoAccess gets both sites.
  const lines = readFileSync(path("access.log"), "utf8").split("\n").filter((line) => line.includes(`[${day}/${month}/${year}:`));
  const goaccess = (log, ...options) => {
    writeFileSync(path("day.log"), `${log.join("\n")}\n`);
    return JSON.parse(execFileSync("goaccess", [path("day.log"), "--log-format=COMBINED", "--no-global-config", "-o", "json", ...options], { stdio: "pipe" }));
  };

  const total = (key) => ours.sites.reduce((sum, { totals }) => sum + totals[key], 0);
  const { general } = goaccess(lines);
  assert.equal(total("requests"), general.valid_requests);
  // The log has only the bodies, and the history also has the heads.
  const headBytes = (total("bytes_out") - general.bandwidth) / total("requests");
  assert.ok(headBytes > 30 && headBytes < 400, `${headBytes} bytes for each head`);

  // As the reference says, GoAccess takes curl for a person, and a failed request for a view.
  const withoutCurl = lines.filter((line) => !line.includes('"curl/'));
  const people = goaccess(withoutCurl, "--ignore-crawlers", "--ignore-status=503", "--ignore-status=502");
  for (const page of PAGES) {
    const views = lists.reduce((sum, { top }) => sum + (top.viewed_pages.find(({ value }) => value === page)?.requests ?? 0), 0);
    assert.equal(views, people.requests.data.find(({ data }) => data === page).hits.count, page);
  }

  assert.equal(ours.summary.people, goaccess(withoutCurl, "--ignore-crawlers").general.unique_visitors);
  console.log(`GoAccess agrees on ${general.valid_requests} requests, ${ours.summary.page_views} page views and ${ours.summary.people} people`);
}

await runInBrowser(async (browser) => {
  await replay();
  await compareWithGoAccess();

  const page = await (await browser.newContext({ viewport: WIDE, timezoneId: "UTC" })).newPage();
  await page.clock.install({ time: Date.now() + offsetS * 1000 });
  const { open, press } = hands(page);
  await page.goto(`http://127.0.0.1:${admin}/`);

  await open("History");
  const outages = page.getByRole("region", { name: "What happened" }).getByRole("listitem").filter({ hasText: "Outage of" });
  await outages.nth(1).waitFor();
  await lookAtAllWidths(page, "day-sites");

  await page.getByRole("link", { name: SITE, exact: true }).click();
  await page.getByRole("region", { name: "Pages" }).getByRole("link", { name: PAGES[1] }).waitFor();
  const [crash, outage, ...others] = await outages.allInnerTexts();
  assert.match(crash, /Outage of [34] min.*without a shutdown/s);
  assert.match(outage, /Outage of (19|20) min.*no available target/s);
  assert.deepEqual([others, outage.includes("Fix:")], [[], false]);
  await page.getByRole("region", { name: "Main figures" }).getByText(/^98\.[2-4]\d %$/).waitFor();
  await lookAtAllWidths(page, "day-site");

  if (pictures) await page.screenshot({ path: join(pictures, "history.png"), fullPage: true, clip: { x: 0, y: 0, width: WIDE.width, height: 1238 } });
  await page.emulateMedia({ colorScheme: "dark" });
  await press("Week");
  await page.getByText("Each point covers 1 h").waitFor();
  await picture(page, "day-week-dark");
});
