// A balancer with a page on its dashboard, for the scenarios that check one kind of fault each.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { text as readText } from "node:stream/consumers";
import { promisify } from "node:util";
import { folder, freePort, hands, program, runInBrowser, start, WIDE } from "./helpers.mjs";

export const TOKEN = "everything";
export const READ_TOKEN = "only-reading";
export const path = (name) => join(folder, name);
export const text = (name) => readFileSync(path(name), "utf8");

/**
 * `configuration` gives the tables of the main file for the port of the listener `web`. The steps run in order, each logged in.
 * `settings` are those of the browser's context.
 */
export async function runSteps(configuration, steps, settings = {}) {
  const [admin, port] = [await freePort(), await freePort()];
  mkdirSync(path("sites"));
  writeFileSync(path("evenkeel.toml"), `include = "sites/*.toml"
state_dir = "${folder}/state"
workers.count = 1
admin = { bind = "127.0.0.1:${admin}", token.env = "TOKEN", read_token.env = "READ_TOKEN", audit_log = "${folder}/audit.log" }
listener.web = { bind = "127.0.0.1:${port}", protocol = "http", http.trust_forwarded = "127.0.0.1" }
${configuration(port)}`);

  const run = async () => (await start(["run", path("evenkeel.toml")], "admin API:", { TOKEN, READ_TOKEN })).child;
  const request = (host, url, headers) => new Promise((done, fail) => {
    get({ host: "127.0.0.1", port, path: url, agent: false, headers: { host, ...headers } }, done).on("error", fail);
  });
  const balancer = {
    port,
    process: await run(),
    async restart() {
      balancer.process.removeAllListeners("exit");
      balancer.process.kill("SIGKILL");
      await once(balancer.process, "exit");
      balancer.process = await run();
    },
    command: (...args) => promisify(execFile)(program, [...args, "--api", `http://127.0.0.1:${admin}`, "--token", TOKEN]),
    async api(url, method = "GET", body = undefined) {
      const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { "content-type": "application/json" }) };
      const response = await fetch(`http://127.0.0.1:${admin}/api/v1/${url}`, { method, headers, body: body && JSON.stringify(body) });
      const answer = await response.text();
      assert.ok(response.ok, `${method} ${url}: ${answer}`);
      return answer && JSON.parse(answer);
    },
    /** The status of a request to a site, as soon as its head has arrived. */
    visit: async (host, url = "/", headers = {}) => (await request(host, url, headers)).resume().statusCode,
    async fetch(host, url) {
      const response = await request(host, url, {});
      return { status: response.statusCode, headers: response.headers, body: await readText(response) };
    },
  };

  await runInBrowser(async (browser) => {
    const page = await (await browser.newContext({ viewport: WIDE, ...settings })).newPage();
    const complaints = [];
    page.on("pageerror", (error) => complaints.push(String(error)));
    page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));
    const scene = {
      page,
      balancer,
      ...hands(page),
      go: (view) => page.goto(`http://127.0.0.1:${admin}/#/${view}`),
      see: (wanted) => page.getByText(wanted).locator("visible=true").first().waitFor(),
      field: (label) => scene.dialog.getByLabel(label, { exact: true }),
      /** Opens the form of a site, and waits for its fields. */
      async edit(site) {
        await scene.go(`sites?edit=${site}`);
        await scene.field("Switch the site off").waitFor();
      },
      async cancel() {
        await scene.press("Cancel", scene.dialog);
        await scene.dialog.waitFor({ state: "detached" });
      },
      async logIn(token) {
        await page.getByLabel("Admin token").fill(token);
        await scene.press("Continue");
      },
    };

    await scene.go("");
    await scene.logIn(TOKEN);
    await page.getByRole("button", { name: "Sign out" }).waitFor();
    for (const step of steps) {
      await step(scene).catch(async (error) => {
        console.error(`${step.name} has failed at ${page.url()}:\n${await page.locator("body").innerText()}`);
        throw error;
      });
    }
    assert.deepEqual(complaints, []);
  });
}
