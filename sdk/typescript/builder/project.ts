/** The author's project as the TypeScript compiler sees it, and errors with their places. */

import { isBuiltin } from "node:module";
import path from "node:path";
import ts from "typescript";

import { NO_FILES, NO_NETWORK, REFUSED_GLOBALS } from "../src/remedies.js";

/** The file whose default export is the object's class. */
export const ENTRY = "src/index.ts";
/** The name by which a project imports the library. */
export const LIBRARY = "raftkv-plugin";

/** The author's mistake, in words for the author. */
export class Fault extends Error {
  override readonly name = "Fault";
}

/** A mistake at a place in the source. */
export function fault(node: ts.Node, message: string): never {
  throw new Fault(`${place(node.getSourceFile(), node.getStart())}: error: ${message}`);
}

function place(file: ts.SourceFile, position: number): string {
  const { line, character } = file.getLineAndCharacterOfPosition(position);
  return `${path.relative(".", file.fileName)}:${String(line + 1)}:${String(character + 1)}`;
}

/** Why a plugin cannot import a module of Node.js. */
export function remedyForModule(name: string): string {
  const base = name.replace(/^node:|\/.*$/g, "");
  if (base === "fs") return NO_FILES;
  if (["net", "http", "https", "http2", "tls", "dgram", "dns"].includes(base)) return NO_NETWORK;
  if (base === "timers") return String(REFUSED_GLOBALS["setTimeout"]);
  if (base === "crypto")
    return "use the global `crypto` for random values, and a package such as @noble/hashes for hashes";
  return "a plugin does not run in Node.js: use a package that also works in browsers";
}

export class Project {
  readonly program: ts.Program;
  readonly checker: ts.TypeChecker;

  /** `library` is the folder with the library's sources. */
  constructor(private readonly library: string) {
    const stop = (diagnostic: ts.Diagnostic): never => {
      throw new Fault(describe(diagnostic));
    };
    const config = ts.getParsedCommandLineOfConfigFile(
      "tsconfig.json",
      // Without `strictNullChecks` the types would not say which values may be missing.
      { noEmit: true, strictNullChecks: true },
      { ...ts.sys, onUnRecoverableConfigFileDiagnostic: stop },
    );
    if (!ts.sys.fileExists(ENTRY))
      throw new Fault(`error: there is no ${ENTRY}, whose default export is the object's class`);
    config?.errors.forEach(stop);
    const paths = { ...config?.options.paths, [LIBRARY]: [path.join(library, "index.ts")] };
    const roots = [path.resolve(ENTRY), path.join(library, "ambient.d.ts")];
    const declarations = config?.fileNames.filter((name) => name.endsWith(".d.ts")) ?? [];
    this.program = ts.createProgram([...roots, ...declarations], { ...config?.options, paths });
    this.checker = this.program.getTypeChecker();
  }

  /** The author's own source files. */
  files(): ts.SourceFile[] {
    return this.program.getSourceFiles().filter((file) => !file.isDeclarationFile && !this.isLibrary(file));
  }

  isLibrary(node: ts.Node): boolean {
    return path.dirname(path.resolve(node.getSourceFile().fileName)) === this.library;
  }

  /** Whether a type is the library's of this name. */
  is(type: ts.Type, name: string): boolean {
    const symbol = type.getSymbol();
    return symbol?.name === name && symbol.declarations?.some((node) => this.isLibrary(node)) === true;
  }

  /** The documentation comment of a symbol. */
  about(symbol: ts.Symbol | undefined): string {
    return ts.displayPartsToString(symbol?.getDocumentationComment(this.checker)).replaceAll("\r\n", "\n");
  }

  /** Throws the compiler's errors. */
  check(): void {
    const syntax = this.files().flatMap((file) => this.program.getSyntacticDiagnostics(file));
    const errors =
      syntax.length > 0 ? syntax : this.files().flatMap((file) => this.program.getSemanticDiagnostics(file));
    if (errors.length > 0) throw new Fault(errors.map(describe).join("\n"));
  }
}

function describe({ file, start = 0, length = 0, messageText }: ts.Diagnostic): string {
  const message = ts.flattenDiagnosticMessageText(messageText, "\n");
  const word = file?.text.slice(start, start + length).replace(/["']/g, "") ?? "";
  let remedy: string | undefined;
  if (message.startsWith("Cannot find name") && Object.hasOwn(REFUSED_GLOBALS, word)) remedy = REFUSED_GLOBALS[word];
  else if (message.startsWith("Cannot find") && (isBuiltin(word) || word === "Buffer")) remedy = remedyForModule(word);
  const isChange = /read-only property|only permits reading|'never' has no call signatures/.test(message);
  const hint = isChange ? " If this is a table's value, `set` a changed copy, such as `{ ...value, count: 1 }`." : "";
  return `${file ? `${place(file, start)}: ` : ""}error: ${remedy ? `${word}: ${remedy}` : message}${hint}`;
}

/** Calls `visit` for a node and all below it. */
export function walk(node: ts.Node, visit: (node: ts.Node) => void): void {
  visit(node);
  node.forEachChild((child) => {
    walk(child, visit);
  });
}
