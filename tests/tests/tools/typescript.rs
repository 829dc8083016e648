//! Plugins in TypeScript, made on a PATH that has Node.js and no compiler.

mod agreement;
mod builds;
mod cluster;
mod debugging;
mod examples;
mod failures;
mod following;
mod globals;
mod grpc;
mod hashes;
mod held;
mod indexes;
mod json;
mod kit;
mod language;
mod locals;
mod meaning;
mod messages;
mod patterns;
mod programs;
mod questions;
mod requests;
mod rows;
mod shadow;
mod sleepers;
mod state;
mod timers;
mod types;
mod upgrades;
mod workflow_build;
mod workflows;
mod zones;

use std::{env, fs, os::unix::fs::symlink, path::PathBuf, process::Command, sync::OnceLock};

use raft_kv_tests::workspace;
use tempfile::TempDir;

use crate::{objects::tool, stdout_of};

/// A project as `new` makes it.
pub struct Project {
    parent: TempDir,
    folder: PathBuf,
}

impl Project {
    fn new(name: &str) -> Self {
        let parent = tempfile::Builder::new().prefix("my plugins ü ").tempdir().unwrap();
        let path = env::var_os("PATH").unwrap();
        for program in ["node", "npm", "sh"] {
            let found = env::split_paths(&path)
                .map(|folder| folder.join(program))
                .find(|one| one.is_file());
            symlink(found.expect(program), parent.path().join(program)).unwrap();
        }
        stdout_of(&mut tool(parent.path(), &format!("new {name} --lang typescript")));
        Project { folder: parent.path().join(name), parent }
    }

    /// One with the source of the example, whose package is added as a user would.
    fn seats() -> Self {
        let project = Project::new("seats");
        project.npm("install --no-audit --prefer-offline zod@4.7.4");
        project
            .write(&fs::read_to_string(workspace().join("plugins/seats-ts/src/index.ts")).unwrap());
        project
    }

    fn tool(&self, words: &str) -> Command {
        let mut command = tool(&self.folder, words);
        command.env("PATH", self.parent.path()).env("npm_config_prefer_offline", "true");
        command
    }

    fn npm(&self, words: &str) {
        stdout_of(Command::new("npm").current_dir(&self.folder).args(words.split(' ')));
    }

    fn write(&self, source: &str) {
        fs::write(self.folder.join("src/index.ts"), source).unwrap();
    }

    /// Builds a source as this version, and keeps its module as `VERSION.wasm`.
    fn build_as(&self, version: &str, source: &str) {
        self.write(source);
        self.npm(&format!("pkg set version={version}"));
        stdout_of(&mut self.tool("build"));
        let module = self.folder.join("target").join(self.folder.file_name().unwrap());
        fs::copy(module.with_extension("wasm"), self.folder.join(format!("{version}.wasm")))
            .unwrap();
    }

    fn edit(&self, file: &str, from: &str, to: &str) {
        crate::objects::edit(&self.folder, file, from, to);
    }

    /// Builds a class that begins with `head` and has a line for each case, and expects that case's words for it.
    fn assert_mistakes(&self, head: &str, cases: &[(&str, &str)]) {
        let members = Vec::from_iter(cases.iter().map(|case| case.0)).join("\n");
        self.write(&format!("{head}\n{members}\n}}"));
        let output = self.tool("build").output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success(), "{said}");
        for (number, (source, part)) in (head.lines().count() + 1..).zip(cases) {
            let place = format!("src/index.ts:{number}:");
            assert!(
                said.lines().any(|line| line.starts_with(&place) && line.contains(part)),
                "{source}: {said}"
            );
        }
    }
}

/// The module of the example `seats-ts`, built once.
pub fn seats_module() -> &'static PathBuf {
    static MODULE: OnceLock<PathBuf> = OnceLock::new();
    MODULE.get_or_init(|| {
        let project = Project::seats();
        stdout_of(&mut project.tool("generate --lang rust"));
        let kept = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("seats-ts.wasm");
        let unfinished = kept.with_extension(std::process::id().to_string());
        fs::copy(project.folder.join("target/seats.wasm"), &unfinished).unwrap();
        fs::rename(unfinished, &kept).unwrap();
        kept
    })
}
