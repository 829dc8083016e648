//! The module that TypeScript plugins are built into: QuickJS under the SDK's objects.
//!
//! The SDK does all that decides stored rows, timers, events and errors, so these equal a Rust plugin's.
//! The engine calls the author's class and converts its values. The library in `../src` defines the checks of
//! their types, and decides whenever a value is wrong or unusual.
//!
//! As committed, the module has no program, and serves the plugin tool: a query turns JavaScript into
//! bytecode, and a command loads that. The memory after this command is the plugin's image.
//!
//! Every call starts from that image, so nothing here is ever freed or reset.

// Natively the crate is only linted.
#![cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]

mod class;
mod codec;
mod draws;
mod globals;
mod host;
mod indexes;
mod jobs;
mod js;
mod key;
mod mail;
mod object;
mod program;
mod script;
mod steps;
mod tables;
mod unknown;
mod visitors;
mod workflows;

#[cfg(target_arch = "wasm32")]
use raft_kv_sdk::object::__private::exports::{abort, log};

#[cfg(not(target_arch = "wasm32"))]
fn abort(text: &str) -> ! {
    panic!("{text}")
}

#[cfg(not(target_arch = "wasm32"))]
fn log(_: raft_kv_sdk::Level, _: &str) {}

#[cfg(target_arch = "wasm32")]
mod exports {
    use raft_kv_sdk::__private as batch;
    use raft_kv_sdk::object::__private::{Dynamic, exports};

    use crate::{object::Scripted, program, script::Builder};

    const MANIFEST: &[u8] = concat!(
        "name=typescript\nversion=",
        env!("CARGO_PKG_VERSION"),
        "\nabi=1\naccounting=2\nsource-hash=",
        env!("RAFTKV_SOURCE_HASH"),
        "\n"
    )
    .as_bytes();

    // SAFETY: a custom section is no part of the program.
    #[used]
    #[unsafe(link_section = "raftkv")]
    static SECTION: [u8; MANIFEST.len()] = *MANIFEST.first_chunk().expect("it has this length");

    // SAFETY: as above.
    #[used]
    #[unsafe(link_section = "raftkv-timers")]
    static TIMERS: [u8; 1] = [1];

    // SAFETY: the ABI reserves this name, and the next two, for these functions.
    #[unsafe(no_mangle)]
    extern "C" fn apply() {
        match program::is_declared() {
            true => exports::apply::<Scripted>(),
            false => batch::apply::<Builder, exports::NoLayout>(),
        }
    }

    #[unsafe(no_mangle)]
    extern "C" fn query() {
        match program::is_declared() {
            true => exports::query::<Scripted>(),
            false => batch::query::<Builder, exports::NoLayout>(),
        }
    }

    #[unsafe(no_mangle)]
    extern "C" fn migrate() {
        batch::migrate_layout(&Scripted::layout());
    }

    // SAFETY: the ABI reserves this name for this function.
    #[unsafe(no_mangle)]
    extern "C" fn raftkv_frames() -> u64 {
        let report = crate::script::frames().leak();
        ((report.as_ptr() as u64) << 32) | report.len() as u64
    }

    raft_kv_sdk::validate_config!(|config| {
        let config = String::from_utf8_lossy(config).into_owned();
        crate::script::hook::<Option<String>>("validateConfig", (config,)).map_or(Ok(()), Err)
    });

    // SAFETY: the C library of `rquickjs-sys` asks this function for the time.
    #[unsafe(no_mangle)]
    extern "C" fn __rquickjs_host_now_us() -> f64 {
        crate::host::now_ms() * 1000.0
    }

    // SAFETY: the C library's allocator names this symbol, which older linkers do not define. QuickJS uses
    // Rust's allocator.
    #[unsafe(no_mangle)]
    static __heap_end: u8 = 0;
}
