// Saves each kind of site: PHP_FPM=unix:SOCKET PHP_ROOT=FOLDER node test/kinds.mjs PATH/TO/evenkeel
//
// The folder has `page.html`, and a `sum.php` that prints 42.
import assert from "node:assert/strict";
import { origin } from "./helpers.mjs";
import { runSteps } from "./scene.mjs";

const { PHP_FPM, PHP_ROOT } = process.env;
const target = (await origin("blue")).at;

async function addEveryKind({ balancer, go, field, press, dialog, agree }) {
  const kinds = [
    ["Files", { Folder: PHP_ROOT }],
    ["PHP", { "Folder": PHP_ROOT, "Address of php-fpm": PHP_FPM }],
    ["Redirect", { "Redirect to": "https://example.com{path}{query}" }],
  ];
  for (const [kind, values] of kinds) {
    await go("sites?add=1");
    await field("Host").fill(`http://${kind.toLowerCase()}.localhost:${balancer.port}`);
    await dialog.getByRole("radio", { name: kind }).press("Space");
    for (const [label, value] of Object.entries(values)) await dialog.getByRole("textbox", { name: label, exact: true }).fill(value);
    await press("Show the plan");
    await agree([], "Save", "add-site", true);
  }
}

/** The site has a probe that the form cannot show, and that files cannot have. */
async function turnServersIntoFiles({ edit, field, press, dialog, agree }) {
  await edit("shop.localhost");
  await dialog.getByRole("radio", { name: "Files" }).press("Space");
  await field("Folder").fill(PHP_ROOT);
  await press("Show the plan");
  await agree([], "Save", "edit-site", true);
}

async function visitAll({ balancer }) {
  for (const host of ["files.localhost", "php.localhost", "shop.localhost"]) assert.equal((await balancer.fetch(host, "/page.html")).body, "a page", host);
  assert.equal((await balancer.fetch("php.localhost", "/sum.php")).body, "42");

  const { status, headers } = await balancer.fetch("redirect.localhost", "/page?a=1");
  assert.deepEqual([status, headers.location], [307, "https://example.com/page?a=1"]);
}

const restart = ({ balancer }) => balancer.restart();

await runSteps((port) => `site."http://shop.localhost:${port}" = { targets = ["${target}"], health = { check = "tcp" } }
`, [addEveryKind, turnServersIntoFiles, visitAll, restart, visitAll]);
