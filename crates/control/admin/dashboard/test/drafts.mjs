// The dashboard loses no work: node test/drafts.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { lookAtAllWidths, origin, picture } from "./helpers.mjs";
import { path, runSteps, text, TOKEN } from "./scene.mjs";

const target = (await origin("blue")).at;
const basic = (user, password) => ({ authorization: `Basic ${btoa(`${user}:${password}`)}` });

async function keepTheDraftOfAFile({ page, balancer, go, see, open, press, type, hasText, logIn }) {
  const FILE = "sites/extra.toml";
  const stored = `[site."http://extra.localhost:${balancer.port}"]\nrespond.status = 200\n`;
  const draft = `# Unsaved.\n${stored}`;
  writeFileSync(path(FILE), stored);
  await balancer.api("reload", "POST");
  await go("configuration");
  await page.getByRole("combobox").selectOption(FILE);
  await hasText(stored);
  await type(draft);

  const asked = [];
  page.on("dialog", (question) => question.accept(void asked.push(question.type())));
  const ways = [
    () => press("Show what is running").then(() => press("Show the files")),
    () => open("Sites").then(() => page.goBack()),
    () => page.reload(),
    () => press("Sign out").then(() => logIn(TOKEN)),
    () => press("Discard").then(() => hasText(stored)).then(() => page.getByRole("textbox").press("ControlOrMeta+z")),
    () => press("Discard").then(() => press("Restore the discarded text")),
  ];
  for (const leaveAndReturn of ways) {
    await leaveAndReturn();
    await hasText(draft);
  }
  assert.deepEqual(asked, ["beforeunload"]);

  rmSync(path(FILE));
  await balancer.api("reload", "POST");
  await see("is no longer part of the configuration");
  await hasText(draft);
  await press("Discard");
}

async function findASyntaxErrorAndSaveAComment({ page, go, see, press, dialog, type }) {
  const stored = text("evenkeel.toml");
  const broken = stored.replace(`"${target}"]`, `"${target}]`);
  const line = broken.split("\n").findIndex((one) => one.endsWith(`${target}]`)) + 1;
  await go("configuration");
  await page.getByRole("textbox", { name: "evenkeel.toml" }).waitFor();
  await type(broken);
  await press("What would change?");
  await see(`evenkeel.toml:${line}:`);
  await see("has 1 problem");
  assert.equal(await page.locator(".cm-line.marked").innerText(), `targets = ["${target}]`);
  await page.keyboard.type(" ");
  await lookAtAllWidths(page, "syntax-error");
  await see("has 1 problem");

  await type(`# A comment.\n${stored}`);
  await press("What would change?");
  await press("Save …");
  await dialog.getByText("but the file is written").waitFor();
  await press("Save", dialog);
  await see("Saved. The running configuration is the same.");
  await press("Close", dialog);
}

async function seeAConflictInTheRunningConfiguration({ page, balancer, go, see, press }) {
  await go("configuration?show=running");
  await page.getByRole("textbox", { name: "The running configuration" }).pressSequentially("# Edited. ");
  await balancer.api("pools/shop.localhost/targets", "POST", { address: "127.0.0.1:1" });
  await press("What would change?");
  await see("Your text would undo that change.");
  await press("Discard");
  await balancer.api("reload", "POST");
}

