// Runs sites from the dashboard: node test/sites.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, chownSync, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { folder, freePort, hands, lookAtAllWidths, NARROW, origin, picture, program, runInBrowser, start, WIDE } from "./helpers.mjs";

const path = (name) => join(folder, name);
const text = (name) => readFileSync(path(name), "utf8");

function writeFiles({ admin, port, target }) {
  mkdirSync(path("sites"));
  mkdirSync(path("public"));
  writeFileSync(path("blocked.txt"), "192.0.2.1\n");
  writeFileSync(path("evenkeel.toml"), `# The main file.
include = "sites/*.toml"
state_dir = "${folder}/state"

[admin]
bind = "127.0.0.1:${admin}"
audit_log = "${folder}/audit.log"

[list.blocked]
file = "blocked.txt"

[listener.https]
bind = "127.0.0.1:${port}"
protocol = "http"
tls.automatic = true
`);
  writeFileSync(path("sites/wiki.toml"), `# The wiki, for the office only.
[site."wiki.localhost:${port}"]
targets = [{ address = "${target}", weight = 2 }] # the old machine
health = { check = "http", interval = "1s", timeout = "1s" }
allow = ["127.0.0.0/8"]
deny = ["list:blocked"]
route = [{ when.path = "/healthz", skip_guards = ["allow"] }]
`);
  writeFileSync(path("sites/docs.toml"), `[site."docs.localhost:${port}"]\nredirect_from = "www.docs.localhost"\nfiles.root = "public"\n`);
}

/** Follows the link of a site, and checks who has answered. */
async function visit({ page, row }, host) {
  await row(host).getByText(/days? left/).waitFor();
  const url = await row(host).getByRole("link").first().getAttribute("href");
  const visitor = await page.context().newPage();
  const response = await visitor.goto(url);
  assert.match(url, /^https:/);
  assert.match((await response.securityDetails()).issuer, /Evenkeel/i);
  assert.match(await response.text(), /blue/);
  await visitor.close();
}

/** Enters one bad value at a time, and checks which field gets which message. */
async function makeMistakes({ page, press, dialog }, port, target) {
  const field = (label) => dialog.getByLabel(label, { exact: true });
  const valid = { Host: `app.localhost:${port}`, "Server addresses": target, "Allow only these networks": "10.0.0.0/8" };
  const mistakes = [
    ["Host", "a b", /is not the address of a site/],
    ["Host", `http://app.localhost:${port}`, /this site needs HTTP/],
    ["Host", `app.example.com:${port}`, /no issuer can certify/],
    ["Server addresses", "localhost", /^the port is missing/],
    ["Server addresses", `${target} ${target}`, /in this pool twice; /],
    ["Further hosts", "wiki.localhost", /named twice \(see .*sites\/wiki.toml:2\)/],
    ["Allow only these networks", "10.0.0.0/33", /is not a network/],
    ["Deny these networks", "10.0.0.0/33", /is not a network/],
    ["Deny these networks", "list:unknown", /there is no list/],
    ["Password file", "missing", /cannot read the users/],
  ];
  await press("Add a site");
  for (const [label, value] of Object.entries(valid)) await field(label).fill(value);

  const marked = dialog.locator('[aria-invalid="true"]');
  for (const [label, value, message] of mistakes) {
    await field(label).fill(value);
    await press("Show the plan");
    await field(label).and(marked).and(page.locator(":focus")).waitFor();
    assert.equal(await marked.count(), 1, value);
    assert.match(await page.locator(`[id="${await marked.getAttribute("aria-describedby")}"]`).innerText(), message);
    assert.doesNotMatch(await dialog.innerText(), /sites\/app/);

    await field(label).fill(valid[label] ?? "");
    await marked.waitFor({ state: "detached" });
  }

  // A problem that the form did not cause keeps its position.
  writeFileSync(path("sites/broken.toml"), `[site."broken.localhost:${port}"]\ntargets = ["localhost"]\n`);
  await press("Show the plan");
  await dialog.getByText(/sites\/broken.toml:2:12: the port is missing/).waitFor();
  assert.equal(await marked.count(), 0);
  rmSync(path("sites/broken.toml"));

  await field("Host").fill(`https://Bücher.localhost:${port}/`);
  await field("Further hosts").fill("*.bücher.localhost, straße.localhost");
  await dialog.getByText("as *.xn--bcher-kva.localhost, xn--strae-oqa.localhost").waitFor();
  await press("Show the plan");
  await dialog.getByRole("heading", { name: `Add https://xn--bcher-kva.localhost:${port}` }).waitFor();
  await press("Cancel", dialog);
  await page.locator(".site-form:not(.covered)").waitFor();
  await press("Cancel", dialog);
}

