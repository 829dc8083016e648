/** Writes the statements in which a program could use a released declaration. */

import ts from "typescript";

/** Gives a node's text, with its types named as in the working tree. */
export type Print = (node: ts.Node) => string;

type Generics = readonly ts.TypeParameterDeclaration[];

const angled = (parts: string[]): string => (parts.length > 0 ? `<${parts.join()}>` : "");
const passed = (generics: Generics): string => angled(generics.map(({ name }) => name.text));
const has = (node: ts.Declaration, flags: ts.ModifierFlags): boolean =>
  (ts.getCombinedModifierFlags(node) & flags) !== 0;

export function isPublic(member: ts.NamedDeclaration): boolean {
  if (member.name && ts.isPrivateIdentifier(member.name)) return false;
  return !has(member, ts.ModifierFlags.NonPublicAccessibilityModifier);
}

/** With all arguments, and with the required ones. Assignability alone lets a method narrow or drop a parameter. */
function calls(callee: string, signature: ts.SignatureDeclaration, print: Print): string[] {
  const generics = signature.typeParameters ?? [];
  const self = signature.parameters.find(({ name }) => name.getText() === "this");
  const all = signature.parameters.filter((each) => each !== self);
  const result =
    signature.type && signature.type.kind !== ts.SyntaxKind.VoidKeyword ? print(signature.type) : "unknown";
  const bound = self?.type ? callee.replace("it", `(it as typeof it & (${print(self.type)}))`) : callee;
  return [all, all.filter((each) => !each.questionToken)].map((parameters) => {
    const values = parameters.map(
      (each) => `${each.dotDotDotToken ? "..." : ""}null! as ${each.type ? print(each.type) : "any"}`,
    );
    return `(${angled(generics.map(print))}(): ${result} => ${bound}${passed(generics)}(${values.join()}))`;
  });
}

function memberUses(member: ts.ClassElement | ts.TypeElement, owner: string, print: Print): string[] {
  if (!member.name) return [];
  const key = ts.isIdentifier(member.name) ? `.${member.name.text}` : member.name.getText().replace(/^[^[].*/, "[$&]");
  const place = (has(member, ts.ModifierFlags.Static) ? owner : "it") + key;
  if (ts.isMethodDeclaration(member) || ts.isMethodSignature(member)) return calls(`${place}!`, member, print);
  const { type, questionToken } = (ts.isSetAccessor(member) ? member.parameters[0] : member) as ts.PropertySignature;
  if (!type) return [place];
  const read = `${place} satisfies (${print(type)})${questionToken ? " | undefined" : ""}`;
  const write = `${place} = null! as ${print(type)}`;
  if (ts.isSetAccessor(member)) return [write];
  return ts.isGetAccessor(member) || has(member, ts.ModifierFlags.Readonly) ? [read] : [read, write];
}

/** Yields each statement with the member that it uses. `name` is the declaration's name in the working tree. */
export function* uses(old: ts.Declaration, name: string, isValue: boolean, print: Print): Generator<[string, string]> {
  if (ts.isFunctionDeclaration(old)) for (const call of calls(name, old, print)) yield ["", call];
  if (ts.isVariableDeclaration(old) && old.type) {
    yield ["", `${name} satisfies ${print(old.type)}`];
    if (ts.isFunctionTypeNode(old.type)) for (const call of calls(name, old.type, print)) yield ["", call];
  }
  if (!ts.isClassDeclaration(old) && !ts.isInterfaceDeclaration(old) && !ts.isTypeAliasDeclaration(old)) return;

  const generics = old.typeParameters ?? [];
  const type = name + passed(generics);
  const within = (code: string): string => `(${angled(generics.map(print))}(it: ${type}) => { ${code} })`;
  const defaults = generics.map((each) => (each.default ? print(each.default) : each.name.text));
  yield [
    "",
    within(`null! as ${name}${passed(generics.filter((each) => !each.default))} satisfies ${name}${angled(defaults)}`),
  ];
  if (ts.isTypeAliasDeclaration(old)) {
    yield ["", within(`it satisfies ${print(old.type)}`)];
    yield ["", within(`it = null! as ${print(old.type)}`)];
    return;
  }

  const bases = old.heritageClauses?.flatMap(({ types }) => types.map(print)) ?? [];
  const isAbstract = has(old, ts.ModifierFlags.Abstract);
  const filled = [...old.members].flatMap((each) =>
    each.name && has(each, ts.ModifierFlags.Abstract) ? `${each.name.getText()}: any;` : [],
  );
  const concrete = isAbstract ? `(class extends ${type} { ${filled.join("")} })` : type;
  for (const base of bases) yield ["", within(`it satisfies ${base}`)];
  for (const member of old.members) {
    if (
      !isPublic(member) ||
      (!isValue && (ts.isConstructorDeclaration(member) || has(member, ts.ModifierFlags.Static)))
    )
      continue;
    const codes = ts.isConstructorDeclaration(member)
      ? calls(`new ${concrete}`, member, print)
      : memberUses(member, name, print);
    for (const code of codes) yield [`.${member.name?.getText() ?? "constructor"}`, within(code)];
  }
  if (ts.isInterfaceDeclaration(old)) {
    // Any interface may be built by a program, if only as a fake in a test.
    const heritage = bases.length > 0 ? `extends ${bases.join()}` : "";
    yield ["", within(`interface Released ${heritage} { ${old.members.map(print).join("")} } it = null! as Released`)];
  } else if (isValue && bases.length === 0 && !old.members.some(ts.isConstructorDeclaration)) {
    yield [".constructor", within(`new ${concrete}()`)];
  }
}
