//! A plugin in many versions. Each stores its state under a different key, so a missed migration
//! shows immediately.
//!
//! `i` increments a counter and returns the plugin version, log index and count. Queries return the
//! same without incrementing. `t` traps, also as a query. `s` stores and returns the number of `s`
//! commands that this instance has seen, which is non-deterministic and makes replicas diverge.

/// The behaviour of a version's migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Migrate {
    /// It migrates correctly.
    #[default]
    Well,
    /// The module does not export `migrate`.
    Missing,
    /// It traps if there is a count above this.
    TrapsAbove(u64),
    /// It loops endlessly.
    Forever,
}

const IMPORT_KEY: &str = r#"(import "raftkv_v1" "key" (func $key (param i32 i32) (result i64)))"#;
/// Traps without a key, and answers it if the command begins with `k`.
const CHECK_KEY: &str = "
    (if (i64.eqz (call $key (i32.const 0) (i32.const 0))) (then (unreachable)))
    (if (i32.eq (i32.load8_u (i32.const 1024)) (i32.const 107)) (then
        (call $respond (i32.const 512) (i32.wrap_i64 (call $key (i32.const 512) (i32.const 256))))
        (br $again)))";

#[derive(Clone, Debug)]
pub struct Version {
    /// Its version is 0.N.0, of one digit.
    pub number: u8,
    pub name: &'static str,
    pub migrate: Migrate,
    /// Whether counting traps.
    pub traps: bool,
    /// The code that counting fails with, if it does.
    pub fails: Option<u32>,
    /// Whether it asks for routing keys, and traps without one. `k` then answers the key.
    pub needs_key: bool,
    /// Makes another module of the same version.
    pub salt: u32,
}

impl Version {
    pub fn new(number: u8) -> Self {
        assert!(number < 10);
        Version {
            number,
            name: "vers",
            migrate: Migrate::Well,
            traps: false,
            fails: None,
            needs_key: false,
            salt: 0,
        }
    }

    /// The version string.
    pub fn text(&self) -> String {
        format!("0.{}.0", self.number)
    }

    pub fn module(&self) -> Vec<u8> {
        let Version { number, name, traps, salt, .. } = self;
        let digit = b'0' + number;
        let trap = if *traps { "(unreachable)" } else { "" };
        let fail = self.fails.map_or_else(String::new, |code| {
            format!("(call $fail (i32.const {code}) (i32.const 0) (i32.const 2)) (return)")
        });
        let (import_key, check_key) =
            if self.needs_key { (IMPORT_KEY, CHECK_KEY) } else { ("", "") };
        let text = format!(
            r#"(module
    (@custom "raftkv" "name={name}\nversion=0.{number}.0\nabi=1\ninstances=reuse\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "delete" (func $delete (param i32 i32)))
    (import "raftkv_v1" "context" (func $context (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
    {import_key} (memory (export "memory") 2)
    (data (i32.const 0) "k{number}")
    (data (i32.const 16) "k_")
    (data (i32.const 24) "k_")
    (data (i32.const 32) "s")
    (global $seen (mut i64) (i64.const {salt}))

    (func $load
        (i64.store (i32.const 128) (i64.const 0))
        (drop (call $get (i32.const 0) (i32.const 2) (i32.const 128) (i32.const 8))))
    (func $answer
        (i32.store8 (i32.const 200) (i32.const {digit}))
        (drop (call $context (i32.const 256) (i32.const 64)))
        (i64.store (i32.const 201) (i64.load (i32.const 256)))
        (i64.store (i32.const 209) (i64.load (i32.const 128)))
        (call $respond (i32.const 200) (i32.const 17)))
    (func $count
        {trap}
        {fail}
        (call $load)
        (i64.store (i32.const 128) (i64.add (i64.load (i32.const 128)) (i64.const 1)))
        (call $put (i32.const 0) (i32.const 2) (i32.const 128) (i32.const 8))
        (call $answer))
    (func $remember
        (global.set $seen (i64.add (global.get $seen) (i64.const 1)))
        (i64.store (i32.const 128) (global.get $seen))
        (call $put (i32.const 32) (i32.const 1) (i32.const 128) (i32.const 8))
        (call $respond (i32.const 128) (i32.const 8)))
    (func $pull (result i32)
        (i32.wrap_i64 (call $next (i32.const 1024) (i32.const 4096))))
    (func (export "apply") (local $first i32)
        (loop $again
            (if (i32.lt_s (call $pull) (i32.const 0)) (then (return)))
            {check_key} (local.set $first (i32.load8_u (i32.const 1024)))
            (if (i32.eq (local.get $first) (i32.const {t})) (then (unreachable)))
            (if (i32.eq (local.get $first) (i32.const {s}))
                (then (call $remember)) (else (call $count)))
            (br $again)))
    (func (export "query")
        (loop $again
            (if (i32.lt_s (call $pull) (i32.const 0)) (then (return)))
            (if (i32.eq (i32.load8_u (i32.const 1024)) (i32.const {t})) (then (unreachable)))
            {check_key} (call $load)
            (call $answer)
            (br $again)))
    {migrate})"#,
            migrate = self.migrate(),
            t = b't',
            s = b's',
        );
        wat::parse_str(text).unwrap()
    }

    fn migrate(&self) -> String {
        let body = match self.migrate {
            Migrate::Missing => return String::new(),
            Migrate::Well => String::new(),
            // Unused constants take fuel and no time.
            Migrate::Forever => {
                format!("(loop $ever {} (br $ever))", "(drop (i32.const 0))".repeat(50))
            }
            Migrate::TrapsAbove(count) => format!(
                "(if (i64.gt_u (i64.load (i32.const 128)) (i64.const {count})) (then (unreachable)))"
            ),
        };
        // The offsets of the two version digits in an upgrade request.
        let from = "direction=up\nfrom-name=vers\nfrom-version=0.".len();
        let to = from + "0.0\nto-name=vers\nto-version=0.".len();
        let (up, from, to) = (b'u', 1024 + from, 1024 + to);
        format!(
            r#"(func (export "migrate") (local $shift i32)
        (loop $again
            (if (i32.lt_s (call $pull) (i32.const 0)) (then (return)))
            (local.set $shift
                (select (i32.const 0) (i32.const 2)
                    (i32.eq (i32.load8_u (i32.const 1034)) (i32.const {up}))))
            (i32.store8 (i32.const 17)
                (i32.load8_u (i32.add (i32.const {from}) (local.get $shift))))
            (i32.store8 (i32.const 25)
                (i32.load8_u (i32.add (i32.const {to}) (local.get $shift))))
            (if (i64.ge_s
                    (call $get (i32.const 16) (i32.const 2) (i32.const 128) (i32.const 8))
                    (i64.const 0))
                (then
                    {body}
                    (call $put (i32.const 24) (i32.const 2) (i32.const 128) (i32.const 8))
                    (call $delete (i32.const 16) (i32.const 2))))
            (br $again)))"#
        )
    }
}

/// The response to a command or query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// N of version 0.N.0.
    pub version: u8,
    pub index: u64,
    pub count: u64,
}

impl Answer {
    pub fn read(response: &[u8]) -> Self {
        let number = |at: usize| u64::from_le_bytes(response[at..at + 8].try_into().unwrap());
        Answer { version: response[0] - b'0', index: number(1), count: number(9) }
    }
}
