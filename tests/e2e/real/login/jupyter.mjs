// Logs in with a password in Chromium, before a JupyterLab that has a token of its own, and runs a cell.
// The argument is PATH/TO/evenkeel.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { checkAccess, folder, freePort, lookAtAllWidths, picture, program, runInBrowser, start, until } from "../../../../crates/control/admin/dashboard/test/helpers.mjs";

const TOKEN = "token-of-jupyter";
const users = join(folder, "users");
const password = (words, input) => execFileSync(program, ["password", users, ...words], { input });

const home = join(folder, "home");
mkdirSync(home);
const cell = { cell_type: "code", id: "a", metadata: {}, outputs: [], execution_count: null, source: "print('kernel says', 6 * 7)" };
const kernelspec = { name: "python3", display_name: "Python 3" };
writeFileSync(join(home, "sum.ipynb"), JSON.stringify({ nbformat: 4, nbformat_minor: 5, metadata: { kernelspec }, cells: [cell] }));

const [jupyterPort, port] = [await freePort(), await freePort()];
const options = [`--port=${jupyterPort}`, `--IdentityProvider.token=${TOKEN}`, "--ServerApp.allow_remote_access=True", "--LabApp.news_url=None", "--LabApp.extension_manager=readonly",
  "--LabApp.check_for_updates_class=jupyterlab.NeverCheckForUpdate"];
const jupyter = spawn("jupyter-lab", ["--no-browser", "--allow-root", "--ip=127.0.0.1", ...options], { cwd: home, env: { ...process.env, HOME: home }, stdio: "ignore" });
// A kernel ends with its parent.
process.on("exit", () => jupyter.kill("SIGKILL"));

password(["anna"], "open sesame\n");
writeFileSync(join(folder, "evenkeel.toml"), `
  admin.bind = "off"
  state_dir = "${join(folder, "state")}"
  listener.web = { bind = "127.0.0.1:${port}", protocol = "http", tls.automatic = true }

  [site."lab.localhost:${port}"]
  targets = ["127.0.0.1:${jupyterPort}"]
  login.users = "users"
`);
await until(() => fetch(`http://127.0.0.1:${jupyterPort}/api`).then(({ ok }) => ok, () => false));
await start(["run", "-c", join(folder, "evenkeel.toml")], "listening: web");
const lab = `https://lab.localhost:${port}`;

/** Uses only the keyboard. */
async function logIn(page, name, secret) {
  await page.locator("#username:focus").waitFor();
  await page.keyboard.type(name);
  await page.keyboard.press("Tab");
  await page.keyboard.type(secret);
  await page.keyboard.press("Enter");
}

await runInBrowser(async (browser) => {
  // The form works without scripts, and keeps the fragment.
  const plain = await (await browser.newContext({ ignoreHTTPSErrors: true, javaScriptEnabled: false })).newPage();
  await until(() => plain.goto(`${lab}/api?a=b%20c#part`).then(() => true, () => false));
  await logIn(plain, "anna", "wrong");
  await plain.getByRole("alert").getByText("The user name or the password is wrong.").waitFor();
  await plain.locator("#password:focus").waitFor();
  await plain.keyboard.type("open sesame");
  await plain.keyboard.press("Enter");
  await plain.waitForURL(`${lab}/api?a=b%20c#part`);

  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  const page = await context.newPage();

  // Another site cannot send the form.
  const fields = '<input name=username value=anna><input name=password value="open sesame"><button>Send</button>';
  await page.setContent(`<form method=post action="${lab}/_login/users/start?/">${fields}</form>`);
  await page.getByRole("button").click();
  await page.getByText("login-cross-site").waitFor();

  await page.goto(`${lab}/lab/tree/sum.ipynb?token=${TOKEN}`);
  await lookAtAllWidths(page, "form");
  await page.emulateMedia({ colorScheme: "dark" });
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).color), "rgb(255, 255, 255)");
  await picture(page, "form-dark");
  await page.emulateMedia({ colorScheme: "light" });
  await checkAccess(page, "form");

  const [rejected, sockets] = [[], []];
  let withToken = 0;
  page.on("response", (response) => response.status() === 401 && rejected.push(response.url()));
  page.on("request", (request) => (withToken += request.headers().authorization === `token ${TOKEN}`));
  page.on("websocket", (socket) => socket.url().includes("/api/kernels/") && sockets.push(socket));

  await logIn(page, "anna", "open sesame");
  await page.getByText(/Python 3.*\| Idle/).waitFor({ timeout: 120_000 });
  await page.locator(".jp-Cell .cm-content").first().click();
  await page.keyboard.press("Shift+Enter");
  await page.locator(".jp-OutputArea-output").getByText("kernel says 42").waitFor();
  await picture(page, "jupyterlab");
  assert.deepEqual(rejected, []);
  assert.ok(withToken > 0 && sockets.some((socket) => !socket.isClosed()));

  // The removed user also loses the kernel.
  password(["anna", "--remove"]);
  await until(() => sockets.every((socket) => socket.isClosed()));
  assert.equal(await page.evaluate(async () => (await fetch("/api/contents")).status), 401);
});
