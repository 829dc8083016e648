/** Bundles the library, the author's code and its packages into one file, with a table of its lines. */

import { createHash } from "node:crypto";
import { isBuiltin } from "node:module";
import path from "node:path";
import { type SourceMapSegment, decode } from "@jridgewell/sourcemap-codec";
import * as esbuild from "esbuild";

import type { Description, Lines } from "../src/description.js";
import { optionalGlobals } from "./globals.js";
import { withVars } from "./locals.js";
import { ENTRY, Fault, LIBRARY, remedyForModule } from "./project.js";
import { type Origin, withShields } from "./shields.js";

/** Refuses the modules of Node.js, unless a package of that name stands in for one. */
const withoutNode: esbuild.Plugin = {
  name: "raftkv",
  setup(build) {
    build.onResolve({ filter: /^[a-z]/ }, async ({ path: name, kind, resolveDir, importer, pluginData }) => {
      if (!isBuiltin(name) || pluginData) return undefined;
      const found = await build.resolve(name, { kind, resolveDir, importer, pluginData: true });
      if (found.errors.length === 0) return undefined;
      const text = `${name}: ${remedyForModule(name)}`;
      // A package may try `require`, and do without.
      return kind === "require-call" ? { path: text, namespace: "refused" } : { errors: [{ text }] };
    });
    build.onLoad({ filter: /./, namespace: "refused" }, ({ path: text }) => ({
      contents: `module.exports = {}; throw new TypeError(${JSON.stringify(text)});`,
    }));
  },
};

/** `library` is the folder with the library's sources. */
export async function bundle(library: string, description: Description): Promise<{ code: string; hasZones: boolean }> {
  const plain = await bundleWith([], library, description);
  const { files, hasZones } = optionalGlobals(plain.code, ownCode(plain, library));
  const { code: bundled, map } = files.length > 0 ? await bundleWith(files, library, description) : plain;
  const [sources, mappings] = [map.sources.map((file) => sourceOf(file, library)), decode(map.mappings)];
  const origins = sources.map(({ origin }) => origin);
  const code = withVars(description.$workflows ? withShields(bundled, mappings, origins) : bundled);
  const table = JSON.stringify(JSON.stringify(lines(sources, mappings)));
  const hash = createHash("sha256").update(code).digest().readUInt32BE() || 1;
  return { code: `__raftkv.lines = ${table}; __raftkv.code = ${String(hash)};\n${code}`, hasZones };
}

async function bundleWith(globals: string[], library: string, description: Description): Promise<Bundled> {
  const [imported, added] = description.types ? ["main, { types }", "types"] : ["main", "{}"];
  const used = { Messages: description.$messages, Workflows: description.$workflows, Visitors: description.$visitors };
  const parts = Object.entries(used).flatMap(([name, isUsed]) => (isUsed ? name : []));
  const fileOf = (part: string): string => JSON.stringify(path.join(library, `${part.toLowerCase()}.ts`));
  const contents = `
    ${["globals.ts", ...globals].map((file) => `import ${JSON.stringify(path.join(library, file))};`).join("")}
    import { start } from ${JSON.stringify(path.join(library, "plugin.ts"))};
    ${parts.map((part) => `import { ${part} } from ${fileOf(part)};`).join("")}
    import ${imported} from ${JSON.stringify(`./${ENTRY}`)};
    start(main, ${added}, ${JSON.stringify(JSON.stringify(description))}, { ${parts.join(", ")} });`;
  const { outputFiles } = await esbuild
    .build({
      stdin: { contents, resolveDir: "." },
      alias: { [LIBRARY]: path.join(library, "index.ts") },
      bundle: true,
      write: false,
      outfile: "plugin.js",
      format: "esm",
      target: "es2023",
      platform: "browser",
      conditions: ["worker", "module"],
      define: {
        "process.env.NODE_ENV": '"production"',
        global: "globalThis",
      },
      sourcemap: "external",
      sourcesContent: false,
      logLevel: "silent",
      plugins: [withoutNode],
    })
    .catch((failure: unknown) => {
      const { errors } = failure as Partial<esbuild.BuildFailure>;
      throw errors ? new Fault(errors.map(describe).join("\n")) : failure;
    });
  const text = (ending: string): string => outputFiles.find((file) => file.path.endsWith(ending))?.text ?? "";
  return { code: text(".js"), map: JSON.parse(text(".map")) as Bundled["map"] };
}

function describe({ location, text }: esbuild.Message): string {
  return `${location ? `${location.file}:${String(location.line)}:${String(location.column + 1)}: ` : ""}error: ${text}`;
}

interface Bundled {
  code: string;
  map: { sources: string[]; mappings: string };
}

interface Source {
  origin: Origin;
  /** As errors name it. */
  name: string;
}

function sourceOf(mapped: string, library: string): Source {
  const name = decodeURIComponent(mapped);
  if (name === "<stdin>" || path.resolve(name).startsWith(library + path.sep)) return { origin: "library", name };
  const inPackage = /.*node_modules\/((@[^/]+\/)?[^/]+)/.exec(name)?.[1];
  return inPackage === undefined ? { origin: "author", name } : { origin: "package", name: `the package ${inPackage}` };
}

/** The lines of a bundle that come from the author's files. */
function ownCode({ code, map }: Bundled, library: string): string {
  const [mappings, origins] = [decode(map.mappings), map.sources.map((file) => sourceOf(file, library).origin)];
  const isOwn = (line: number): boolean => mappings[line]?.some(([, source = -1]) => origins[source] === "author") ?? false;
  return code.split("\n").filter((_, line) => isOwn(line)).join("\n");
}

/** The table is part of the image, so it has no lines of packages. It precedes the bundle, as line 1. */
function lines(sources: Source[], mappings: SourceMapSegment[][]): Lines {
  const table: Lines = { files: [], marks: [] };
  const files = sources.map(({ origin, name }) => {
    if (origin === "library") return { place: -1, isOwn: false };
    if (!table.files.includes(name)) table.files.push(name);
    return { place: table.files.indexOf(name), isOwn: origin === "author" };
  });
  mappings.forEach((segments, line) => {
    for (const [column, source = -1, sourceLine = 0] of segments) {
      const { place, isOwn } = files[source] ?? { place: -1, isOwn: false };
      const [last, shown] = [table.marks.at(-1), isOwn ? sourceLine + 1 : 0];
      // The engine may name a column left of a line's first token.
      const start = last?.[0] === line + 2 || column !== segments[0]?.[0] ? column + 1 : 0;
      if (last?.[2] !== place || last[3] !== shown) table.marks.push([line + 2, start, place, shown]);
    }
  });
  return table;
}
