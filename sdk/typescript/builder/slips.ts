/** Finds code that compiles, and gives a wrong result in a plugin without failing. */

import ts from "typescript";

import type { ObjectClass } from "./classes.js";
import { forgottenChanges } from "./forgotten.js";
import { type Project, isCode, place, reached } from "./project.js";
import { runsItself } from "./syntax.js";

const FORGOTTEN = "is reset after each call: keep a value that must last in a field or a table";
const SCRATCH = "If it matters only within one call, write `/** @scratch */` before its declaration";
const FIXED = "`Math.random` runs here once, in the build, so every call gets the same number: call it in a command";
/** The functions by which the schemas of zod and its kin say more than a type does. */
const RULES = new RegExp(
  "^(min|max|length|size|[gl]te?|int|(non)?(positive|negative|empty)|multipleOf|regex|startsWith|endsWith|includes" +
    "|email|url|uuid|datetime|refine|superRefine|check|pipe)(Length|Value)?$",
);

/** Each has its place and its remedy. `workflows` are the classes' workflows. */
export function slips(project: Project, classes: ObjectClass[], workflows: ts.Node[]): string[] {
  const members = classes.flatMap((one) => one.members);
  const steps = classes.flatMap(({ symbol }) => symbol.exports?.get(ts.escapeLeadingUnderscores("options")) ?? []);
  const code = [...members, ...workflows, ...steps.flatMap((one) => one.valueDeclaration ?? [])];
  const found: string[] = [];
  const refuse = (node: ts.Node, message: string): void =>
    void found.push(`${place(node.getSourceFile(), node.getStart())}: error: ${message}`);
  for (const [node, name] of forgottenChanges(project, code))
    refuse(node, `\`${name.getText()}\` ${FORGOTTEN}. ${SCRATCH}`);
  for (const call of reached(project, code).filter(ts.isCallExpression)) {
    if (project.ownDeclaration(call.expression)) continue;
    const [callee, [listed]] = [call.expression.getText(), call.arguments];
    if (/^(\w+\.)?uniqueId$/.test(callee)) refuse(call, `the counter of \`uniqueId\` ${FORGOTTEN}`);
    const listing = /^Object\.(keys|values|entries)$/.exec(callee)?.[1];
    if (listing && listed && isTable(project, listed))
      refuse(call, `\`${callee}\` finds no rows in a table: use \`${listed.getText()}.${listing}()\``);
  }
  for (const call of project.files().flatMap(constants).flatMap(runsItself).filter(ts.isCallExpression))
    if (call.expression.getText() === "Math.random") refuse(call, FIXED);
  for (const method of members.filter(ts.isMethodDeclaration)) {
    const isHidden = ts.getCombinedModifierFlags(method) & ts.ModifierFlags.NonPublicAccessibilityModifier;
    if (isHidden || ts.isPrivateIdentifier(method.name)) continue;
    for (const parameter of method.parameters) {
      if (project.is(project.checker.getTypeAtLocation(parameter), "Cx")) continue;
      for (const schema of schemasIn(project, parameter)) {
        if (!hasRules(project, schema) || uses(project, method, schema)) continue;
        const [name, rules] = [parameter.name.getText(), schema.getText()];
        const remedy = `validate it in the method, as with \`${rules}.parse(…)\``;
        refuse(parameter, `\`${name}\` is checked for its type, but not by the rules of \`${rules}\`: ${remedy}`);
      }
    }
  }
  return found;
}

/** The declarations of a module's variables and static members. */
function constants(file: ts.SourceFile): ts.Node[] {
  const members = file.statements.filter(ts.isClassDeclaration).flatMap((one) => [...one.members]);
  const statics = members.filter((one) => ts.getCombinedModifierFlags(one) & ts.ModifierFlags.Static);
  return [...file.statements.filter(ts.isVariableStatement), ...statics];
}

function hasRules(project: Project, schema: ts.EntityName): boolean {
  const declared = project.symbolAt(schema)?.valueDeclaration;
  const calls = reached(project, declared ? [declared] : [], ts.isVariableDeclaration).filter(ts.isCallExpression);
  const name = ({ expression }: ts.CallExpression): ts.Node =>
    ts.isPropertyAccessExpression(expression) ? expression.name : expression;
  return calls.some((call) => RULES.test(name(call).getText()));
}

function isTable(project: Project, node: ts.Node): boolean {
  const type = project.checker.getTypeAtLocation(node);
  return (type.isIntersection() ? type.types : [type]).some((part) => project.is(part, "Table"));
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
