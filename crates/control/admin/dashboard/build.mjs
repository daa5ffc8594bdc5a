// Builds the dashboard's files from its sources: `npm ci && npm run build`. With --check, it only compares them.
//
// The built files are committed, so nobody needs Node to build Evenkeel. `built/hashes.txt` has a hash of every source
// and every built file: a test in Rust notices if a source was changed without a new build.
import { build } from "esbuild";
import { createHash } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";

const MAX_COMPRESSED_BYTES = 200 * 1024;

process.chdir(dirname(fileURLToPath(import.meta.url)));

const bundle = await build({
  entryPoints: { dashboard: "src/main.tsx" },
  outdir: "built",
  bundle: true,
  minify: true,
  write: false,
  target: ["es2022"],
  charset: "utf8",
  legalComments: "eof",
  logLevel: "warning",
});
const built = new Map(bundle.outputFiles.map((file) => [`built/${file.path.split("/").pop()}`, Buffer.from(file.contents)]));
for (const name of ["index.html", "icon.svg"]) {
  built.set(`built/${name}`, readFileSync(`src/${name}`));
}

const compressed = [...built.values()].reduce((sum, bytes) => sum + gzipSync(bytes).length, 0);
if (compressed > MAX_COMPRESSED_BYTES) {
  throw new Error(`the dashboard is too large: ${compressed} bytes compressed, at most ${MAX_COMPRESSED_BYTES}`);
}

const sources = readdirSync("src", { recursive: true, withFileTypes: true })
  .filter((entry) => entry.isFile())
  .map((entry) => join(entry.parentPath, entry.name));
const known = [...sources, "package-lock.json", "build.mjs"].map((path) => [path, readFileSync(path)]);
const lines = [...known, ...built].map(([path, bytes]) => `${createHash("sha1").update(bytes).digest("hex")}  ${path}\n`);
built.set("built/hashes.txt", Buffer.from(lines.sort((a, b) => (a.slice(42) < b.slice(42) ? -1 : 1)).join("")));

const isCheck = process.argv.includes("--check");
for (const [path, bytes] of built) {
  if (!isCheck) {
    writeFileSync(path, bytes);
  } else if (!readFileSync(path).equals(bytes)) {
    throw new Error(`${path} is not what its sources give: npm run build`);
  }
}
console.log(`${isCheck ? "checked" : "built"}: ${(compressed / 1024).toFixed(1)} KiB compressed`);
