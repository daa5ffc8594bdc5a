// Reads the history, and does everyday jobs: node test/history.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { folder, forwardAs, freePort, hands, lookAtAllWidths, NARROW, origin, picture, runInBrowser, start, WIDE } from "./helpers.mjs";

/** As root, the browser acts as this member of `admin.group`. */
const NOBODY = 65_534;
const HOSTILE = "<img src=x onerror=alert(1)>";
const [admin, port, securePort, proxyPort] = [await freePort(), await freePort(), await freePort(), await freePort()];
const path = (name) => join(folder, name);
const target = (await origin("blue")).at;

chmodSync(folder, 0o755);
mkdirSync(path("public"));
writeFileSync(path("public/index.html"), "docs");
writeFileSync(path("evenkeel.toml"), `history = true
state_dir = "${folder}/state"
admin = { bind = "127.0.0.1:${admin}", group = "${NOBODY}", audit_log = "${folder}/audit.log" }
listener.web = { bind = "127.0.0.1:${port}", protocol = "http", http.trust_forwarded = "127.0.0.1" }
listener.https = { bind = "127.0.0.1:${securePort}", protocol = "http", tls.automatic = true }

[site."http://shop.localhost:${port}"]
targets = ["${target}"]

[[site."http://shop.localhost:${port}".route]]
when.path = "/cart"
targets = ["127.0.0.1:1"]

[site."secure.localhost:${securePort}"]
respond.status = 200

[site."http://docs.localhost:${port}"]
files.root = "public"
`);
await start(["run", path("evenkeel.toml")], "admin API:", { TOKEN: "all", READ_TOKEN: "only-reading" });

const status = (host, url, headers = {}) => new Promise((done, fail) => {
  const options = { host: "127.0.0.1", port, path: url, headers: { host, ...headers } };
  get(options, (response) => done(response.resume().statusCode)).on("error", fail);
});
const visit = (client, url, agent) => status("shop.localhost", url, { "x-forwarded-for": client, "user-agent": agent, referer: "https://news.example/a" });

async function readHistory({ page, open, press, dialog, agree }) {
  for (let number = 0; number < 30; number += 1) await visit(`198.51.100.${number}`, `/search/${number % 3}`, HOSTILE);
  for (const url of ["/", "/", "/cart"]) await visit("192.0.2.1", url, "Mozilla/5.0 Firefox/140.0");
  for (let number = 0; number < 12; number += 1) await visit("203.0.113.1", `/${number}.css`, "ExampleBot/1.0");
  const stored = async () => (await (await page.request.get(`http://127.0.0.1:${admin}/api/v1/history/sites`)).json()).sites[0]?.totals.requests;
  while ((await stored()) !== 45) await page.waitForTimeout(100);

  await open("Sites");
  await page.getByRole("link", { name: "Visitors and outages" }).click();
  await page.getByRole("region", { name: "Main figures" }).getByText("31", { exact: true }).waitFor();
  await page.getByRole("link", { name: "shop.localhost" }).waitFor();
  await lookAtAllWidths(page, "history-sites");
  await page.getByRole("link", { name: "shop.localhost" }).click();

  const list = (name) => page.getByRole("region", { name, exact: true });
  const shows = (name, texts) => page.waitForFunction(
    ([name, texts]) => [...document.querySelectorAll(`[aria-label="${name}"] li a`)].map((link) => link.textContent).join() === texts.join(),
    [name, texts],
  );
  await shows("Pages", ["/search/0", "/search/1", "/search/2", "/"]);
  await shows("Browsers", ["Other", "Firefox"]);
  await shows("Bots", ["ExampleBot"]);
  await press("User agents");
  await shows("User agents", [HOSTILE, "ExampleBot/1.0", "Mozilla/5.0 Firefox/140.0"]);

  await page.setViewportSize(NARROW);
  await press("Assets");
  await press("Search and show more: Assets");
  await dialog.getByRole("link", { name: "/9.css" }).waitFor();
  await lookAtAllWidths(page, "history-extended");
  await dialog.getByRole("searchbox").fill("1.CSS");
  await dialog.getByRole("link", { name: "/9.css" }).waitFor({ state: "detached" });
  await dialog.getByRole("link", { name: "/11.css" }).click();
  await press("Remove the filter Page: /11.css");
  await shows("Browsers", ["Other", "Firefox"]);
  await press("Requested");

  await press("Dates …");
  await page.getByLabel("First day").fill(new Date(Date.now() - 2 * 86_400_000).toISOString().slice(0, 10));
  await lookAtAllWidths(page, "history-dates");
  await press("Show");
  await page.getByText("Each point covers 1 h").waitFor();
  await shows("Referrers", ["news.example"]);

  for (const period of ["Week", "Month", "Hour"]) await press(period);
  await shows("Referrers", ["news.example"]);
  await lookAtAllWidths(page, "history-site");

  // Each click narrows the rest, down to one request with its reason.
  await press("Networks");
  await list("Networks").getByRole("link", { name: "192.0.2.0/24" }).click();
  await shows("Requested", ["/", "/cart"]);
  await list("Errors").getByRole("link").click();
  await shows("Requested", ["/cart"]);
  await list("Requests").getByText("connect-refused").waitFor();
  await lookAtAllWidths(page, "history-filtered");
  await page.goBack();
  await press("Remove the filter Network: 192.0.2.0/24");

  await page.setViewportSize(NARROW);
  await press("Ban 198.51.100.0/24");
  await agree(["evenkeel ban add 198.51.100.0/24"], "Ban", "add-ban");
  assert.deepEqual([await visit("198.51.100.7", "/", "a"), await visit("192.0.2.1", "/", "a")], [403, 200]);

  await open("Bans");
  await press("Add a ban");
  await dialog.getByLabel("Address or network").fill("192.0.2.1");
  await picture(page, "ban-form");
  await agree(["--for 24h"], "Ban", "add-ban");
  await page.getByText("2 bans").waitFor();
  await lookAtAllWidths(page, "bans");

  await page.setViewportSize(NARROW);
  for (const network of ["198.51.100.0/24", "192.0.2.1"]) {
    await press(`Lift the ban of ${network}`);
    await agree([`evenkeel ban remove ${network}`], "Lift", "remove-ban");
  }
  assert.deepEqual([await visit("198.51.100.7", "/", "a"), await visit("192.0.2.1", "/", "a")], [200, 200]);
}

