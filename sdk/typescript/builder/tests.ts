/**
 * Checks, bundles and runs the tests of the project in the current folder, for `raft-kv-plugin test`. Its argument is
 * the library's folder. It exits with 10 unless they all pass.
 */

import { spawnSync } from "node:child_process";
import { mkdtempSync, realpathSync, rmSync } from "node:fs";
import path from "node:path";
import * as esbuild from "esbuild";
import ts from "typescript";

import { Fault, LIBRARY } from "./project.js";

const FOLDER = "tests";

function stop(...diagnostics: ts.Diagnostic[]): never {
  const host = { getCanonicalFileName: String, getCurrentDirectory: () => process.cwd(), getNewLine: () => "\n" };
  throw new Fault(ts.formatDiagnostics(diagnostics, host).trimEnd());
}

/** The plugin's own sources have other globals, and are checked by its build. */
function check(tests: string[], alias: Record<string, string>): void {
  const config = ts.getParsedCommandLineOfConfigFile(
    ts.findConfigFile(path.resolve(FOLDER), (file) => ts.sys.fileExists(file)) ?? "tsconfig.json",
    { noEmit: true, strictNullChecks: true },
    { ...ts.sys, onUnRecoverableConfigFileDiagnostic: stop },
  );
  config?.errors.forEach((error) => stop(error));
  const paths = { ...config?.options.paths };
  for (const [name, file] of Object.entries(alias)) paths[name] = [file];
  const types = [...(config?.options.types ?? []), "node"];
  const program = ts.createProgram(tests, { ...config?.options, paths, types });
  const errors = program
    .getSourceFiles()
    .filter(({ fileName }) => path.relative(".", fileName).startsWith(FOLDER + path.sep))
    .flatMap((file) => [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]);
  if (errors.length > 0) stop(...errors);
}

async function run(tests: string[], alias: Record<string, string>, outdir: string): Promise<boolean> {
  await esbuild
    .build({
      entryPoints: tests,
      alias,
      outdir,
      outbase: FOLDER,
      outExtension: { ".js": ".mjs" },
      bundle: true,
      packages: "external",
      format: "esm",
      platform: "node",
      target: `node${process.versions.node}`,
      sourcemap: "inline",
      logLevel: "silent",
    })
    .catch((failure: Error) => {
      throw new Fault(failure.message);
    });
  const flags = ["--enable-source-maps", "--test", ...ts.sys.readDirectory(outdir, [".mjs"])];
  return spawnSync(process.execPath, flags, { stdio: "inherit" }).status === 0;
}

const outdir = mkdtempSync("target/tests-");
try {
  const library = realpathSync(process.argv.at(-1) ?? "");
  const alias = {
    [LIBRARY]: path.join(library, "index.ts"),
    [`${LIBRARY}/testing`]: path.join(library, "../testing/index.ts"),
  };
  const tests = ts.sys.readDirectory(path.resolve(FOLDER), [".test.ts"], ["**/node_modules"]);
  if (tests.length === 0) throw new Fault(`error: there are no tests: write them in ${FOLDER}/NAME.test.ts`);
  check(tests, alias);
  if (!(await run(tests, alias, outdir))) process.exitCode = 10;
} catch (error) {
  if (!(error instanceof Fault)) throw error;
  console.error(error.message);
  process.exitCode = 10;
} finally {
  rmSync(outdir, { recursive: true });
}
