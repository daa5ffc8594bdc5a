// What the browser tests share. Their arguments are PATH/TO/evenkeel [FOLDER FOR SCREENSHOTS].
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

export const [program, pictures] = process.argv.slice(2);
const BROWSERS = ["/usr/bin/chromium", "/usr/bin/chromium-browser", "/usr/bin/google-chrome"];
export const folder = mkdtempSync(join(tmpdir(), "dashboard-"));
const GROUPS = {
  Routing: ["Listeners", "Routes", "Pools", "Explain"],
  Activity: ["Live", "Slow requests", "Connections", "Bans", "Events"],
  Nodes: ["Fleet", "Cluster", "Agents"],
};
export const WIDE = { width: 1280, height: 900 };
const MEDIUM = { width: 1000, height: 900 };
export const NARROW = { width: 375, height: 740 };
const children = new Set();
process.on("exit", () => {
  children.forEach((child) => child.kill("SIGKILL"));
  rmSync(folder, { recursive: true, force: true });
});

/** Starts a program, and waits for a line that contains a text. */
export function start(args, wanted, env = {}) {
  const child = spawn(program, args, { env: { ...process.env, ...env } });
  children.add(child);
  return new Promise((done, fail) => {
    let said = "";
    const read = (text) => {
      said += text;
      const line = said.split("\n").slice(0, -1).find((line) => line.includes(wanted));
      if (line) done({ child, line });
    };
    child.stdout.on("data", read);
    child.stderr.on("data", read);
    child.on("exit", () => fail(new Error(`${args[0]} has ended:\n${said}`)));
  });
}

export async function origin(name, at = "127.0.0.1:0") {
  const { child, line } = await start(["origin", at, "--name", name], "127.0.0.1");
  return { child, at: line.match(/127\.0\.0\.1:\d+/)[0] };
}

/** What people with a screen reader, a keyboard or weak eyes would stumble over. */
export async function checkAccess(page, view) {
  if (!(await page.evaluate("'axe' in window"))) {
    await page.evaluate(readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8"));
  }

  // Describing the elements that pass, and sending them here, takes longer than the checks.
  const violations = await page.evaluate("axe.run({ resultTypes: ['violations'] }).then((result) => result.violations)");
  const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
  const told = serious.map(({ id, help, nodes }) => `${id}: ${help}\n  ${nodes.map((node) => node.html).slice(0, 3).join("\n  ")}`);
  assert.equal(serious.length, 0, `${view}:\n${told.join("\n")}`);
}

export async function picture(page, name) {
  if (pictures) await page.screenshot({ path: join(pictures, `${name}.png`), fullPage: true });
}

export async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return port;
}

/** Forwards a port to the admin API as the user with this ID, as `ssh -L` does. Returns the port. */
export async function forwardAs(uid, admin) {
  const script = `const net = require("node:net");
    const server = net.createServer((client) => {
      const api = net.connect(${admin}, "127.0.0.1");
      for (const [from, to] of [[client, api], [api, client]]) from.on("error", () => to.destroy()).pipe(to);
    }).listen(0, "127.0.0.1", () => console.log(String(server.address().port)));
    process.setgid(${uid});
    process.setuid(${uid});`;
  const child = spawn(process.execPath, ["-e", script], { cwd: "/" });
  children.add(child);
  return Number(await once(child.stdout, "data"));
}

export async function lookAtAllWidths(page, name) {
  for (const [width, size] of [["narrow", NARROW], ["medium", MEDIUM], ["wide", WIDE]]) {
    await page.setViewportSize(size);
    const excess = await page.evaluate(() => Math.max(...[document.documentElement, ...document.querySelectorAll(".table, .sites td, dialog")]
      .map((element) => element.scrollWidth - element.clientWidth)));
    await picture(page, `${name}-${width}`);
    assert.ok(excess <= 0, `${name} is ${excess} px too wide on a ${width} screen`);
    await checkAccess(page, `${name}, ${width}`);
  }
}

/** Waits for a condition. */
export async function until(holds) {
  for (const begun = Date.now(); !(await holds()); await sleep(20)) assert.ok(Date.now() - begun < 30_000, `${holds} does not hold`);
}

/** What a user does again and again. */
export function hands(page) {
  const dialog = page.getByRole("dialog").last();
  const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
  const audited = (what) => readFileSync(join(folder, "audit.log"), "utf8").split("\n").filter((line) => line.match(`"${what}".*"done"`)).length;
  /** Waits for a plan, and shows its exact changes. */
  const unfold = async () => {
    await dialog.getByText(/^Exact changes|^Nothing would change/).waitFor();
    if (await dialog.locator("details:not([open])").count()) await dialog.getByText("Exact changes").click();
  };
  return {
    dialog,
    press,
    unfold,
    /** Replaces the text of the editor. */
    async type(text) {
      await page.locator(".editor").getByRole("textbox").press("ControlOrMeta+a");
      await page.keyboard.insertText(text);
    },
    /** Waits until the editor has a text. That must be short, since the editor renders only the lines in view. */
    async hasText(text) {
      const shown = async () => (await page.locator(".cm-line").allTextContents()).join("\n");
      await until(async () => (await shown()) === text).catch(async () => assert.equal(await shown(), text));
    },
    async open(view) {
      const tab = (name) => page.getByRole("navigation").getByRole("link", { name, exact: true });
      const group = Object.keys(GROUPS).find((name) => GROUPS[name].includes(view));
      // A group with only one view has that view's name.
      await tab(view).or(tab(group ?? view)).first().waitFor();
      if (!(await tab(view).count())) await tab(group).click();
      await tab(view).click();
      await page.getByRole("heading", { level: 1, name: view }).waitFor();
    },
    /** Reads what the open dialog says first, agrees, and finds the change in the audit log. */
    async agree(texts, verb, entry, hasResult = false) {
      if (hasResult && texts.length > 0) await unfold();
      for (const text of texts) await dialog.getByText(text).first().waitFor();
      const before = audited(entry);
      await press(verb, dialog);
      if (hasResult) await press("Close", dialog);
      await dialog.waitFor({ state: "detached" }).catch(async () => assert.fail(await dialog.innerText()));
      for (const begun = Date.now(); audited(entry) === before; await page.waitForTimeout(20)) {
        assert.ok(Date.now() - begun < 30_000, `the audit log has no ${entry}`);
      }
    },
  };
}

/** Runs a scenario, and ends the process. */
export async function runInBrowser(story) {
  const limit = setTimeout(() => {
    console.error("this takes too long");
    process.exit(1);
  }, 300_000);
  const browser = await chromium.launch({ executablePath: BROWSERS.find(existsSync), args: ["--no-sandbox"] });
  try {
    await story(browser);
    console.log("everything works");
  } finally {
    clearTimeout(limit);
    await browser.close();
  }
  process.exit(0);
}
