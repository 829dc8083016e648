//! How CI chooses its slow suites and accounts for the rest. The scripts run in a repository of their
//! own, with stand-ins for the commands that build and test.

use std::{collections::BTreeSet, env, fs, os::unix::fs::PermissionsExt, process::Command};

use raft_kv_tests::workspace;
use tempfile::TempDir;

/// The slots of every run.
const REGULAR: [&str; 2] = ["upgrade", "languages"];
const MAKE: &str = r#"case $* in
$BROKEN) exit 7 ;;
*left-out) echo "$FORGOTTEN" ;;
run*) echo 'the console is at' && exec sleep 600 ;;
esac"#;

struct Repository(TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Repository(TempDir::new().unwrap());
        for file in [".ci/run", ".ci/slots", ".ci/start-node", "scripts/helpers.sh"] {
            repository.write(file, &fs::read_to_string(workspace().join(file)).unwrap());
        }
        for (file, code) in [
            ("bin/make", MAKE),
            (".ci/bare", r#"exec "$@""#),
            ("bin/micromamba", ""),
            ("scripts/install-deps.sh", ""),
            ("scripts/build-plugins.sh", r#"mkdir -p "$2" && touch "$2/counter.wasm""#),
        ] {
            repository.write(file, &format!("#!/bin/sh\n{code}\n"));
        }
        repository
            .run("git init -q && git config user.name ci && git config user.email ci@test", 0);
        repository.commit("LICENSE", 0);
        repository
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn commit(&self, file: &str, hour: u64) {
        self.write(file, &hour.to_string());
        let date = format!("'{} +0000'", 1_700_000_000 + hour * 3600);
        self.run(
            &format!("git add . && GIT_COMMITTER_DATE={date} git commit -qm a --date {date}"),
            0,
        );
    }

    fn run(&self, line: &str, expected_code: i32) -> String {
        let root = self.0.path();
        let path = format!("{}/bin:{}", root.display(), env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(root).env_clear().env("PATH", path).env("HOME", root);
        let output = shell.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(expected_code), "{line}: {text}");
        text
    }

    fn chosen(&self, variables: &str) -> BTreeSet<String> {
        let plan = self.run(&format!("{variables} .ci/slots"), 0);
        let rows = plan.lines().filter(|row| !row.ends_with(" unchanged"));
        rows.map(|row| row.split(' ').next().unwrap().to_owned()).collect()
    }
}

#[test]
fn changed_paths_choose_their_slots() {
    let repository = Repository::new();
    repository.commit("raft-lite/src/lib.rs", 24);
    repository.commit("packaging/Dockerfile", 25);
    let chosen = repository.chosen("");
    assert!(
        ["upgrade", "chaos", "packages"].iter().all(|slot| chosen.contains(*slot)),
        "{chosen:?}"
    );
    let chosen = repository.chosen("RAFTKV_CI_BASE=HEAD~1");
    assert!(chosen.contains("packages") && chosen.len() <= REGULAR.len() + 2, "{chosen:?}");
    assert!(!repository.run("RAFTKV_CI_BASE=unknown .ci/slots", 0).contains("chaos 2 unchanged"));
}

#[test]
fn the_rotation_reaches_every_slot() {
    let repository = Repository::new();
    let all = repository.chosen("RAFTKV_CI_BASE=HEAD RAFTKV_CI_SLOTS=all");
    let mut reached = BTreeSet::new();
    for seed in 0..all.len() {
        repository.write("scripts/helpers.sh", &format!("commit_seed() {{ echo {seed}; }}"));
        let chosen = repository.chosen("RAFTKV_CI_BASE=HEAD");
        assert!(REGULAR.iter().all(|slot| chosen.contains(*slot)), "{chosen:?}");
        assert_eq!(chosen.len(), REGULAR.len() + 1, "{chosen:?}");
        reached.extend(chosen);
    }
    assert_eq!(reached, all);
}

#[test]
fn a_run_of_all_slots_fails_if_it_misses_a_test() {
    let repository = Repository::new();
    let said = repository.run("RAFTKV_CI_SLOTS=all .ci/run", 0);
    for part in ["make upgrade-test", "TESTS=chaos", "TESTS=watch", "== Left out\nnothing\n"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let said = repository.run("FORGOTTEN=a::b RAFTKV_CI_SLOTS=all .ci/run", 1);
    assert!(said.contains("== Left out\ntest a::b\n"), "{said}");
    assert!(repository.run("RAFTKV_CI_SLOTS=caos .ci/run", 2).contains("'caos'"));
}

#[test]
fn a_failed_step_fails_the_run_and_only_a_failed_build_ends_it() {
    let repository = Repository::new();
    assert!(repository.run("BROKEN=test .ci/run", 7).contains("make test-clients"));
    assert!(repository.run("BROKEN='* lint *' .ci/run", 7).contains("FAILED"));
    assert!(!repository.run("BROKEN='run *' .ci/run", 1).contains("== tests"));
    assert!(!repository.run("BROKEN=test-programs .ci/run", 7).contains("== tests"));
}

#[test]
fn a_run_that_is_short_of_time_still_upgrades_and_lists_the_rest() {
    let repository = Repository::new();
    repository.commit("host/engine/src/lib.rs", 24);
    let said = repository.run("RAFTKV_CI_MINUTES=1 .ci/run", 0);
    let (before, _) = said.split_once("make test-clients").expect(&said);
    assert!(before.contains("make upgrade-test"), "{said}");
    // The rotation may choose one of the two.
    let dropped =
        ["chaos", "large"].map(|slot| said.contains(&format!("slot {slot}: no time left")));
    assert!(dropped.contains(&true), "{said}");
    assert_eq!(said.contains("TESTS=chaos"), !dropped[0], "{said}");
}

#[test]
fn the_upgrade_the_clients_and_typescript_come_first_whatever_has_changed() {
    let repository = Repository::new();
    for base in ["HEAD", "unknown"] {
        let said = repository.run(&format!("RAFTKV_CI_BASE={base} .ci/run"), 0);
        let (_, later) = said.split_once("== In the background").expect(&said);
        let mut steps = later.lines().filter(|line| line.starts_with("== "));
        for command in ["make upgrade-test", "make test-clients", "TESTS=typescript::"] {
            assert!(steps.next().unwrap().contains(command), "{command}: {said}");
        }
    }
}

#[test]
fn a_slow_machine_expects_slow_slots() {
    let repository = Repository::new();
    // `make test` takes 65 minutes on the script's clock.
    let clock = r#"set -T; trap '[[ $BASH_COMMAND != step*"make test"? ]] || SECONDS=3900' DEBUG"#;
    repository.write("clock", clock);
    let said = repository.run("BASH_ENV=clock .ci/run", 0);
    assert!(said.contains("make test-clients"), "{said}");
    assert!(said.contains("slot tools: no time left"), "{said}");
    let said = repository.run("BASH_ENV=clock RAFTKV_CI_SLOTS=none .ci/run", 0);
    assert!(said.contains("== test with other tools"), "{said}");
}