async function addSite(scene, port, target) {
  const { page, press, dialog, agree } = scene;
  await press("Add a site");
  await dialog.getByPlaceholder("app.example.com", { exact: true }).fill(`app.localhost:${port}`);
  await dialog.getByLabel("Server addresses").fill("no address");
  await press("Show the plan");
  await dialog.getByText("nothing was changed").waitFor();
  assert.ok(!existsSync(path(`sites/app.localhost_${port}.toml`)));
  await lookAtAllWidths(page, "site-form");

  await dialog.getByLabel("Server addresses").fill(target);
  await press("Show the plan");
  await dialog.getByText(`Adds app.localhost. It forwards to ${target}.`).waitFor();
  assert.ok(await dialog.getByText("This would change").isHidden());
  await lookAtAllWidths(page, "site-plan");
  await agree([`sites/app.localhost_${port}.toml`, "route app.localhost → pool app.localhost"], "Save", "add-site", true);
  await visit(scene, "app.localhost");
}

async function editSite({ page, press, dialog, agree, row }, target) {
  const before = text("sites/wiki.toml");
  await press("Edit wiki.localhost");
  await dialog.getByText("These keys stay as they are: health, route.").waitFor();
  await picture(page, "site-edit");
  await dialog.getByLabel("Allow only").fill("office");
  await press("Show the plan");
  await dialog.locator(".field", { hasText: "Allow only" }).getByText(/^"office" is not a network/).waitFor();

  await dialog.getByLabel("Server addresses").fill(`${target} 127.0.0.1:1`);
  await dialog.getByLabel("Allow only").fill("127.0.0.0/8, 10.0.0.0/8");
  await press("Show the plan");
  await dialog.getByText("route wiki.localhost: more clients may enter").waitFor();
  await press("Save", dialog);
  await agree(["route wiki.localhost: allow 10.0.0.0/8 added", "Are you sure?"], "Save anyway", "edit-site", true);

  assert.equal(text("sites/wiki.toml"), before.replace("2 }]", '2 }, "127.0.0.1:1"]').replace('/8"]', '/8", "10.0.0.0/8"]'));
  await row("wiki.localhost").getByRole("cell", { name: "1 of 2 up", exact: true }).waitFor();
  await row("wiki.localhost").getByText("1 route exempt").waitFor();
}

async function readRows({ page, row }) {
  const wiki = ["127.0.0.1:1", "Only 127.0.0.0/8, 10.0.0.0/8", "Except addresses on the list “blocked”", /days? left/];
  for (const size of [NARROW, WIDE]) {
    await page.setViewportSize(size);
    for (const text of wiki) await row("wiki.localhost").getByText(text, { exact: true }).waitFor();
    await row("docs.localhost").getByText(/^Files in .*public\/$/).waitFor();
  }
}

async function editFile({ page, open, press, agree, type, hasText }) {
  await open("Configuration");
  await hasText(text("evenkeel.toml"));
  await page.getByRole("combobox").selectOption("sites/docs.toml");
  const edited = `# The manual.\n${text("sites/docs.toml")}max_requests = 50\n`;
  await hasText(text("sites/docs.toml"));
  await type(edited);
  await press("What would change?");
  await page.getByText("route docs.localhost: max_requests unset → 50").waitFor();
  await lookAtAllWidths(page, "files");
  await press("Save …");
  await agree(["Your text replaces the file"], "Save", "replace-file", true);
  assert.equal(text("sites/docs.toml"), edited);
}

/** A site with a backup, a snippet and Windows line ends, whose files change while the user edits it. */
async function editWhatIsInEffect({ page, open, press, dialog, agree, type }, { admin, port, target }) {
  const command = (...args) => promisify(execFile)(program, [...args, "--api", `127.0.0.1:${admin}`]);
  const field = (label) => dialog.getByLabel(label, { exact: true });
  const FILE = "sites/blog.toml";
  const original = `[snippet.bots]
deny = ["192.0.2.0/24"]

[site.'blog.localhost:${port}']
snippets = "bots"
targets = ['${target}', { address = "127.0.0.1:2", priority = 1 }] # with a backup
`.replaceAll("\n", "\r\n");
  writeFileSync(path(FILE), original);
  if (process.getuid() === 0) chownSync(path(FILE), 1234, 1234);
  const owner = statSync(path(FILE)).uid;
  await command("reload");

  await open("Sites");
  await press("Edit blog.localhost");
  await dialog.getByText("From the snippet bots.").waitFor();
  assert.equal(await field("Deny these networks").inputValue(), "192.0.2.0/24");
  await field("Deny these networks").fill("");
  await press("Show the plan");
  await dialog.getByText("The site has deny from the snippet bots.").waitFor();

  await field("Deny these networks").fill("192.0.2.0/24, 198.51.100.0/24");
  await field("Further hosts").fill("news.localhost");
  await field("Server addresses").fill(`${target}, 127.0.0.1:3`);
  await dialog.getByText("127.0.0.1:3 has priority 1.").waitFor();
  await picture(page, "site-origins");
  await press("Show the plan");
  await hands(page).unfold();
  await dialog.getByText("127.0.0.1:3 may be chosen as a backup").waitFor();
  assert.deepEqual(await dialog.getByText(/ moves from | leaves /).allInnerTexts(),
    ['listener https: what matches { host = "news.localhost" } moves from a rejection to pool blog.localhost']);

  for (const [file, line, planned] of [
    ["sites/docs.toml", "compress = true\n", /route docs.localhost: compress/],
    [FILE, "max_requests = 7\r\n", /max_requests unset → 7/],
  ]) {
    appendFileSync(path(file), line);
    await press("Save", dialog);
    await dialog.getByText(planned).waitFor({ state: "attached" });
    await dialog.getByText("nothing was saved. This is the new plan.").waitFor();
    assert.doesNotMatch(text(FILE), /news/);
  }
  await agree([], "Save", "edit-site", true);
  const added = 'max_requests = 7\r\naliases = ["news.localhost"]\r\ndeny = ["192.0.2.0/24", "198.51.100.0/24"]\r\n';
  assert.equal(text(FILE), original.replace(':2"', ':3"') + added);
  assert.equal(statSync(path(FILE)).uid, owner);

  const { at } = await origin("green");
  await command("deploy", "blog.localhost", at);
  await press("Edit blog.localhost");
  await dialog.getByText("From a deployment.").waitFor();
  assert.equal(await field("Server addresses").inputValue(), at);
  await press("Cancel", dialog);

  await open("Configuration");
  await page.getByRole("combobox").selectOption(FILE);
  const edited = text(FILE).replace("= 7", "= 8");
  await page.getByRole("textbox", { name: FILE }).waitFor();
  await type(edited.replaceAll("\r", ""));
  await press("What would change?");
  await press("Save …");
  await agree([], "Save", "replace-file", true);
  assert.equal(text(FILE), edited);
  rmSync(path(FILE));
}

