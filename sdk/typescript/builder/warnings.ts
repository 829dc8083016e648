/** Finds code that builds, but does not do in a plugin what it seems to. */

import ts from "typescript";

import { errorName } from "../src/description.js";
import { NO_LOCALES } from "../src/remedies.js";
import { type ObjectClass, hasCommand } from "./classes.js";
import { ENTRY, type Project, isCode, place, reached, walk } from "./project.js";

const COLLECTIONS = ["Array", "Map", "Set"];
const MUTATORS = ["add", "set", "delete", "clear", "push", "pop", "shift", "unshift", "splice"];
const NOT_ENGLISH = 'follows en-US only with `"raftkv": { "strict": true }` in package.json';
const ACRONYM = "to separate its words, write an acronym as in `HttpError`";
const FORGOTTEN = "is reset after each call: keep a value that must last in a field or a table";

export function warnings(project: Project, classes: ObjectClass[]): string[] {
  const members = classes.flatMap((one) => one.members);
  const found = new Set<string>();
  const warn = (node: ts.Node, message: string): void =>
    void found.add(`${place(node.getSourceFile(), node.getStart())}: warning: ${message}`);
  for (const node of reached(project, members)) {
    const target = changedBy(project, node);
    const shared = target && sharedPart(project, target);
    if (shared) warn(node, `\`${shared.getText()}\` ${FORGOTTEN}`);
    if (!ts.isCallExpression(node) && !ts.isNewExpression(node)) continue;
    const callee = node.expression.getText();
    const error = ts.isNewExpression(node) ? errorClass(project, node) : undefined;
    if (error?.valueDeclaration && /[A-Z]{2}[a-z]{2}/.test(error.name))
      warn(error.valueDeclaration, `callers get \`${error.name}\` as \`${errorName(error.name)}\`: ${ACRONYM}`);
    if (project.ownDeclaration(node.expression)) continue;
    if (/^(\w+\.)?uniqueId$/.test(callee)) warn(node, `the counter of \`uniqueId\` ${FORGOTTEN}`);
    const listing = /^Object\.(keys|values|entries)$/.exec(callee)?.[1];
    const listed = node.arguments?.[0];
    if (listing && listed && isTable(project, listed))
      warn(node, `\`${callee}\` finds no rows in a table: use \`${listed.getText()}.${listing}()\``);
    const localized = /\.(localeCompare|toLocale(Date|Time)?String)$/.exec(callee)?.[1];
    if (localized && !node.arguments?.[1] && !project.isStrict) warn(node, `\`${localized}\` ${NOT_ENGLISH}`);
    if (/^Intl\.(?!DateTimeFormat)\w+$/.test(callee)) warn(node, `${callee}: ${NO_LOCALES}`);
  }
  for (const method of members.filter(ts.isMethodDeclaration)) {
    const isHidden = ts.getCombinedModifierFlags(method) & ts.ModifierFlags.NonPublicAccessibilityModifier;
    if (isHidden || ts.isPrivateIdentifier(method.name)) continue;
    for (const parameter of method.parameters) {
      if (project.is(project.checker.getTypeAtLocation(parameter), "Cx")) continue;
      for (const schema of schemasIn(project, parameter).filter((one) => !uses(project, method, one))) {
        const [name, rules] = [parameter.name.getText(), schema.getText()];
        const remedy = `validate it in the method, as with \`${rules}.parse(…)\``;
        warn(parameter, `\`${name}\` is checked for its type, but not by the rules of \`${rules}\`: ${remedy}`);
      }
    }
  }
  for (const name of unlisted(project, classes)) warn(name, notListed(name));
  return [...found];
}

function isTable(project: Project, node: ts.Node): boolean {
  const type = project.checker.getTypeAtLocation(node);
  return (type.isIntersection() ? type.types : [type]).some((part) => project.is(part, "Table"));
}

/** The class of a new object, if it extends one of the SDK's errors. */
function errorClass(project: Project, node: ts.NewExpression): ts.Symbol | undefined {
  const type = project.checker.getTypeAtLocation(node);
  const status = type.getProperty("status")?.valueDeclaration;
  return status && project.isLibrary(status) ? type.symbol : undefined;
}

