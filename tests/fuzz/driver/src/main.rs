//! Runs the target that `RAFTKV_FUZZ_TARGET` names under libFuzzer, which reads the arguments.
//!
//! Without a target, it prints the names of all. With `RAFTKV_FUZZ_SEEDS`, it writes the target's
//! seeds into that folder instead.

#![no_main]

use std::{env, fs, path::Path, process, sync::LazyLock};

use libfuzzer_sys::fuzz_target;
use raft_kv_fuzz::{Target, targets};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let Ok(name) = env::var("RAFTKV_FUZZ_TARGET") else {
        targets().iter().for_each(|target| println!("{}", target.name));
        process::exit(0);
    };
    targets().into_iter().find(|target| target.name == name).unwrap_or_else(|| {
        let names: Vec<_> = targets().iter().map(|target| target.name).collect();
        eprintln!("there is no target {name}; with these features: {}", names.join(", "));
        process::exit(2);
    })
});

fn start() {
    let target = *TARGET;
    if let Some(folder) = env::var_os("RAFTKV_FUZZ_SEEDS") {
        for (number, seed) in (target.seeds)().into_iter().enumerate() {
            let file = Path::new(&folder).join(format!("seed-{number}"));
            fs::write(file, seed).expect("the folder of seeds can be written");
        }
        process::exit(0);
    }
}

fuzz_target!(init: start(), |input: &[u8]| (TARGET.run)(input));
