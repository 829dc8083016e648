//! Marks the version of a development build. No `cfg` tells the profile.

fn main() {
    let is_development = std::env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let mark = if is_development { "+dev" } else { "" };
    println!("cargo::rustc-env=RAFTKV_BUILD_METADATA={mark}");
    println!("cargo::rerun-if-changed=build.rs");
}
