// The form for sites leaves a way on: node test/form.mjs PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS]
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { freePort, lookAtAllWidths, NARROW, origin, until, WIDE } from "./helpers.mjs";
import { path, runSteps, text } from "./scene.mjs";

const target = (await origin("blue")).at;
const [lonePort, otherPort] = [await freePort(), await freePort()];
const LONG_NAME = "a-user-whose-name-is-much-longer-than-a-phone-is-wide@example.com";
const basic = (user) => ({ authorization: `Basic ${btoa(`${user}:${user}`)}` });

async function addUsers({ balancer }) {
  const hash = async (password) => (await balancer.api("password-hashes", "POST", { password })).hash;
  writeFileSync(path("passwords"), `dora:${await hash("dora")}\n`);
  writeFileSync(path("sites/guarded.toml"), `[snippet.staff]
basic_auth.hashes.sam = "${await hash("sam")}"
deny = ["192.0.2.0/24", "198.51.100.0/24"]

[site."http://staff.localhost:${balancer.port}"]
snippets = "staff"
respond.status = 200

[site."http://file.localhost:${balancer.port}"]
basic_auth.users = "${path("passwords")}"
respond.status = 200

[site."http://long.localhost:${balancer.port}"]
basic_auth.hashes = { "${LONG_NAME}" = "${await hash("long")}", eva = "${await hash("eva")}" }
respond.status = 200
`);
  await balancer.api("reload", "POST");
}

async function learnWhoLosesAccess({ balancer, edit, field, see, press, dialog, agree, cancel }) {
  await edit("staff.localhost");
  await press("Remove the user sam");
  await press("Show the plan");
  await see("The site has the user sam from the snippet staff. Remove it there");
  await cancel();

  await edit("staff.localhost");
  await field("Deny these networks").fill("192.0.2.0/24");
  await press("Show the plan");
  await see("The site denies 198.51.100.0/24 by the snippet staff. Remove it there");
  await cancel();

  await edit("file.localhost");
  await field("Password file").fill("");
  await field("Add a user").fill("tom");
  await field("The user's password").fill("tom");
  await press("Show the plan");
  await see(`The passwords in ${path("passwords")} no longer count for this site.`);
  await press("Save", dialog);
  await agree([], "Save anyway", "edit-site", true);
  assert.deepEqual([await balancer.visit("file.localhost", "/", basic("dora")), await balancer.visit("file.localhost", "/", basic("tom"))], [401, 200]);

  // A user who was typed before the file is not sent with it.
  await edit("file.localhost");
  await field("Add a user").fill("uma");
  await field("The user's password").fill("uma");
  await field("Password file").fill(path("passwords"));
  await press("Show the plan");
  await see("The password file replaces these users: tom.");
  await press("Save", dialog);
  await agree([], "Save anyway", "edit-site", true);
  assert.equal(await balancer.visit("file.localhost", "/", basic("dora")), 200);
}

async function getAdviceThatFits({ page, go, edit, field, see, press, dialog, cancel }) {
  await edit("lone.localhost");
  await press("Remove …");
  await see("This is the last site of its listener");
  await cancel();

  await edit("private.wild.localhost");
  await press("Remove …");
  await see("Its visitors may then get the site *.wild.localhost");
  await press("Cancel", dialog);
  await page.locator(".site-form:not(.covered)").waitFor();
  await cancel();

  await go("sites?add=1");
  await field("Host").fill(`http://shop.localhost:${otherPort}`);
  await field("Server addresses").fill(target);
  await press("Show the plan");
  await see("Another site has this host, so this one needs a `name`.");

  const isValid = (label) => field(label).evaluate((input) => input.checkValidity());
  await field("Server addresses").fill(" ");
  await field("Add a user").fill("a:b");
  assert.deepEqual([await isValid("Server addresses"), await isValid("Add a user")], [false, false]);
  await cancel();

  const stored = text("evenkeel.toml");
  writeFileSync(path("evenkeel.toml"), stored.replace(`"${target}"]`, `"${target}]`));
  await go("sites?edit=shop.localhost");
  await see("a problem in the files may hide it");
  await cancel();
  writeFileSync(path("evenkeel.toml"), stored);
}

