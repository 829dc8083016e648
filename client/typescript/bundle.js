/** Writes the browser client and its types into `bundle`, for pages without a bundler. */

import { readFileSync, writeFileSync } from "node:fs";
import { generateDtsBundle } from "dts-bundle-generator";
import { build } from "esbuild";

const licence = readFileSync("node_modules/eventsource-parser/LICENSE", "utf8").trim();
await build({
  entryPoints: ["src/browser.ts"],
  outfile: "bundle/raftkv.js",
  bundle: true,
  minify: true,
  // An error's `name` is that of its class.
  keepNames: true,
  format: "esm",
  target: "es2022",
  banner: { js: `/*! The RaftKV client for browsers (MIT). It contains eventsource-parser:\n\n${licence}\n*/` },
  logLevel: "warning",
});

// These settings lack the types of Node.js, so any use of it fails here.
const entry = { filePath: "src/browser.ts", output: { noBanner: true, exportReferencedTypes: false } };
writeFileSync("bundle/raftkv.d.ts", generateDtsBundle([entry], { preferredConfigPath: "tsconfig.browser.json" })[0]);
