// Adds the first site of an installation, on ports 80 and 443. It runs in a network namespace with Pebble:
// ACME_DIRECTORY=URL PEBBLE=FOLDER node test/first-site.mjs PATH/TO/evenkeel
//
// The folder has `ca.pem` for Pebble's server, and `root.pem` for the certificates that it issues.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { folder, hands, origin, runInBrowser, start } from "./helpers.mjs";

const { ACME_DIRECTORY, PEBBLE } = process.env;
const HOST = "www.example.com";

async function get(client) {
  const options = { host: "127.0.0.1", path: "/page", servername: HOST, headers: { host: HOST }, ca: readFileSync(join(PEBBLE, "root.pem")) };
  const [response] = await once(client.get(options), "response");
  return response;
}

await runInBrowser(async (browser) => {
  mkdirSync(join(folder, "sites"));
  writeFileSync(join(folder, "evenkeel.toml"), `include = "sites/*.toml"
state_dir = "${folder}/state"
workers.count = 1
resolver.nameservers = "127.0.0.1:53"
admin = { bind = "127.0.0.1:0", audit_log = "${folder}/audit.log" }
listener.web = { bind = ":8080", protocol = "http", route = [{ respond.status = 404 }] }
issuer.pebble = { directory = "${ACME_DIRECTORY}", accept_terms = true, ca = "${PEBBLE}/ca.pem" }
`);
  const { line } = await start(["run", join(folder, "evenkeel.toml")], "admin API:");
  const { at } = await origin("blue");
  await assert.rejects(get(http), { code: "ECONNREFUSED" });

  const page = await browser.newPage();
  const { open, press, dialog, agree } = hands(page);
  await page.goto(line.match(/http:\/\/[\d.:]+/)[0]);
  await open("Sites");
  await page.getByText("There are no sites yet.").waitFor();
  await press("Add a site");
  await dialog.getByLabel("Host", { exact: true }).fill(HOST);
  await dialog.getByLabel("Server addresses").fill(at);
  await press("Show the plan");
  await agree([`Adds ${HOST}.`], "Save", "add-site", true);

  const row = page.getByRole("row", { name: HOST });
  await row.getByText(/days? left/).waitFor({ timeout: 120_000 });
  assert.equal(await row.getByRole("link", { name: HOST }).getAttribute("href"), `https://${HOST}/`);
  assert.equal((await get(http)).headers.location, `https://${HOST}/page`);
  assert.match(await text(await get(https)), /blue/);
});
