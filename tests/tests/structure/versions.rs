//! The version in programs and packages, and the commit in `--version`.

use std::{fs, path::Path, process::Command};

use raft_kv_tests::{binary, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[track_caller]
fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[test]
fn every_package_has_the_version_of_the_workspace() {
    stdout_of(Command::new(workspace().join("scripts/set-version.sh")).arg("--check"));
}

#[test]
fn every_program_prints_its_name_the_version_and_a_commit() {
    for name in ["raft-kv", "raft-kv-client", "raft-kv-plugin", "raft-kv-benchmark"] {
        let printed = stdout_of(Command::new(binary(name)).arg("--version"));
        let rest = printed.strip_prefix(&format!("{name} {VERSION}")).expect(&printed);
        if workspace().join(".git").exists() {
            let commit = rest.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')'));
            git(workspace(), &format!("cat-file commit {}", commit.expect(&printed)));
        }
    }
}

#[track_caller]
fn git(folder: &Path, line: &str) -> String {
    let settings = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false";
    let mut git = Command::new("git");
    // A hook's variables would point these commands at the developer's repository.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    stdout_of(git.current_dir(folder).args(settings.split(' ')).args(line.split(' ')))
}

/// Commits everything, and returns what the program should print.
fn commit(folder: &Path) -> String {
    git(folder, "add .");
    git(folder, "commit --allow-empty -m change");
    format!("1.2.3 ({:.8})", git(folder, "rev-parse HEAD"))
}

/// Writes a package with a library, and a program that prints its version.
fn write_project(root: &Path) {
    let write = |path: &str, text: &str| {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), text).unwrap();
    };
    for path in [".gitattributes", "libs/version/src/lib.rs"] {
        write(path, &fs::read_to_string(workspace().join(path)).unwrap());
    }
    let package = |name| format!("package = {{name='{name}', version='1.2.3', edition='2024'}}\n");
    write("libs/version/Cargo.toml", &(package("version") + "lib.proc-macro = true"));
    write("libs/version/archived-commit", "$Format:%H$\n");
    let needs = "dependencies.version.path = 'libs/version'\n[workspace]";
    write("Cargo.toml", &(package("program") + needs));
    write("src/lib.rs", "");
    write("src/main.rs", r#"fn main() { println!("{}", version::version!()); }"#);
    write(".gitignore", "target");
}

/// Returns what the program prints, and how many crates were compiled for it.
fn build(root: &Path) -> (String, usize) {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["run", "--offline", "--target-dir=target", "--message-format=json"]);
    let printed = stdout_of(cargo.current_dir(root));
    (printed.lines().last().unwrap().to_owned(), printed.matches(r#""fresh":false"#).count())
}

#[test]
fn a_new_commit_recompiles_only_the_program() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    write_project(root);
    git(root, "init");
    assert_eq!((commit(root), 3), build(root));
    for change in ["status", "pack-refs --all", "switch --detach", "switch -c other"] {
        git(root, change);
        build(root);
        assert_eq!((commit(root), 1), build(root), "{change}");
        assert_eq!(build(root).1, 0, "{change}");
    }
    git(root, "worktree add linked");
    let linked = root.join("linked");
    build(&linked);
    assert_eq!((commit(&linked), 1), build(&linked));
}

#[test]
fn sources_in_another_repository_have_only_the_commit_of_their_archive() {
    let folder = tempfile::tempdir().unwrap();
    let (outer, copy) = (folder.path(), folder.path().join("copy"));
    write_project(&copy);
    git(outer, "init");
    commit(outer);
    assert_eq!(build(&copy).0, "1.2.3");

    git(&copy, "init");
    let archived = commit(&copy);
    git(&copy, "archive --prefix=unpacked/ --output=../sources.tar HEAD");
    stdout_of(Command::new("tar").args(["-xf", "sources.tar"]).current_dir(outer));
    assert_eq!(build(&outer.join("unpacked")).0, archived);
}
