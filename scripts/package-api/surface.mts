/** Reads the declarations that the TypeScript packages of a tree offer. */

import fs from "node:fs";
import path from "node:path";
import ts from "typescript";

export const OPTIONS: ts.CompilerOptions = {
  strict: true,
  target: ts.ScriptTarget.ESNext,
  module: ts.ModuleKind.Preserve,
  lib: ["lib.esnext.d.ts"],
  types: ["node"],
};

const parsed = new Map<string, ts.SourceFile | undefined>();

/** All programs share their parsed files, so a file must not change once it has been read. */
export function compile(roots: string[], options = OPTIONS): ts.Program {
  const host = ts.createCompilerHost(options, true);
  const parse = host.getSourceFile.bind(host);
  host.jsDocParsingMode = ts.JSDocParsingMode.ParseNone;
  host.getSourceFile = (name, version) => {
    if (!parsed.has(name)) parsed.set(name, parse(name, version));
    return parsed.get(name);
  };
  return ts.createProgram(roots, options, host);
}

type Exports = string | { [subpathOrCondition: string]: Exports };

function clientEntries(name: string, exports: Exports): [string, string][] {
  if (typeof exports === "string") return [[name, exports.replace(/^\.\/dist(.*)\.js$/, "client/typescript/src$1")]];
  return Object.entries(exports).flatMap(([key, inner]) => {
    if (key === "types") return [];
    return clientEntries(
      key.startsWith(".") ? name + key.slice(1) : key === "default" ? name : `${name}[${key}]`,
      inner,
    );
  });
}

/** The globals of plugins become a module, so that two versions fit in one program. */
function writeGlobals(tree: string): void {
  const files = ts.sys.readDirectory(`${tree}/sdk/typescript/src`, [".d.ts"]);
  const text = files.map((file) => fs.readFileSync(file, "utf8")).join("\n");
  const exported = text.replace(/^\/\/\/.*/gm, "").replace(/^(?=declare |interface |type )/gm, "export ");
  fs.writeFileSync(`${tree}/globals.ts`, `${exported}\nexport {};`);
}

/** Writes the declarations to `TREE/api`, and returns the file of each entry point. */
export function declare(tree: string): Map<string, string> {
  writeGlobals(tree);
  const manifest = JSON.parse(fs.readFileSync(`${tree}/client/typescript/package.json`, "utf8")) as {
    exports: Exports;
  };
  const entries = Object.entries({
    ...Object.fromEntries(clientEntries("raftkv", manifest.exports).sort()),
    "raftkv-plugin": "sdk/typescript/src/index",
    "raftkv-plugin/testing": "sdk/typescript/testing/index",
    globalThis: "globals",
  }).filter(([, file]) => fs.existsSync(`${tree}/${file}.ts`));
  const emit = {
    declaration: true,
    emitDeclarationOnly: true,
    stripInternal: true,
    removeComments: true,
    noCheck: true,
  };
  const roots = entries.map(([, file]) => `${tree}/${file}.ts`);
  const program = compile(roots, { ...OPTIONS, ...emit, rootDir: tree, outDir: path.join(tree, "api") });
  const [fault] = [
    ...program.getOptionsDiagnostics(),
    ...program.getSyntacticDiagnostics(),
    ...program.emit().diagnostics,
  ];
  if (fault) throw new Error(ts.formatDiagnostic(fault, ts.createCompilerHost(OPTIONS)));
  return new Map(entries.map(([name, file]) => [name, `${tree}/api/${file}.d.ts`]));
}
