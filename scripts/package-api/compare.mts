/**
 * Prints the changes of the TypeScript packages that would break a program, one on each line.
 *
 * Usage: node compare.mjs OLD_TREE NEW_TREE   (scratch copies, with `node_modules` above them)
 *
 * It writes a program that uses all released declarations, and has the compiler check that against the new ones.
 * Assigning one version to the other would not do: copies of a class with private members, or of a conditional type,
 * are not assignable. For that reason any edit of a generic conditional type may be reported.
 */

import fs from "node:fs";
import ts from "typescript";
import { compile, declare } from "./surface.mjs";
import { isPublic, uses } from "./uses.mjs";

const [oldTree, newTree] = process.argv.slice(2) as [string, string];
process.chdir(newTree);
const [oldEntries, newEntries] = [declare(oldTree), declare(newTree)];
const program = compile([...oldEntries.values(), ...newEntries.values()]);
const checker = program.getTypeChecker();
const files = program
  .getSourceFiles()
  .filter(({ fileName }) => [oldTree, newTree].some((tree) => fileName.startsWith(`${tree}/`)));
const findings = new Set<string>();

/** Each released symbol that programs can reach, with its successor. Printing a declaration adds those that it names. */
const pairs = new Map<ts.Symbol, { label: string; current: ts.Symbol; isValue: boolean }>();

const resolved = (symbol: ts.Symbol): ts.Symbol =>
  symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
const fileOf = (symbol?: ts.Symbol): string => symbol?.declarations?.[0]?.getSourceFile().fileName ?? "";
const textOf = (symbol: ts.Symbol): string | undefined => symbol.declarations?.[0]?.getText().replace(/^export /, "");
const isReleased = (symbol?: ts.Symbol): boolean => fileOf(symbol).startsWith(`${oldTree}/`);
const typeOf = (symbol: ts.Symbol): ts.Type =>
  symbol.flags & ts.SymbolFlags.Type ? checker.getDeclaredTypeOfSymbol(symbol) : checker.getTypeOfSymbol(symbol);

function declaredIn(file: ts.SourceFile): ts.Symbol[] {
  return file.statements
    .flatMap((each): readonly ts.Node[] => (ts.isVariableStatement(each) ? each.declarationList.declarations : [each]))
    .flatMap((each) => (ts.isModuleDeclaration(each) ? [] : ((each as ts.NamedDeclaration).name ?? [])))
    .flatMap((name) => checker.getSymbolAtLocation(name) ?? []);
}

/** The name of each declaration in the written program. */
const names = new Map(
  [...new Set(files.flatMap(declaredIn))].map((symbol, place) => [symbol, `${symbol.name}$${String(place)}`]),
);

function exportsOf(fileName = ""): Map<string, { symbol: ts.Symbol; isValue: boolean }> {
  const file = program.getSourceFile(fileName);
  const module = file && checker.getSymbolAtLocation(file);
  if (!module) return new Map();
  const isValue = (name: string): boolean => checker.getTypeOfSymbol(module).getProperty(name) !== undefined;
  return new Map(
    checker
      .getExportsOfModule(module)
      .map((each) => [each.name, { symbol: resolved(each), isValue: isValue(each.name) }]),
  );
}

