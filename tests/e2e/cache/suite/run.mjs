// Runs http-cache-tests: node run.mjs PORT_OF_ITS_SERVER URL_OF_THE_PROXY
// Prints each required case that fails, also through one that it depends on, and the totals.
import net from "node:net";
import fetch from "node-fetch";
import { getResults, runTests } from "http-cache-tests/client/runner.mjs";
import suites from "http-cache-tests/tests/index.mjs";

const [port, proxy] = process.argv.slice(2);

// Its server would listen on all addresses.
const listen = net.Server.prototype.listen;
net.Server.prototype.listen = function () {
  return listen.call(this, Number(port), "127.0.0.1");
};
Object.assign(process.env, { npm_config_protocol: "http", npm_config_port: port, npm_config_pidfile: "/dev/null" });
await import("http-cache-tests/server/server.mjs");

await runTests(suites, fetch, false, proxy);

const results = getResults();
const cases = suites.flatMap((suite) => suite.tests).filter((test) => !test.browser_only);
const passes = (id) => results[id] === true && (cases.find((test) => test.id === id).depends_on ?? []).every(passes);
for (const kind of ["required", "optimal"]) {
  const ids = cases.filter((test) => (test.kind ?? "required") === kind).map((test) => test.id);
  for (const id of ids.filter((id) => !passes(id))) {
    console.log(`failed ${kind} ${id} ${results[id]}`);
  }
  console.log(`passed ${ids.filter(passes).length} of ${ids.length} ${kind}`);
}
process.stdout.write("", () => process.exit());
