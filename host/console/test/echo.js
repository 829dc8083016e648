/** A plugin of objects without state. Its method `echo` answers with its arguments. */

import loadWabt from "wabt";

const wabt = await loadWabt();

export const PANIC = "<b>overdrawn</b>\x1b[31m\n    at <i>pay</i>\n    at echo";

const argument = (name, required, schema) => ({ name, required, schema });
const INTERFACE = {
  format: 1,
  name: "Echo",
  layout: 1,
  methods: [
    {
      name: "echo",
      kind: "command",
      result: {},
      arguments: [
        argument("amount", true, { type: "integer", format: "uint64" }),
        argument("colour", true, { $ref: "#/$defs/Colour" }),
        argument("urgent", false, { type: ["boolean", "null"] }),
        argument("note", false, { type: ["string", "null"] }),
        argument("lines", true, { type: "array", items: { $ref: "#/$defs/Line" } }),
      ],
    },
  ],
  $defs: {
    Colour: { type: "string", enum: ["red", "green"] },
    Line: { type: "object", properties: { price: { type: "integer" }, next: { $ref: "#/$defs/Line" } } },
  },
};

const literal = (text) =>
  `"${[...Buffer.from(text)].map((byte) => `\\${byte.toString(16).padStart(2, "0")}`).join("")}"`;

/** Sends the command to the keyspace `overdrawn`, with `PANIC` as both keys. */
const SEND = `(drop (call $send (i32.const 1) (i32.const 3) (i32.const 9) (i32.const 0) (i32.const ${PANIC.length})
  (i32.const 1024) (local.get $length) (i32.const 0) (i32.const ${PANIC.length}) (i32.const 0) (i32.const 0)))`;

/** With `panics` or `sends`, every command does. `method` is the name in the interface, `added` has more types,
 * and `more` more arguments. */
export function echoModule(
  version,
  { panics = false, method = "echo", added = [], plugin = "echo", sends = false, more = [] } = {},
) {
  const methods = [{ ...INTERFACE.methods[0], name: method, arguments: [...INTERFACE.methods[0].arguments, ...more] }];
  const types = added.map((name) => ({ name, methods }));
  const empty = '{"keys":[],"more":false,"fields":{},"tables":{}}';
  const text = `(module
    (@custom "raftkv" ${literal(`name=${plugin}\nversion=${version}\nabi=1\n`)})
    (@custom "raftkv.interface" ${literal(JSON.stringify({ ...INTERFACE, methods, types }))})
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (import "raftkv_v1" "abort" (func $abort (param i32 i32)))
    ${sends ? `(import "raftkv_v1" "send" (func $send (param ${"i32 ".repeat(11)}) (result i32)))` : ""}
    (memory (export "memory") 1)
    (data (i32.const 0) ${literal(PANIC)})
    (data (i32.const 128) ${literal(empty)})
    (func $pull (result i32) (i32.wrap_i64 (call $next (i32.const 1024) (i32.const 4096))))
    (func (export "apply") (local $length i32)
      (loop $again
        (if (i32.lt_s (local.tee $length (call $pull)) (i32.const 0)) (then (return)))
        ${panics ? `(call $abort (i32.const 0) (i32.const ${PANIC.length}))` : ""}
        ${sends ? SEND : ""}
        (call $respond (i32.const ${1024 + "echo ".length}) (i32.sub (local.get $length) (i32.const ${"echo ".length})))
        (br $again)))
    (func (export "query")
      (loop $again
        (if (i32.lt_s (call $pull) (i32.const 0)) (then (return)))
        (call $respond (i32.const 128) (i32.const ${empty.length}))
        (br $again))))`;
  return Buffer.from(wabt.parseWat("echo.wat", text, { annotations: true }).toBinary({}).buffer);
}

/** Each command sets a timer, which always traps. */
export function stuckModule() {
  const text = `(module
    (@custom "raftkv" ${literal("name=stuck\nversion=1.0.0\nabi=1\n")})
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "wake_at" (func $wake_at (param i64)))
    (import "raftkv_v1" "is_wake" (func $is_wake (result i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query")
      (loop $again
        (if (i64.lt_s (call $next (i32.const 0) (i32.const 4096)) (i64.const 0)) (then (return)))
        (if (call $is_wake) (then unreachable))
        (call $wake_at (i64.const 1))
        (br $again))))`;
  return Buffer.from(wabt.parseWat("stuck.wat", text, { annotations: true }).toBinary({}).buffer);
}
