/** The author's project as the TypeScript compiler sees it, and errors with their places. */

import { isBuiltin } from "node:module";
import path from "node:path";
import ts from "typescript";

import { NO_FILES, NO_NETWORK, NO_NODE, REFUSED_GLOBALS, remedyForGlobal } from "../src/remedies.js";

/** The file whose default export is the object's class. A test may name another. */
export const ENTRY = process.env["RAFTKV_ENTRY"] ?? "src/index.ts";
/** The name by which a project imports the library. */
export const LIBRARY = "raftkv-plugin";

/** The names in `web.d.ts`. */
const WEB_GLOBALS = /\b(URL|URLSearchParams|structuredClone|queueMicrotask)\b/;
/** The compiler's code for an expected error that is gone, as happens when the library gains a feature. */
const UNUSED_EXPECTATION = 2578;

/** The author's mistake, in words for the author. */
export class Fault extends Error {
  override readonly name = "Fault";
}

/** A mistake at a place in the source. */
export function fault(node: ts.Node, message: string): never {
  throw new Fault(`${place(node.getSourceFile(), node.getStart())}: error: ${message}`);
}

const warned = new Set<string>();

/** Prints a warning once, however many classes reach its place. */
export function warn(node: ts.Node, message: string): void {
  const line = `${place(node.getSourceFile(), node.getStart())}: warning: ${message}`;
  if (!warned.has(line)) console.error(line);
  warned.add(line);
}

export function place(file: ts.SourceFile, position: number): string {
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
  return NO_NODE;
}

const NOT_STRICT =
  'package.json: error: a project needs "raftkv": { "strict": true }; if it was deployed without that, first read ' +
  '"Code that was not strict" in docs/typescript.md, since its stored sort orders and formats may differ';

const SWITCHES = ["strict", "types", "intl"] as const;
type Switch = (typeof SWITCHES)[number];

export const isSet = (name: Switch): boolean => setting(name) === true;

type Settings = Partial<Record<Switch, boolean>> & { workflows?: 1 | 2 };

/** Reads a setting under `raftkv` in `package.json`. */
export function setting<Name extends keyof Settings>(name: Name): Settings[Name] {
  const { raftkv = {} } = JSON.parse(ts.sys.readFile("package.json") ?? "{}") as { raftkv?: unknown };
  const json = JSON.stringify(raftkv);
  // `raft-kv-plugin` checks `slots`.
  const isKnown = ([key, value]: [string, unknown]): boolean =>
    key === "slots" || key === "workflows" || (SWITCHES.some((known) => known === key) && typeof value === "boolean");
  if (!json.startsWith("{") || !Object.entries(raftkv as object).every(isKnown)) {
    const rule = 'write { "strict": true }, and optionally "workflows": 2, "intl": true and "slots": 16';
    throw new Fault(`package.json: error: "raftkv" is ${json}: ${rule}`);
  }
  const { workflows = 1 } = raftkv as { workflows?: unknown };
  if (workflows !== 1 && workflows !== 2)
    throw new Fault(`package.json: error: raftkv.workflows is ${JSON.stringify(workflows)}: write 2`);
  return (raftkv as Settings)[name];
}

export class Project {
  readonly program: ts.Program;
  readonly checker: ts.TypeChecker;

  /** Throws the compiler's errors. `library` is the folder with the library's sources. */
  static checked(library: string): Project {
    if (!isSet("strict")) throw new Fault(NOT_STRICT);
    const project = new Project(library);
    const errors = project.errors();
    if (errors.length === 0) return project;
    // A project with a polyfill has its own declaration, which conflicts with the library's.
    if (project.files().some((file) => WEB_GLOBALS.test(file.text))) {
      const plain = new Project(library, ["web.d.ts"]);
      if (plain.errors().length === 0) return plain;
    }
    throw new Fault(errors.map(describe).join("\n"));
  }

  private constructor(
    private readonly library: string,
    omittedFiles: string[] = [],
  ) {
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
    const options = { ...config?.options, paths };
    const host = ts.createCompilerHost(options);
    host.readFile = (name) =>
      omittedFiles.some((file) => path.join(library, file) === path.resolve(name)) ? "" : ts.sys.readFile(name);
    this.program = ts.createProgram([...roots, ...declarations], options, host);
    this.checker = this.program.getTypeChecker();
  }

  /** The author's own source files. */
  files(): ts.SourceFile[] {
    return this.program.getSourceFiles().filter((file) => !file.isDeclarationFile && !this.isLibrary(file));
  }

  isLibrary(node: ts.Node): boolean {
    return path.resolve(node.getSourceFile().fileName).startsWith(this.library + path.sep);
  }

  /** An export of the entry file, through any imports. */
  exported(name: string): ts.Symbol | undefined {
    const file = this.program.getSourceFile(ENTRY);
    const module = file && this.checker.getSymbolAtLocation(file);
    return this.resolved(module && this.checker.tryGetMemberInModuleExports(name, module));
  }

  /** The symbol that a node names, through any imports. */
  symbolAt(node: ts.Node): ts.Symbol | undefined {
    return this.resolved(this.checker.getSymbolAtLocation(node));
  }

  private resolved(symbol: ts.Symbol | undefined): ts.Symbol | undefined {
    return symbol && symbol.flags & ts.SymbolFlags.Alias ? this.checker.getAliasedSymbol(symbol) : symbol;
  }

  /** Its declaration, if that is the author's. One name may have both a type's and a value's. */
  ownDeclaration(node: ts.Node): ts.Declaration | undefined {
    const symbol = this.symbolAt(node);
    if (this.messageTarget(symbol)) return undefined;
    const type = symbol?.declarations?.find((one) => one !== symbol.valueDeclaration);
    const found = ts.isPartOfTypeNode(node) ? type : (symbol?.valueDeclaration ?? type);
    return found && !found.getSourceFile().isDeclarationFile && !this.isLibrary(found) ? found : undefined;
  }

