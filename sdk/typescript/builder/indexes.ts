/** Reads a table's indexes from the type of its field, to which each `.index(..)` adds a part. */

import ts from "typescript";

import type { IndexDescription } from "../src/description.js";
import { type Project, fault } from "./project.js";

const MAX_MEMBERS = 3;
const FORM = 'write `.index("member")`, or `.index("name", ["member", "-member"])` with up to 3 members';

function partsOf(type: ts.Type): ts.Type[] {
  return type.isIntersection() ? type.types : [type];
}

/** The types of a field's keys and values, if it is a table. */
export function tableTypes(project: Project, field: ts.Type): readonly ts.Type[] {
  const table = partsOf(field).find((part) => project.is(part, "Table"));
  return table ? project.checker.getTypeArguments(table as ts.TypeReference) : [];
}

/** The member `indexes` of a table's description, if it has any. */
export function indexesOf(project: Project, field: ts.Type, node: ts.Node): { indexes?: IndexDescription[] } {
  const { checker } = project;
  const indexes: IndexDescription[] = [];
  for (const by of partsOf(field).flatMap((part) => part.getProperty("by") ?? [])) {
    const [index, other] = checker.getTypeOfSymbol(by).getProperties();
    if (!index || other || !/^[A-Za-z]\w*$/.test(index.name))
      fault(node, `an index has a literal name of ASCII letters, digits and _: ${FORM}`);
    if (indexes.some(({ name }) => name === index.name)) fault(node, `two indexes have the name ${index.name}`);
    const [, row, tuple] = checker.getTypeArguments(checker.getTypeOfSymbol(index) as ts.TypeReference);
    const members = tuple && checker.isTupleType(tuple) ? checker.getTypeArguments(tuple as ts.TypeReference) : [];
    if (!row || members.length === 0 || members.length > MAX_MEMBERS) fault(node, FORM);
    indexes.push({ name: index.name, members: members.map((one) => member(checker, row, one, node)) });
  }
  const initial = ts.isPropertyDeclaration(node) ? node.initializer : undefined;
  if (indexes.length === 0 && initial && checker.getTypeAtLocation(initial).getProperty("by"))
    fault(node, "the field's type hides its indexes: write `= new Table<Key, Value>().index(..)` without one");
  return indexes.length > 0 ? { indexes } : {};
}

function isDate(type: ts.Type): boolean {
  return type.getSymbol()?.name === "Date";
}

function member(checker: ts.TypeChecker, row: ts.Type, given: ts.Type, node: ts.Node): IndexDescription["members"][0] {
  if (!given.isStringLiteral()) fault(node, FORM);
  const name = given.value.replace(/^-/, "");
  const property = row.getNonNullableType().getProperty(name);
  if (!property && name !== "value") fault(node, `the rows have no declared member ${name}`);
  const type = (property ? checker.getTypeOfSymbol(property) : row).getNonNullableType();
  if (type.isUnion() && type.types.some(isDate)) fault(node, `an index cannot order ${name}, which is not always a Date`);
  return { name: property ? name : "", time: isDate(type), reversed: name !== given.value };
}