async function lookAtManySites({ page, row }, { admin, port, target }) {
  const kinds = [
    `targets = ["${target}"]\nhealth.check = "http"`,
    'files.root = "public"\ndeny = ["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"]',
    'redirect.to = "https://app.localhost/a/rather/long/path/that/needs/room{path}"',
    'targets = ["127.0.0.1:1"]\nhealth.check = "http"\nallow = ["10.0.0.0/8"]',
  ];
  for (let n = 0; n < 197; n++) {
    const host = n % 5 ? `shop${n}.localhost` : `a-customer-with-a-very-long-name-${n}.staging.localhost`;
    writeFileSync(path(`sites/many${n}.toml`), `[site."${host}:${port}"]\n${kinds[n % kinds.length]}\n`);
  }
  assert.ok((await fetch(`http://127.0.0.1:${admin}/api/v1/reload`, { method: "POST" })).ok);

  const onlyProblems = page.getByLabel("Show only the 50 with a problem");
  await onlyProblems.waitFor();
  await page.getByText("200 sites").waitFor();
  await lookAtAllWidths(page, "sites-200");
  assert.equal(await page.getByRole("row").count(), 201);

  await onlyProblems.check();
  await page.locator('table[aria-rowcount="51"]').waitFor();
  await page.getByText("50 of 200 sites").waitFor();
  await onlyProblems.uncheck();
  await page.getByLabel("Filter sites").fill("shop196");
  await row("shop196.localhost").waitFor();
  assert.equal(await page.getByRole("row").count(), 2);
  await page.getByText("1 of 200 sites").waitFor();
}

async function story(browser) {
  const setup = { admin: await freePort(), port: await freePort(), target: (await origin("blue")).at };
  writeFiles(setup);
  const run = () => start(["run", path("evenkeel.toml")], "admin API:");
  const { child } = await run();

  // The browser does not know the local CA, so `visit` checks the issuer instead.
  const context = await browser.newContext({ viewport: WIDE, ignoreHTTPSErrors: true });
  const page = await context.newPage();
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error)));
  const row = (host) => page.getByRole("row").filter({ has: page.getByRole("link", { name: `${host}:${setup.port}`, exact: true }) });
  const scene = { page, row, ...hands(page) };

  await page.goto(`http://127.0.0.1:${setup.admin}/`);
  await scene.open("Sites");
  const tabs = await page.getByRole("navigation").getByRole("link").allInnerTexts();
  assert.deepEqual(tabs, ["Overview", "Sites", "History", "Routing", "Activity", "Configuration"]);

  await makeMistakes(scene, setup.port, setup.target);
  await addSite(scene, setup.port, setup.target);
  await editSite(scene, setup.target);
  await lookAtAllWidths(page, "sites-3");
  await readRows(scene);
  await editFile(scene);
  await editWhatIsInEffect(scene, setup);

  child.removeAllListeners("exit");
  child.kill("SIGTERM");
  await once(child, "exit");
  await run();
  await page.reload();
  await scene.open("Sites");
  await visit(scene, "app.localhost");
  await lookAtManySites(scene, setup);

  await page.getByLabel("Filter sites").fill("app.localhost up");
  await scene.press("Edit app.localhost");
  await scene.press("Remove …");
  await scene.agree(["route app.localhost removed"], "Remove", "remove-site", true);
  await page.getByText(/ of 199 sites/).waitFor();
  assert.ok(!existsSync(path(`sites/app.localhost_${setup.port}.toml`)));
  assert.deepEqual(complaints, []);
}

await runInBrowser(story);
