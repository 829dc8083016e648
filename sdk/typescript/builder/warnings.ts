/** Finds code that may not be meant: a call of it fails, or gives an error an odd name. */

import ts from "typescript";

import { errorName } from "../src/description.js";
import { NO_LOCALES } from "../src/remedies.js";
import { type ObjectClass, hasCommand } from "./classes.js";
import { ENTRY, type Project, place, reached, walk } from "./project.js";

const ACRONYM = "to separate its words, write an acronym as in `HttpError`";

export function warnings(project: Project, classes: ObjectClass[]): string[] {
  const members = classes.flatMap((one) => one.members);
  const found = new Set<string>();
  const warn = (node: ts.Node, message: string): void =>
    void found.add(`${place(node.getSourceFile(), node.getStart())}: warning: ${message}`);
  for (const node of reached(project, members)) {
    if (!ts.isCallExpression(node) && !ts.isNewExpression(node)) continue;
    const callee = node.expression.getText();
    const error = ts.isNewExpression(node) ? errorClass(project, node) : undefined;
    if (error?.valueDeclaration && /[A-Z]{2}[a-z]{2}/.test(error.name))
      warn(error.valueDeclaration, `callers get \`${error.name}\` as \`${errorName(error.name)}\`: ${ACRONYM}`);
    if (project.ownDeclaration(node.expression)) continue;
    if (/^Intl\.(?!DateTimeFormat)\w+$/.test(callee)) warn(node, `${callee}: ${NO_LOCALES}`);
  }
  for (const name of unlisted(project, classes)) warn(name, notListed(name));
  return [...found];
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
