/** The names of enums' members, by which a switch tells that a value has changed its meaning. */

import ts from "typescript";

import type { Keywords } from "../src/description.js";

/** The keywords for those of the literal types that are members of enums. Members with the same value all count. */
export function namesOf(checker: ts.TypeChecker, types: (ts.Type | undefined)[]): Keywords {
  const names = new Map<string, string | number>();
  let isCounted = false;
  for (const type of types) {
    if (!type || !(type.flags & ts.TypeFlags.EnumLiteral) || !(type.isStringLiteral() || type.isNumberLiteral()))
      continue;
    for (const member of membersOf(checker, type)) {
      if (checker.getConstantValue(member) !== type.value) continue;
      names.set(checker.getSymbolAtLocation(member.name)?.name ?? member.name.getText(), type.value);
      isCounted ||= !member.initializer;
    }
  }
  if (names.size === 0) return {};
  return { "x-raftkv-names": Object.fromEntries(names), ...(isCounted && { "x-raftkv-counted": true }) };
}

function membersOf(checker: ts.TypeChecker, literal: ts.Type): ts.EnumMember[] {
  const declarations = checker.getBaseTypeOfLiteralType(literal).symbol.declarations ?? [];
  // The type of an enum with one value is that of its member.
  const enums = declarations.map((node) => (ts.isEnumMember(node) ? node.parent : node));
  return enums.filter(ts.isEnumDeclaration).flatMap((node) => [...node.members]);
}

/** The type from which a member of a `Record`, or a computed one, has its name. The compiler has no API for that. */
export function keyTypeOf(member: ts.Symbol): ts.Type | undefined {
  return (member as { links?: { nameType?: ts.Type } }).links?.nameType;
}

/** A key's schema without the names. */
export function withoutNames(key: Keywords): Keywords {
  const bare = { ...key };
  delete bare["x-raftkv-names"];
  if (key.prefixItems) bare.prefixItems = key.prefixItems.map((part) => (part === true ? part : withoutNames(part)));
  return bare;
}