/** All of them at the width of a phone. */
async function doJobs({ page, open, press, dialog, agree }) {
  const field = (label) => dialog.getByLabel(label, { exact: true });
  /** `opening` is what the plan says if the change admits more clients. */
  const edit = async (site, change, opening) => {
    await press(`Edit ${site}`);
    await field("Switch the site off").waitFor();
    await change();
    await press("Show the plan");
    if (!opening) return agree([], "Save", "edit-site", true);

    await dialog.getByText(opening).waitFor();
    await press("Save", dialog);
    await dialog.getByText("Are you sure?").waitFor();
    assert.notEqual(await status(site, "/"), 200);
    await agree([], "Save anyway", "edit-site", true);
  };
  await open("Sites");

  await edit("docs.localhost", () => field("Switch the site off").check());
  await page.getByText("Switched off", { exact: true }).waitFor();
  assert.equal(await status("docs.localhost", "/"), 503);
  await edit("docs.localhost", () => field("Switch the site off").uncheck(), "maintenance no longer applies");
  assert.equal(await status("docs.localhost", "/"), 200);

  await edit("docs.localhost", async () => {
    await field("Add a user").fill("anna");
    await field("The user's password").fill("open sesame");
    await lookAtAllWidths(page, "site-user");
    await page.setViewportSize(NARROW);
  });
  const asAnna = (password) => status("docs.localhost", "/", { authorization: `Basic ${btoa(`anna:${password}`)}` });
  assert.deepEqual([await asAnna("wrong"), await asAnna("open sesame")], [401, 200]);
  for (const file of ["evenkeel.toml", "audit.log"]) assert.doesNotMatch(readFileSync(path(file), "utf8"), /sesame/);
  await edit("docs.localhost", () => press("Remove the user anna", dialog), "everyone may enter");
  assert.equal(await status("docs.localhost", "/"), 200);

  await start(["http", `127.0.0.1:${proxyPort}`, target, "--tls", "self-signed", "--admin", "off"], `${proxyPort}`);
  await edit("shop.localhost", async () => {
    await field("Server addresses").fill(`127.0.0.1:${proxyPort}`);
    await field("The servers use HTTPS with a self-signed certificate").check();
    await field("Path to probe").fill("/");
  });
  assert.equal(await visit("192.0.2.1", "/", "a"), 200);
  await edit("shop.localhost", async () => {
    await field("Server addresses").fill(target);
    await field("The servers use HTTPS with a self-signed certificate").uncheck();
  });
  assert.equal(await visit("192.0.2.1", "/", "a"), 200);

  // Saving would order a certificate from the real CA, so this ends with the plan.
  await press("Add a site");
  await field("Host").fill(`app.example.com:${securePort}`);
  await field("Server addresses").fill(target);
  await press("Show the plan");
  await dialog.getByLabel("Get certificates from Let's Encrypt").check();
  await field("Add a user").fill("anna");
  await field("The user's password").fill("open sesame");
  await press("Show the plan");
  await dialog.getByText("Adds app.example.com, with a password for anna.").waitFor();
  await dialog.getByText("Gets certificates from Let's Encrypt, and accepts its terms.").waitFor();
  await lookAtAllWidths(page, "first-site-plan");
}

async function onlyRead({ page, open, press }) {
  const tokens = 'token.env = "TOKEN", read_token.env = "READ_TOKEN", group';
  writeFileSync(path("evenkeel.toml"), readFileSync(path("evenkeel.toml"), "utf8").replace("group", tokens));
  assert.ok((await page.request.post(`http://127.0.0.1:${admin}/api/v1/reload`)).ok());

  await page.getByLabel("Admin token").fill("only-reading");
  await press("Continue");
  await page.getByText("Read-only", { exact: true }).waitFor();
  await open("Bans");
  await page.getByText("Nobody is banned.").waitFor();
  assert.equal(await page.getByRole("button", { name: "Add a ban" }).count(), 0);
  await lookAtAllWidths(page, "read-only");
}

await runInBrowser(async (browser) => {
  const page = await (await browser.newContext({ viewport: WIDE })).newPage();
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  page.on("dialog", (dialog) => complaints.push(dialog.message()));
  const scene = { page, ...hands(page) };

  await page.goto(`http://127.0.0.1:${process.getuid() === 0 ? await forwardAs(NOBODY, admin) : admin}/`);
  await readHistory(scene);
  await doJobs(scene);
  await onlyRead(scene);
  assert.deepEqual(complaints, []);
});