async function seeAnErrorInASmallWindow({ page, balancer, go, field, dialog, cancel }) {
  await page.setViewportSize({ width: 1366, height: 680 });
  await go("sites?add=1");
  await field("Host").fill(`http://new.localhost:${balancer.port}`);
  await field("Server addresses").fill(":21102");
  await field("Server addresses").press("Enter");

  const message = dialog.locator("small.bad, .problem pre").first();
  await until(async () => {
    const { y, height } = await message.boundingBox();
    return y >= 0 && y + height <= 680;
  });
  await cancel();
  await page.setViewportSize(WIDE);
}

async function useTheKeyboard({ page, edit, field, see, press, dialog }) {
  const hasFocus = (locator) => locator.and(page.locator(":focus")).waitFor();
  await edit("long.localhost");
  await hasFocus(dialog.getByRole("textbox").first());
  await lookAtAllWidths(page, "long-user");

  await page.setViewportSize(NARROW);
  const { x, width } = await page.getByRole("button", { name: `Remove the user ${LONG_NAME}` }).boundingBox();
  assert.ok(x + width <= NARROW.width);
  await page.setViewportSize(WIDE);

  await press(`Remove the user ${LONG_NAME}`);
  await hasFocus(field("Add a user"));
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });
  await edit("long.localhost");
  await see("These are your unsaved edits.");

  await press("Remove the user eva");
  await press("Show the plan");
  const wider = dialog.locator(".problem", { hasText: "This admits more clients" });
  assert.doesNotMatch(await wider.innerText(), /`/);
  await dialog.locator(":focus").waitFor();
  await press("Save", dialog);
  await see("Are you sure?");
  await hasFocus(dialog.getByRole("button", { name: "Cancel" }));
  await press("Save anyway", dialog);
  await hasFocus(dialog.getByRole("button", { name: "Close", disabled: false }));
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
}

async function findTheWayAfterARollback({ page, balancer, go, edit, field, see, press, dialog, agree, cancel, hasText }) {
  const FILE = "sites/notes.toml";
  const stored = `# Notes.\n[site."http://notes.localhost:${balancer.port}"]\nrespond.status = 200\n`;
  writeFileSync(path(FILE), stored);
  await balancer.api("reload?confirm=1h", "POST");
  await see("This configuration will be rolled back");

  await edit("notes.localhost");
  await field("Switch the site off").check();
  await press("Show the plan");
  await see("and this change with it");
  await balancer.api("confirm", "POST");
  await page.getByText("and this change with it").waitFor({ state: "detached" });
  await agree([], "Save", "edit-site", true);

  await balancer.api("rollback", "POST");
  await go(`configuration?file=${FILE}`);
  await see("What runs differs from the files");
  await page.reload();
  await press("Restore the text before your last save");
  await hasText(stored);
  await press("What would change?");
  await press("Save …");
  await agree([], "Save", "replace-file", true);
  assert.equal(text(FILE), stored);
  await page.getByText("What runs differs from the files").waitFor({ state: "detached" });

  await edit("notes.localhost");
  await press("Remove …");
  await agree([], "Remove", "remove-site", true);
  await balancer.api("rollback", "POST");
  await press("Edit notes.localhost");
  await see("restored by a rollback");
  await dialog.getByText("Saving any file or site reloads all files").waitFor();
  await cancel();

  await go(`configuration?file=${FILE}`);
  await press("Restore the text before your last save");
  await hasText(stored);
}

await runSteps((port) => `listener.lone = { bind = "127.0.0.1:${lonePort}", protocol = "http" }
listener.other = { bind = "127.0.0.1:${otherPort}", protocol = "http", route = [{ respond.status = 404 }] }
site."http://lone.localhost:${lonePort}".respond.status = 200
site."http://*.wild.localhost:${port}".respond.status = 200
site."http://private.wild.localhost:${port}".respond.status = 200

[site."http://shop.localhost:${port}"]
targets = ["${target}"]
`, [addUsers, learnWhoLosesAccess, getAdviceThatFits, seeAnErrorInASmallWindow, useTheKeyboard, findTheWayAfterARollback]);
