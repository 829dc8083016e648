/** Finds the classes of a plugin's object types: the default export, and those in the export `types`. */

import ts from "typescript";

import { TYPE_NAME } from "../src/description.js";
import { ENTRY, Fault, type Project, fault } from "./project.js";

/** As in the Rust SDK. */
const MAX_ADDED_TYPES = 31;
const EXAMPLE = "`export const types = { Stock, Order }`";

export interface ObjectClass {
  /** That of an added type is its key in `types`. */
  name: string;
  symbol: ts.Symbol;
  declaration: ts.ClassDeclaration;
  /** Its constructor, and the declarations of its own and inherited members. */
  members: ts.Declaration[];
}

export function mainClass(project: Project): ObjectClass {
  const symbol = project.exported("default");
  const declaration = symbol?.declarations?.find(ts.isClassDeclaration);
  if (!symbol || !declaration)
    throw new Fault(`${ENTRY}: error: export the object's class: \`export default class Name {…}\``);
  return objectClass(project, declaration.name?.text ?? "Object", symbol, declaration);
}

export function addedClasses(project: Project, main: ObjectClass): ObjectClass[] {
  const { checker } = project;
  const exported = project.exported("types");
  const list = exported?.valueDeclaration;
  if (!list) return [];
  const type = checker.getTypeOfSymbol(exported);
  const isFunction = type.getConstructSignatures().length + type.getCallSignatures().length > 0;
  if (!(type.flags & ts.TypeFlags.Object) || isFunction || type.getProperty("forEach"))
    fault(list, `\`types\` lists the classes of added object types by name: write ${EXAMPLE}`);
  const entries = type.getProperties();
  if (type.getStringIndexType() || (entries.length === 0 && ts.isVariableDeclaration(list) && list.type))
    fault(list, `the annotation of \`types\` hides its classes: write ${EXAMPLE}`);
  if (entries.length > MAX_ADDED_TYPES)
    fault(list, `a plugin can add ${MAX_ADDED_TYPES} types, and this adds ${entries.length}: split the plugin`);
  const added: ObjectClass[] = [];
  for (const entry of entries) {
    const node = entry.valueDeclaration ?? list;
    const found = addedClass(project, entry, node);
    if (found.declaration === main.declaration || found.name === main.name)
      fault(node, `${main.name} is the main type, as the default export: \`types\` lists only the others`);
    const twin = added.find(({ declaration }) => declaration === found.declaration);
    if (twin) fault(node, `${twin.name} and ${found.name} have the same class: give one a class that extends it`);
    added.push(found);
  }
  return added;
}

/** The classes that a `new` may construct. */
export function constructed({ checker }: Project, node: ts.NewExpression): ts.Declaration[] {
  const type = checker.getTypeAtLocation(node.expression);
  return (type.isUnion() ? type.types : [type]).flatMap((one) => one.getSymbol()?.valueDeclaration ?? []);
}

export function hasCommand(project: Project, members: readonly ts.Node[]): boolean {
  return members
    .filter(ts.isMethodDeclaration)
    .some(({ parameters: [first] }) => first && project.is(project.checker.getTypeAtLocation(first), "Cx"));
}

function addedClass(project: Project, entry: ts.Symbol, node: ts.Node): ObjectClass {
  const { name } = entry;
  const type = project.checker.getTypeOfSymbol(entry);
  const symbol = type.getSymbol();
  const declaration = symbol?.declarations?.find(ts.isClassDeclaration);
  if (!symbol || !declaration || type.getConstructSignatures().length === 0)
    fault(node, `${name} in \`types\` is not a declared class: write \`class Name {…}\`, and list it without \`new\``);
  if (!TYPE_NAME.test(name))
    fault(node, `"${name}" cannot name a type: use a capital letter, and then up to 63 ASCII letters, digits and _`);
  if (ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Abstract)
    fault(node, `${name} is abstract: list a class that extends it`);
  if (!project.files().includes(declaration.getSourceFile()))
    fault(node, `the build needs the TypeScript source of ${name}: declare the class in the project`);
  return objectClass(project, name, symbol, declaration);
}

function objectClass(
  { checker }: Project,
  name: string,
  symbol: ts.Symbol,
  declaration: ts.ClassDeclaration,
): ObjectClass {
  if (declaration.typeParameters) fault(declaration, "an object cannot be generic");
  const signatures = checker.getTypeOfSymbol(symbol).getConstructSignatures();
  if (signatures.some(({ parameters }) => parameters.length > 0))
    fault(declaration, "an object's constructor takes no parameters: each call makes the object anew");
  const properties = checker.getDeclaredTypeOfSymbol(symbol).getProperties();
  const members = properties.flatMap((one) => one.valueDeclaration ?? []);
  members.push(...declaration.members.filter(ts.isConstructorDeclaration));
  return { name, symbol, declaration, members };
}