async function editUsersWhileAnotherOperatorDoes({ page, balancer, go, see, press, dialog, agree }) {
  const enters = async (user, password = user) => (await balancer.visit("shop.localhost", "/", basic(user, password))) === 200;
  const saveAnyway = async () => {
    await press("Show the plan");
    await press("Save", dialog);
    await press("Save anyway", dialog);
    await see("Done.");
    assert.equal(await dialog.getByText("Are you sure?").count(), 0);
    await page.locator("dialog :focus", { hasText: "Close" }).press("Enter");
    await dialog.waitFor({ state: "detached" });
  };

  await go("sites");
  await press("Edit shop.localhost");
  for (const [index, name] of ["anna", "bob"].entries()) {
    if (index > 0) await press("Add another user");
    await dialog.getByLabel("Add a user").nth(index).fill(name);
    await dialog.getByLabel("The user's password").nth(index).fill(name);
  }
  await press("Show the plan");
  await agree([], "Save", "edit-site", true);

  await press("Edit shop.localhost");
  await press("Remove the user bob");
  await dialog.getByLabel("Deny these networks").fill("192.0.2.0/24");
  await dialog.getByLabel("Path to probe").fill("/mine");
  await page.reload();
  await see("These are your unsaved edits.");
  await lookAtAllWidths(page, "site-users");

  const { hash } = await balancer.api("password-hashes", "POST", { password: "carl" });
  await balancer.api("sites/shop.localhost", "PATCH", { basic_auth: { user_header: "x-user", hashes: { carl: hash } }, deny: ["198.51.100.0/24"], health: "/theirs" });
  await press("Show the plan");
  await see("This was changed meanwhile, to “/theirs”.");
  await press("Show the plan");
  await agree([], "Save", "edit-site", true);
  assert.deepEqual([await enters("anna"), await enters("bob"), await enters("carl")], [true, false, true]);
  assert.deepEqual((await balancer.api("sites/shop.localhost")).keys.deny, ["192.0.2.0/24", "198.51.100.0/24"]);

  // The users move to a login page, are managed there, and move back.
  const guards = async () => Object.entries((await balancer.api("sites/shop.localhost")).keys).filter(([key]) => /login|basic_auth/.test(key));
  await balancer.api("sites/shop.localhost", "PATCH", { route: [{ when: { path: "/hook" }, skip_guards: ["basic_auth"] }] });
  await press("Edit shop.localhost");
  await dialog.getByLabel("Ask on a login page").check();
  await saveAnyway();
  assert.equal(await balancer.visit("shop.localhost", "/hook"), 200);
  assert.deepEqual((await guards()).map(([key, { headers }]) => [key, headers]), [["login", { "x-user": "sub" }]]);
  assert.equal(await balancer.visit("shop.localhost", "/", { accept: "text/html" }), 302);

  await press("Edit shop.localhost");
  await press("Change password of anna");
  await dialog.getByLabel("The user's password").fill("new");
  await press("Show the plan");
  await see("Changes the password of anna at shop.localhost.");
  await agree([], "Save", "edit-site", true);
  assert.deepEqual([await enters("anna"), await enters("anna", "new"), await enters("carl")], [false, true, true]);

  await press("Edit shop.localhost");
  await dialog.getByLabel("Ask on a login page").uncheck();
  await saveAnyway();
  assert.deepEqual((await guards()).map(([key, { user_header }]) => [key, user_header]), [["basic_auth", "x-user"]]);

  // The last users go although the table has another key.
  await press("Edit shop.localhost");
  for (const name of ["anna", "carl"]) await press(`Remove the user ${name}`);
  await saveAnyway();
  assert.equal(await balancer.visit("shop.localhost"), 200);
}

async function waitForTheResultOfASave({ page, balancer, go, see, press, dialog }) {
  await go("sites?edit=shop.localhost");
  await dialog.getByLabel("Switch the site off").check();
  await press("Show the plan");

  const delay = Promise.withResolvers();
  await page.route("**/api/v1/sites/shop.localhost", async (route) => {
    if (route.request().method() === "PATCH") await delay.promise;
    await route.continue();
  });
  await press("Save", dialog);
  await dialog.getByRole("button", { name: "Close", disabled: true }).waitFor();
  await page.keyboard.press("Escape");
  delay.resolve();
  await see("Done.");
  await press("Close", dialog);
  assert.equal(await balancer.visit("shop.localhost"), 503);

  await balancer.api("rollback", "POST");
  await see("What runs differs from the files");
  await press("Edit shop.localhost");
  await see("Unlike its file, the running site is switched on.");
  await picture(page, "after-rollback");
  await press("Cancel", dialog);
  await balancer.api("reload", "POST");
}

await runSteps((port) => `
[site."http://shop.localhost:${port}"]
targets = ["${target}"]

[site."http://blog.localhost:${port}"]
aliases = ["www.blog.localhost"]
respond.status = 200
`, [
  keepTheDraftOfAFile,
  findASyntaxErrorAndSaveAComment,
  seeAConflictInTheRunningConfiguration,
  editUsersWhileAnotherOperatorDoes,
  waitForTheResultOfASave,
]);
