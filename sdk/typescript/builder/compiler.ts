/**
 * Stands for the package `typescript` in the builder's bundle. An `import` would have Node.js scan its 9 MB for the
 * names of its exports, which takes longer than loading it.
 */

import { createRequire } from "node:module";

const compiler = createRequire(import.meta.url)("typescript") as { version: string };

// TypeScript 7 has another API, so this comes before any module of the builder uses it.
if (!/^[56]\./.test(compiler.version)) {
  console.error(`error: the builder cannot use TypeScript ${compiler.version}: run \`npm install --save-dev typescript@6\``);
  process.exit(10);
}

export default compiler as unknown;
