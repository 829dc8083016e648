//! Runs every fuzz target on its seeds and files, and on the same mutations of them each time.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    fs, panic,
    path::{Path, PathBuf},
};

use raft_kv_fuzz::{Target, targets};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

/// For each target; all together take a few seconds at most.
const MUTATIONS: usize = 3_000;
/// `u64::MAX` as a Protobuf varint.
const LARGEST_VARINT: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];

/// The entries of a folder of this package, sorted; none if it does not exist.
fn entries(folder: &str) -> Vec<PathBuf> {
    let listing = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder));
    let mut paths: Vec<_> = listing.into_iter().flatten().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths
}

fn inputs(target: &Target) -> Vec<Vec<u8>> {
    let files = entries(&format!("regressions/{}", target.name)).into_iter();
    (target.seeds)().into_iter().chain(files.map(|file| fs::read(file).unwrap())).collect()
}

/// Names the target and the first of these inputs that it fails on.
fn first_failure(target: &Target, mut inputs: impl Iterator<Item = Vec<u8>>) -> Option<String> {
    let run = target.run;
    let input = inputs.find(|input| panic::catch_unwind(|| run(input)).is_err())?;
    Some(format!("{}: {}", target.name, hex::encode(input)))
}

fn mutation(inputs: &[Vec<u8>], rng: &mut SmallRng) -> Vec<u8> {
    let mut bytes = inputs[rng.random_range(0..inputs.len())].clone();
    for _ in 0..rng.random_range(1..=3) {
        let start = rng.random_range(0..=bytes.len());
        let old = bytes.get(start).copied().unwrap_or_default();
        let other = &inputs[rng.random_range(0..inputs.len())];
        let piece = &other[rng.random_range(0..=other.len())..];
        let (removed, inserted): (usize, Vec<u8>) = match rng.random_range(0..8) {
            0 | 1 => (1, vec![old ^ (1_u8 << rng.random_range(0..8_u32))]),
            2 => (1, vec![rng.random()]),
            3 => (1, LARGEST_VARINT.to_vec()),
            4 => (8, vec![0xff; 8]),
            5 => (rng.random_range(1..=16), Vec::new()),
            6 => (0, piece.iter().copied().take(rng.random_range(1..=16)).collect()),
            _ => (bytes.len(), piece.to_vec()),
        };
        let end = bytes.len().min(start + removed);
        bytes.splice(start..end, inserted);
    }
    bytes
}

#[test]
fn every_target_passes_its_seeds_and_regressions() {
    let replay = |target: &Target| first_failure(target, inputs(target).into_iter());
    let failures: Vec<String> = targets().iter().filter_map(replay).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn every_target_passes_mutations_of_its_inputs() {
    let mutate = |target: &Target| {
        let (inputs, mut rng) = (inputs(target), SmallRng::seed_from_u64(1));
        first_failure(target, (0..MUTATIONS).map(|_| mutation(&inputs, &mut rng)))
    };
    let failures: Vec<String> = targets().iter().filter_map(mutate).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[cfg(feature = "node")]
#[test]
fn every_folder_of_inputs_belongs_to_a_target() {
    for folder in entries("regressions") {
        let is_used = targets().iter().any(|target| folder.ends_with(target.name));
        assert!(is_used, "no target replays {}", folder.display());
    }
}

/// The input is too large to keep as a file.
#[cfg(feature = "wasmtime")]
#[test]
fn a_manifest_of_many_lines_is_not_read_in_quadratic_time() {
    let lines: Vec<String> = (100_000..400_000).map(|key| format!("{key}=\n")).collect();
    let manifest = lines.concat() + "name=a\nversion=1.0.0\nabi=1\n";
    let (done, result) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        done.send(raft_kv_sandbox::Manifest::parse(manifest.as_bytes()).is_ok())
    });
    assert_eq!(result.recv_timeout(std::time::Duration::from_secs(20)), Ok(true));
}
