/** Finds the methods that end users and webhooks may call, and the marks that would not do what they seem to. */

import ts from "typescript";

import type { MethodDescription } from "../src/description.js";
import type { ObjectClass } from "./classes.js";
import { type Project, fault } from "./project.js";

const WEBHOOK = "`/** @webhook */ name(cx: Cx, request: WebhookRequest)`";

type Marks = Pick<MethodDescription, "web" | "webhook">;

export class VisitorSurvey {
  /** Whether the source has a mark, or asks for the user. */
  isUsed = false;
  hasMarks = false;

  constructor(private readonly project: Project) {}

  visit(node: ts.Node, classes: ObjectClass[]): void {
    const { project } = this;
    if (project.namesMember(node, "user") || project.namesMember(node, "requireUser")) this.isUsed = true;
    if (ts.isParameter(node) && node.type && this.isRequest(node)) this.isUsed = true;
    if (!(ts.isClassElement(node) || ts.isClassDeclaration(node))) return;
    const isStatic = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Static;
    if (ts.isMethodDeclaration(node) && !isStatic) return;
    const isOfObject = classes.some(({ declaration }) => declaration === node || declaration === node.parent);
    if (isOfObject && (hasTag(node, "web") || hasTag(node, "webhook")))
      fault(node, "`@web` and `@webhook` mark single methods that are not static; such a method can start a workflow");
  }

  /** An override has only its own marks. `isCallable` says whether clients could otherwise call the method. */
  marks(node: ts.MethodDeclaration, isCallable: boolean): Marks {
    const comments = node.getFullText().slice(0, node.getLeadingTriviaWidth());
    const written = /[\s*/.]@(web(?:hook)?)s?(?![\w/-])/i.exec(comments)?.[1]?.toLowerCase();
    if (written === undefined) return {};
    const [web, webhook] = [hasTag(node, "web"), hasTag(node, "webhook")];
    if (!web && !webhook) fault(node, `write exactly \`/** @${written} */\`, as the last comment above the method`);
    if (web && webhook) fault(node, "a method is for end users or for a webhook: give each its own");
    if (web && !isCallable) fault(node, "`@web` needs a public method without `@message`");
    const [cx, request, more] = node.parameters;
    const writes = cx && this.project.is(this.project.checker.getTypeAtLocation(cx), "Cx");
    if (webhook && (!writes || more || (request && !this.isRequest(request))))
      fault(node, `declare a webhook as ${WEBHOOK}, and read its values with \`request.json()\``);
    this.isUsed = this.hasMarks = true;
    return web ? { web } : { webhook: true };
  }

  private isRequest(parameter: ts.Node): boolean {
    return this.project.is(this.project.checker.getTypeAtLocation(parameter), "WebhookRequest");
  }
}

/** The compiler also finds a tag within a sentence, as in "never make this @web". */
function hasTag(node: ts.Node, name: string): boolean {
  const tag = ts.getJSDocTags(node).find(({ tagName }) => tagName.text === name);
  if (tag && !/([*.!?\n]|@\w+)\s*$/.test(node.getSourceFile().text.slice(tag.parent.pos, tag.pos)))
    fault(node, `\`@${name}\` is within a sentence: put it after a full stop to mark the method, or else in backticks`);
  return tag !== undefined;
}
