/** Bundles `src` into `dist`, with the licences of the libraries that the bundle contains. */

import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

rmSync("dist", { recursive: true, force: true });
await build({
  entryPoints: ["src/main.tsx", { in: "src/styles/main.css", out: "main" }],
  outdir: "dist",
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2023",
  banner: { js: "/*! The licences of the bundled libraries are in licences.txt. */" },
  logLevel: "warning",
});
for (const file of ["index.html", "icon.svg"]) copyFileSync(`src/${file}`, `dist/${file}`);

const read = (path) => readFileSync(path, "utf8");
const notices = Object.entries(JSON.parse(read("package.json")).dependencies).map(
  ([name, version]) => `${name} ${version}\n\n${read(`node_modules/${name}/LICENSE`).trim()}\n`,
);
writeFileSync("dist/licences.txt", notices.join(`\n${"-".repeat(79)}\n\n`));
