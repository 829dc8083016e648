//! Lays out the module's memory.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|arch| arch == "wasm32") {
        // The size is `STACK_BYTES` in `src/script.rs`. An overflow of a stack that comes first traps.
        println!("cargo:rustc-link-arg=-zstack-size=163840");
        println!("cargo:rustc-link-arg=--stack-first");
    }
}
