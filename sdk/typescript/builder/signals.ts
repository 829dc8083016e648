/** Finds the signals that an object type's workflows await, with the types of their values. */

import ts from "typescript";

import type { Schema } from "../src/description.js";
import { type Project, fault, warn } from "./project.js";
import type { Schemas } from "./schemas.js";

export class Signals {
  readonly types = new Map<string, Schema>();
  /** The signals whose values some workflow takes. */
  private readonly valued = new Set<string>();
  private hasComputedName = false;

  constructor(
    private readonly project: Project,
    private readonly schemas: Schemas,
  ) {}

  noteAwaited(node: ts.Node): void {
    const [name] = ["signal", "onSignal"].flatMap((one) => this.project.argumentsOf(node, "Workflow", one) ?? []);
    const type = name && this.valueType(node as ts.CallExpression);
    if (!name || !type) return;
    const names = this.literals(name);
    const isUntyped = type.flags & (ts.TypeFlags.Void | ts.TypeFlags.Any | ts.TypeFlags.Unknown);
    this.hasComputedName ||= names.length === 0;
    if (!isUntyped && (names.length === 0 || type.flags & ts.TypeFlags.TypeParameter))
      fault(node, "a signal's value is checked by its name: write both out, or use `wf.signal<unknown>(…)`");
    const schema = isUntyped ? true : this.schemas.of(type, node);
    for (const one of names) {
      if (!(type.flags & ts.TypeFlags.Void)) this.valued.add(one);
      const other = this.types.get(one) ?? true;
      if (other === true) this.types.set(one, schema);
      else if (schema !== true && JSON.stringify(other) !== JSON.stringify(schema))
        fault(node, `the signal "${one}" has another type elsewhere in this class: use one type, or two names`);
    }
  }

  /** The interface's `signals`. */
  read(): Record<string, Schema | false> {
    return Object.fromEntries([...this.types].map(([name, schema]) => [name, this.valued.has(name) && schema]));
  }

  /** Warns of a misspelt name, once all workflows have been read. */
  checkSent(node: ts.Node): void {
    const [, name] = ["signal", "ask"].flatMap((one) => this.project.argumentsOf(node, "RunControl", one) ?? []);
    if (!name || this.hasComputedName || this.literals(name).every((one) => this.types.has(one))) return;
    warn(name, `no workflow of this class awaits \`wf.signal(${name.getText()})\``);
  }

  private valueType(call: ts.CallExpression): ts.Type | undefined {
    const { checker } = this.project;
    const [written] = call.typeArguments ?? [];
    if (written && call.arguments.length > 1) return checker.getTypeFromTypeNode(written);
    if (this.project.argumentsOf(call, "Workflow", "onSignal")) {
      const handler = checker.getResolvedSignature(call)?.getTypeParameterAtPosition(1);
      return handler?.getCallSignatures()[0]?.getTypeParameterAtPosition(0);
    }
    const [result] = checker.getTypeArguments(checker.getTypeAtLocation(call) as ts.TypeReference);
    if (!result || call.arguments.length === 1) return result;
    // With a timeout the result has `undefined` too, and `true` in place of no value.
    const value = checker.getNonNullableType(result);
    if (result.flags & ts.TypeFlags.Unknown) return result;
    return value.flags & ts.TypeFlags.BooleanLiteral ? checker.getVoidType() : value;
  }

  /** The strings that an expression may be, or none if they are unknown. */
  private literals(node: ts.Node): string[] {
    const type = this.project.checker.getTypeAtLocation(node);
    const parts = type.isUnion() ? type.types : [type];
    return parts.every((one) => one.isStringLiteral()) ? parts.map(({ value }) => value) : [];
  }
}