export function notListed({ text }: ts.Identifier): string {
  return `${text} has commands, but is not in the export \`types\` of ${ENTRY}: write \`export const types = { ${text} }\``;
}

/** The classes with commands that are no object type, and that the code does not use. */
export function unlisted(project: Project, classes: ObjectClass[]): ts.Identifier[] {
  // An export `types` that was left out has its own warning.
  if (classes.length === 1 && !project.isStrict && project.exported("types")) return [];
  const names = project
    .files()
    .flatMap((file) => file.statements.filter(ts.isClassDeclaration))
    .filter((one) => !classes.some(({ declaration }) => declaration === one) && hasCommand(project, one.members))
    .flatMap(({ name }) => name ?? []);
  if (names.length === 0) return [];
  const used = new Set<ts.Node | undefined>();
  for (const file of project.files()) {
    walk(file, (node) => {
      if (ts.isNewExpression(node) || ts.isExpressionWithTypeArguments(node) || ts.isPropertyAccessExpression(node))
        used.add(project.symbolAt(node.expression)?.valueDeclaration);
    });
  }
  return names.filter(({ parent }) => !used.has(parent));
}

/** The expression that a node assigns to, or the collection that it changes. */
export function changedBy({ checker }: Project, node: ts.Node): ts.Expression | undefined {
  const { FirstAssignment, LastAssignment, PlusPlusToken, MinusMinusToken } = ts.SyntaxKind;
  if (ts.isDeleteExpression(node)) return node.expression;
  if (ts.isPrefixUnaryExpression(node) || ts.isPostfixUnaryExpression(node))
    return [PlusPlusToken, MinusMinusToken].includes(node.operator) ? node.operand : undefined;
  if (ts.isBinaryExpression(node)) {
    const { kind } = node.operatorToken;
    return kind >= FirstAssignment && kind <= LastAssignment ? node.left : undefined;
  }
  if (!ts.isPropertyAccessExpression(node) || !MUTATORS.includes(node.name.text)) return undefined;
  const type = checker.getTypeAtLocation(node.expression).getSymbol();
  return type && COLLECTIONS.includes(type.name) ? node.expression : undefined;
}

/** The start of a path such as `a.b[c]`, if it is a module's variable or a static member. */
function sharedPart(project: Project, path: ts.Expression): ts.Expression | undefined {
  const target = project.ownDeclaration(path);
  if (target && ts.getCombinedModifierFlags(target) & ts.ModifierFlags.Static) return path;
  if (target && ts.isVariableDeclaration(target) && !ts.findAncestor(target, ts.isFunctionLike)) return path;
  const isStep = ts.isPropertyAccessExpression(path) || ts.isElementAccessExpression(path);
  return isStep || ts.isNonNullExpression(path) ? sharedPart(project, path.expression) : undefined;
}

/** The schemas of a validation library from which a parameter's type is inferred. */
function schemasIn(project: Project, parameter: ts.Node): ts.EntityName[] {
  const isType = (node: ts.Node): boolean => ts.isTypeAliasDeclaration(node) || ts.isInterfaceDeclaration(node);
  const names = reached(project, [parameter], isType)
    .filter(ts.isTypeQueryNode)
    .map((query) => query.exprName);
  return names.filter((name) => {
    const type = project.checker.getTypeAtLocation(name);
    return type.getProperty("~standard") ?? type.getProperty("safeParse");
  });
}

/** Whether a method names a schema as a value: itself, in a function that it calls, or in another schema. */
function uses(project: Project, method: ts.Node, schema: ts.EntityName): boolean {
  const isValue = (node: ts.Node): boolean => ts.isIdentifier(node) && !ts.findAncestor(node, ts.isTypeNode);
  const follows = (target: ts.Node, name: ts.Node): boolean =>
    isValue(name) && (isCode(target, name) || ts.isVariableDeclaration(target));
  const wanted = project.symbolAt(schema);
  return reached(project, [method], follows).some((node) => isValue(node) && project.symbolAt(node) === wanted);
}