function pairExports(entry: string, file: string): void {
  const offered = exportsOf(newEntries.get(entry) ?? newEntries.get(entry.replace(/\[.*/, "")));
  for (const [name, { symbol, isValue }] of exportsOf(file)) {
    const [label, current, known] = [`${entry} ${name}`, offered.get(name), pairs.get(symbol)];
    if (!current) findings.add(`${label}: was removed`);
    else if (isValue && !current.isValue) findings.add(`${label}: is now only a type`);
    else if (!known) pairs.set(symbol, { label, current: current.symbol, isValue });
    else if (known.current !== current.symbol) findings.add(`${label}: is no longer the same as ${known.label}`);
  }
}

/** A type that is not exported is found by its name, in its file or folder. Otherwise the released one stays in use. */
function successor(symbol: ts.Symbol): ts.Symbol {
  const known = pairs.get(symbol);
  if (known) return known.current;
  const file = fileOf(symbol).replace(oldTree, newTree);
  const below = (start: string) =>
    [...names.keys()].find((each) => each.name === symbol.name && fileOf(each).startsWith(start));
  const current = below(file) ?? below(file.replace(/[^/]*$/, ""));
  if (current)
    pairs.set(symbol, {
      label: `${file.slice(`${newTree}/api/`.length, -".d.ts".length)} ${symbol.name}`,
      current,
      isValue: false,
    });
  return current ?? symbol;
}

function print(node: ts.Node): string {
  if (ts.isThisTypeNode(node)) return "typeof it";
  const found = ts.isIdentifier(node) && checker.getSymbolAtLocation(node);
  if (found && names.has(resolved(found))) return String(names.get(successor(resolved(found))));
  if (ts.isImportTypeNode(node) && node.qualifier && node.argument.getText().startsWith('".'))
    return print(node.qualifier) + (node.typeArguments ? `<${node.typeArguments.map(print).join()}>` : "");
  return node.getChildCount() > 0 ? node.getChildren().map(print).join(" ") : node.getText();
}

/** A function's result and parameters, or a type's arguments. */
function parts(type: ts.Type): readonly ts.Type[] {
  const [call, overload] = type.getCallSignatures();
  if (call && !overload) return [call.getReturnType(), ...call.parameters.map(typeOf)];
  const isReference =
    type.flags & ts.TypeFlags.Object && (type as ts.ObjectType).objectFlags & ts.ObjectFlags.Reference;
  return isReference ? checker.getTypeArguments(type as ts.TypeReference) : [];
}

const membersOf = (type: ts.Type): ts.Symbol[] =>
  type.isUnion() ? type.types.flatMap(membersOf) : type.getProperties();

/** Assignability overlooks the loss of an optional member, also within a parameter or a result. */
function findLostMembers(label: string, before: ts.Type, after: ts.Type | undefined, outer: ts.Type[] = []): void {
  if (!after || before === after || outer.includes(before)) return;
  const [old, current] = [before.getNonNullableType(), after.getNonNullableType()];
  if (outer.length > 0 && pairs.has(old.aliasSymbol ?? old.symbol)) return;
  const descend = (name: string, olds: readonly ts.Type[], news: readonly ts.Type[]): void => {
    for (const [place, each] of olds.entries()) findLostMembers(name, each, news[place], [...outer, before]);
  };
  for (const member of membersOf(old)) {
    if (!isReleased(member) || !member.declarations?.every(isPublic)) continue;
    const kept = membersOf(current).filter(({ name }) => name === member.name);
    if (kept.length === 0 && member.flags & ts.SymbolFlags.Optional)
      findings.add(`${label}.${member.name}: was removed`);
    if (kept.length === 1) descend(`${label}.${member.name}`, [typeOf(member)], kept.map(typeOf));
  }
  descend(label, parts(old), parts(current));
}

/** Copies the declarations with everything exported, and returns the imports of it all. */
function importAll(): string {
  const imports = files.map((file) => {
    const copy = file.fileName.replace(/\/api\/(?=client\/|sdk\/|globals)/, "/open/");
    const symbols = [...new Set(declaredIn(file))];
    ts.sys.writeFile(
      copy,
      `${file.text}\nexport { ${symbols.map((each) => `${each.name} as ${String(names.get(each))}`).join()} };`,
    );
    return `import { ${symbols.map((each) => names.get(each)).join()} } from ${JSON.stringify(copy.replace(/d\.ts$/, "js"))};`;
  });
  return imports.join(" ");
}

for (const [entry, file] of oldEntries) pairExports(entry, file);
const lines = [{ label: "imports", code: importAll() }];
for (const [symbol, { label, current, isValue }] of pairs) {
  const statements =
    symbol.declarations?.flatMap((each) => [...uses(each, String(names.get(current)), isValue, print)]) ?? [];
  // Printing an unchanged alias has queued the types that it names, which is all that it needs.
  if (symbol.flags & ts.SymbolFlags.TypeAlias && textOf(symbol) === textOf(current)) continue;
  lines.push(...statements.map(([member, code]) => ({ label: label + member, code })));
  findLostMembers(label, typeOf(symbol), typeOf(current));
}

const user = `${newTree}/user.ts`;
fs.writeFileSync(user, lines.map(({ code }) => `${code};\n`).join(""));
const compiled = compile([user]);
const source = compiled.getSourceFile(user);
for (const { start, messageText } of [
  ...compiled.getSyntacticDiagnostics(source),
  ...compiled.getSemanticDiagnostics(source),
]) {
  const line = lines[source?.getLineAndCharacterOfPosition(start ?? 0).line ?? 0];
  const message = (typeof messageText === "string" ? messageText : messageText.messageText).replace(
    /import\(".*?"\)\.|\$\d+/g,
    "",
  );
  findings.add(`${String(line?.label)}: ${message}`);
}
for (const finding of findings) console.log(finding);