  /** The method that a member of a `Message` stands for. It runs in another call. */
  messageTarget(symbol: ts.Symbol | undefined): ts.Declaration | undefined {
    const method = symbol?.declarations?.find(ts.isMethodDeclaration);
    if (!symbol || !method || symbol.valueDeclaration) return undefined;
    const declarations = this.checker.getTypeOfSymbol(symbol).getSymbol()?.declarations;
    return declarations?.some((node) => this.isLibrary(node)) ? method : undefined;
  }

  /**
   * Whether a node names the library's member of this name, after a dot, in brackets or in a pattern. With `owners`, it
   * must be a member of one of these interfaces.
   */
  namesMember(node: ts.Node, name: string, owners?: string[]): boolean {
    if (!(ts.isIdentifier(node) || ts.isStringLiteralLike(node)) || node.text !== name) return false;
    const symbol = ts.isBindingElement(node.parent)
      ? this.checker.getTypeAtLocation(node.parent.parent).getProperty(name)
      : this.checker.getSymbolAtLocation(node);
    const isOwned = ({ parent }: ts.Node): boolean =>
      !owners || (ts.isInterfaceDeclaration(parent) && owners.includes(parent.name.text));
    return symbol?.declarations?.some((declaration) => this.isLibrary(declaration) && isOwned(declaration)) === true;
  }

  /** The arguments, if a node calls this member of one of the library's interfaces. */
  argumentsOf(node: ts.Node, owner: string, member: string): readonly ts.Expression[] | undefined {
    if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return undefined;
    return this.namesMember(node.expression.name, member, [owner]) ? node.arguments : undefined;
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

  private errors(): ts.Diagnostic[] {
    const syntax = this.files().flatMap((file) => this.program.getSyntacticDiagnostics(file));
    const errors =
      syntax.length > 0 ? syntax : this.files().flatMap((file) => this.program.getSemanticDiagnostics(file));
    return errors.filter(({ code }) => code !== UNUSED_EXPECTATION);
  }
}

function describe({ file, start = 0, length = 0, messageText }: ts.Diagnostic): string {
  const message = ts.flattenDiagnosticMessageText(messageText, "\n");
  const source = file?.text ?? "";
  const word = source.slice(start, start + length).replace(/["']/g, "");
  let remedy: string | undefined;
  if (message.startsWith("Cannot find name") && remedyForGlobal(word)) remedy = remedyForGlobal(word);
  else if (message.startsWith("Cannot find") && isBuiltin(word)) remedy = remedyForModule(word);
  const hint = hintForWorkflows(message, source) || hintForMessages(message, source);
  const text = remedy ? `${word}: ${remedy}` : message;
  return `${file ? `${place(file, start)}: ` : ""}error: ${text.replace(/$/m, () => hint)}`;
}

const OWN_OBJECT = "`await wf.to(Class, wf.key).method()`";
const WORKFLOW_HINTS: [error: RegExp, hint: string][] = [
  [/not exist on type 'typeof |Cannot find name 'cx'/, `A workflow has no fields and no \`cx\`: use ${OWN_OBJECT}.`],
  [/not exist on type 'Workflow'/, `Pass a value as an argument, or use ${OWN_OBJECT}.`],
  [/not exist on type 'Steps</, "A step calls a public method, which `/** @message */` hides from clients."],
  [/'Cx<.*parameter of type 'Workflow'/, 'Begin a workflow with `cx.start("name", Class.workflow, ...values)`.'],
  [/parameter of type '\(wf: Workflow/, "Name a `static async` method with a first parameter `wf: Workflow`."],
  [/'(start|signal|cancel)' does not exist on type 'QueryCx'/, "Only a command can, which takes `cx: Cx`."],
];

function hintForWorkflows(error: string, source: string): string {
  const found = /:\s*Workflow\b|\bcx\.start\(/.test(source) && WORKFLOW_HINTS.find(([pattern]) => pattern.test(error));
  return found ? ` ${found[1]}` : "";
}

function hintForMessages(error: string, source: string): string {
  if (!/\bcx\s*\.(to|http|keyspace)\(/.test(source)) return "";
  if (/^[^\n]*(?<!assignable to )type 'void'|^'await'/i.test(error))
    return " A message or a request gives no result and cannot be awaited: get its outcome with `.reply(this.method)`.";
  return /'string'.*'new \(\) =>/.test(error) ? " Name the class itself, as in `cx.to(Stock, key)`." : "";
}

/** Calls `visit` for a node and all below it. */
export function walk(node: ts.Node, visit: (node: ts.Node) => void): void {
  visit(node);
  node.forEachChild((child) => {
    walk(child, visit);
  });
}

/** All nodes below `roots`, and below the declarations that they name and `follows` accepts. */
export function reached(project: Project, roots: ts.Node[], follows = isCode): ts.Node[] {
  const [bodies, nodes] = [new Set(roots), [] as ts.Node[]];
  for (const body of bodies) {
    walk(body, (node) => {
      nodes.push(node);
      const target = ts.isIdentifier(node) ? project.ownDeclaration(node) : undefined;
      if (target && follows(target, node)) bodies.add(target);
    });
  }
  return nodes;
}

/** Whether a declaration may run when it is named, unlike a value that was computed while the plugin loaded. */
export function isCode(target: ts.Node, name: ts.Node): boolean {
  if (ts.isClassDeclaration(target)) return ts.isNewExpression(name.parent);
  return ts.isFunctionLike((target as Partial<ts.VariableDeclaration>).initializer ?? target);
}
