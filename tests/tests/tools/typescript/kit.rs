//! The test kit, as `npm test` runs it.

use std::{fs, os::unix::fs::symlink, process::Command};

use raft_kv_tests::binary;

use super::Project;

const SHOP: &str = include_str!("kit/shop.ts");
const TO_CENTS: &str = r#"layout: 2, steps: [{ layout: 2, gradual: true,
    up: (row) => row.table("prices", (euros: number) => Math.round(euros * 100)),
    down: (row) => row.table("prices", (cents: number) => cents / 100) }]"#;

#[test]
#[ignore = "needs other tools: make test-tools"]
fn npm_test_runs_typed_tests_on_the_engine_and_fails_with_them() {
    let project = Project::new("shop");
    symlink(binary("raft-kv-plugin"), project.parent.path().join("raft-kv-plugin")).unwrap();
    let tests = project.folder.join("tests");
    let write = |name: &str, text: &str| fs::write(tests.join(name), text).unwrap();
    let expect = |code: i32, words: &str| {
        let mut npm = Command::new("npm");
        npm.env("PATH", project.parent.path()).env("npm_config_prefer_offline", "true");
        let output = npm.current_dir(&project.folder).arg("test").output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && said.contains(words), "{words}: {said}");
    };
    write("shop.ts", SHOP);
    write("cents.ts", &SHOP.replace("layout: 1", TO_CENTS));
    write("shop.test.ts", include_str!("kit/shop.test.ts"));
    expect(0, "warning: the method work used more than half");

    fs::remove_file(tests.join("shop.test.ts")).unwrap();
    project.edit("tests/counter.test.ts", "add(2)", "add(3)");
    expect(1, "counter.test.ts:11:");
    project.edit("tests/counter.test.ts", "add(3)", "add('2')");
    expect(1, "tests/counter.test.ts(11,");
    fs::remove_dir_all(&tests).unwrap();
    expect(1, "there are no tests");
}
