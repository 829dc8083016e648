/**
 * Finds a `wf.restart` that would lose the work of a running handler. The library evaluates its arguments once the
 * handlers have ended, but it cannot renew a copy that was made before.
 */

import ts from "typescript";

import { changedBy } from "./forgotten.js";
import { type Project, fault, reached } from "./project.js";
import { variablesOf } from "./races.js";
import { isAwait, isPromise, runsItself } from "./syntax.js";

export class Restarts {
  /** The declarations of the variables that `async` handlers change, and whether they assign the variable itself. */
  private readonly changed = new Map<ts.Node, boolean>();

  /** `code` is all that a type's workflows run. */
  constructor(
    private readonly project: Project,
    private readonly code: ts.Node[],
  ) {
    for (const node of code) {
      const handler = project.argumentsOf(node, "Workflow", "onSignal")?.[1];
      const signature = handler && project.checker.getTypeAtLocation(handler).getCallSignatures()[0];
      if (handler && signature && isPromise(signature.getReturnType())) this.noteChanges(reached(project, [handler]));
    }
  }

  check(node: ts.Node): void {
    if (this.changed.size === 0) return;
    for (const argument of this.project.argumentsOf(node, "Workflow", "restart") ?? []) {
      const isEarly = runsItself(argument).some(isAwait);
      const stale = this.stale(argument, isEarly, new Set());
      if (!stale) continue;
      const name = stale.getText();
      fault(
        argument,
        `this is a copy of \`${name}\`, which a running handler may still change: ` +
          `use \`${name}\` itself in the call of \`restart\`, without an \`await\``,
      );
    }
  }

  private noteChanges(nodes: ts.Node[]): void {
    for (const target of nodes.flatMap((node) => changedBy(this.project, node) ?? [])) {
      for (const name of variablesOf(target)) {
        const declaration = this.project.ownDeclaration(name);
        if (!declaration || nodes.includes(declaration)) continue;
        const isAssigned = name === target && !ts.isPropertyAccessExpression(name.parent);
        this.changed.set(declaration, isAssigned || this.changed.get(declaration) === true);
      }
    }
  }

  /** A changed variable that an expression reads too early. `isEarly`: the expression itself is evaluated so. */
  private stale(expression: ts.Node, isEarly: boolean, seen: Set<ts.Node>): ts.Node | undefined {
    for (const name of runsItself(expression).filter(ts.isIdentifier)) {
      const declaration = this.declarationOf(name);
      if (!declaration) continue;
      const isAssigned = this.changed.get(declaration);
      if (isAssigned !== undefined) {
        // Another name for the same object sees its changes.
        if (isEarly && (isAssigned || name !== expression)) return name;
      } else if (!seen.has(declaration)) {
        seen.add(declaration);
        const found = this.sources(declaration).flatMap((source) => this.stale(source, true, seen) ?? []);
        if (found[0]) return found[0];
      }
    }
    return undefined;
  }

  private declarationOf(name: ts.Identifier): ts.Node | undefined {
    if (!ts.isShorthandPropertyAssignment(name.parent)) return this.project.ownDeclaration(name);
    return this.project.checker.getShorthandAssignmentValueSymbol(name.parent)?.valueDeclaration;
  }

  /** The expressions that give a variable or a parameter its first value. What is awaited is no copy. */
  private sources(declaration: ts.Node): readonly ts.Node[] {
    if (ts.isBindingElement(declaration)) {
      const whole = ts.findAncestor(declaration, ts.isVariableDeclaration);
      return whole?.initializer ? [whole] : [];
    }
    if (ts.isVariableDeclaration(declaration))
      return declaration.initializer && !isAwait(declaration.initializer) ? [declaration.initializer] : [];
    if (!ts.isParameter(declaration)) return [];
    const place = declaration.parent.parameters.indexOf(declaration);
    return this.code
      .filter(ts.isCallExpression)
      .filter((call) => this.project.checker.getResolvedSignature(call)?.declaration === declaration.parent)
      .flatMap((call) => call.arguments[place] ?? []);
  }
}
