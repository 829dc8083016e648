// Runs generated functions before and after the builder's rewrite to `var`. It runs in a built project.

import assert from "node:assert/strict";
import { buildSync } from "esbuild";
import { pathToFileURL } from "node:url";

const outfile = "target/locals.mjs";
buildSync({ entryPoints: ["target/sdk/builder/locals.ts"], outfile, format: "esm", tsconfigRaw: {} });
const { withVars } = await import(pathToFileURL(outfile).href);

const PROGRAMS = 4000;
const NAMES = ["a", "b", "c", "d", "e"];

/** A function's source. Its few names often clash, and it often breaks the rules of `let` and `const`. */
function program(seed) {
  let state = Math.imul(seed, 0x9e3779b1);
  const below = (count) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * count);
  };
  const pick = (items) => items[below(items.length)];
  // Most functions stay with one or two names, so that a declaration meets its uses.
  const names = NAMES.slice(0, 1 + below(NAMES.length));
  const [name, keyword] = [() => pick(names), () => pick(["let", "const"])];
  const value = () => pick([name, () => "next()", () => "next()", () => "next()", () => `typeof ${name()}`])();
  const declarations = [
    () => `${keyword()} ${name()} = ${value()};`,
    () => `${keyword()} ${name()} = next(), ${name()} = ${value()};`,
    () => `${keyword()} ${name()} = () => 0;`,
    () => `${keyword()} [${name()} = ${value()}] = [];`,
    () => `${keyword()} { a: ${name()}, ...${name()} } = { a: next() };`,
    () => `let ${name()};`,
    (one = name()) => `let ${one}; see(${one}); ${one} = next();`,
  ];
  const rare = [
    () => `${name()} ${pick(["=", "+=", "??=", "**="])} next();`,
    () => pick([`${name()}++;`, `--${name()};`, `(${name()}) = 7;`, `[...${name()}] = [];`, `[[${name()} = 8]] = [[]];`]),
    () => pick([`({ ${name()} = 9 } = {});`, `({ a: ${name()} } = {});`, `({ ...${name()} } = {});`]),
    () => `for (${name()} ${pick(["of", "in"])} [5]);`,
    () => `later.push(() => ${name()});`,
    () => `later.push(((type) => () => new type().field)(class { field = ${name()}; }));`,
    () => `later.push(eval("() => ${name()}"));`,
    () => `see({ ${name()} }); see({ [${name()}]: 1 });`,
    () => pick([`var ${name()};`, `var ${name()} = next();`, `function ${name()}() {}`, `class ${name()} {}`]),
    () => `if (next() % 3 === 0) throw ${value()};`,
    () => `yield ${value()};`,
  ];
  const nested = [
    (body) => `{ ${body()} }`,
    (body) => `if (next() % 2) { ${body()} } else { ${body()} }`,
    (body) => `for (const round of [0, 1]) { ${body()} }`,
    (body) => `for (${keyword()} ${name()} ${pick(["of", "in"])} [${value()}, 2]) { ${body()} }`,
    (body) => `for (${keyword()} ${name()}${pick(["", " = next()"])}; next() % 3; see(${name()})) { ${body()} }`,
    (body) => `do { ${body()} if (next() % 2) continue; ${body()} } while (next() % 3);`,
    (body) => `for (const round of [0, 1]) switch (round) { case 0: ${body()} case 1: ${body()} }`,
    (body) => `try { ${body()} } catch (${pick([name(), "error"])}) { ${body()} } finally { see(${value()}); }`,
    (body) => `yield* (function* (${pick(["", name(), `given = ${name()}`])}) { ${body()} })();`,
  ];
  const statement = (depth) => {
    const kind = below(10);
    if (kind < 3) return pick(declarations)();
    if (kind < 5) return `see(${name()});`;
    if (kind < 7 || depth === 0) return pick(rare)();
    return pick(nested)(() => block(depth - 1));
  };
  const block = (depth) => Array.from({ length: 1 + below(3) }, () => statement(depth)).join("\n");
  return `let ${NAMES.map((one) => `${one} = "outer ${one}"`).join(", ")};
    function* main() { ${pick(nested)(() => block(1))}\n${block(1)} }`;
}

/** All that a program shows: its values, the names of its functions, its closures and its error. */
function outcome(source) {
  const [seen, later] = [[], []];
  let count = 0;
  const see = (value) => seen.push(typeof value === "function" ? `function ${value.name}` : JSON.stringify([value]));
  const next = () => (++count > 200 ? assert.fail("it does not end") : count);
  const attempt = (work) => {
    try {
      work();
    } catch (error) {
      see(error instanceof Error ? error.name : error);
    }
  };
  const [main, outer] = compile(source)(see, next, later);
  attempt(() => main().forEach(see));
  for (const closure of [...later, outer]) attempt(() => see(closure()));
  return seen;
}

function compile(source) {
  return new Function("see", "next", "later", `"use strict"; ${source}; return [main, () => [${NAMES.join()}]];`);
}

function isValid(source) {
  try {
    return Boolean(compile(source));
  } catch {
    return false;
  }
}

// Neither a function's source nor an error's message has to stay.
Function.prototype.toString = () => "function";
Error.prototype.toString = () => "error";

const unnamed = (source) => source.replace(/\b(const|var {2}|let|var)/g, (word) => " ".repeat(word.length));
let rewritten = 0;
for (let seed = 1; seed <= PROGRAMS; seed++) {
  const source = program(seed);
  if (!isValid(source)) continue;
  const changed = withVars(source);
  if (changed === source) continue;
  const message = `seed ${seed}:\n${source}\nbecame\n${changed}`;
  assert.ok(isValid(changed), message);
  assert.deepEqual(outcome(changed), outcome(source), message);
  assert.equal(unnamed(changed).replace(/\s/g, "."), unnamed(source).replace(/\s/g, "."), message);
  rewritten++;
}
assert.ok(rewritten > PROGRAMS / 10, `only ${rewritten} programs were rewritten`);

const LOOPS = `function sum(rows) {
  let total = 0;
  for (let i = 0; i < 9; i++) { const { score } = rows[i]; total += score; }
  for (let i = 0; i < 9; i++) for (const row of rows) total += row.total;
  return total;
}`;
assert.doesNotMatch(withVars(LOOPS), /let|const/);
console.log(`${rewritten} programs agree`);
