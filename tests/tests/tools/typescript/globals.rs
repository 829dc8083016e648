//! The standard globals beside those of Node.js, and the builder's findings.

use std::{fs, process::Command};

use serde_json::json;

use super::Project;
use crate::stdout_of;

const PACKAGES: &str = "@bufbuild/protobuf@2.17.0 @msgpack/msgpack@3.1.5 @noble/hashes@2.5.1 \
    @paralleldrive/cuid2@3.3.0 croner@11.2.3 dayjs@1.11.23 decimal.js@10.6.0 fflate@0.8.4 immer@11.2.26 \
    luxon@3.7.2 nanoid@6.0.2 semver@7.8.6 uuid@14.0.3 yjs@13.6.33 zod@4.7.4";

/// Its last line has each expression's name and result, and the part to expect of the plugin's outcome.
const IN_NODE: &str = "import('./src/expressions.js').then(({ expressions, exceptions }) => {
    const rows = Object.entries(expressions).map(([name, run]) =>
        exceptions[name] ? [name, '', exceptions[name]] : [name, JSON.stringify([run()]), 'as in Node.js']);
    console.log(JSON.stringify(rows));
})";

const WARNINGS: [&str; 1] = ["callers get `SKUNotFound` as `skunot_found`"];
const SLIPS: &str = include_str!("slips.ts");
const IDS: &str = "let last = 0;\nexport const nextId = (): number => ++last;";

/// Declares a global of its own that the library has too.
const POLYFILL: &str = "class Own { own = 1; }
    declare global { var URL: typeof Own; }
    globalThis.URL = Own;
    export default class Links {
        own() { return `own ${new URL().own}`; }
    }";

fn assert_slips_are_refused(project: &Project) {
    project.write(SLIPS);
    fs::write(project.folder.join("src/ids.ts"), IDS).unwrap();
    let built = project.tool("build").output().unwrap();
    let said = String::from_utf8_lossy(&built.stderr);
    let marked = (1..).zip(SLIPS.lines());
    let marked = marked
        .filter_map(|(at, line)| Some((format!("src/index.ts:{at}:"), line.split_once(" // ")?.1)));
    let expected = Vec::from_iter(marked.chain([("src/ids.ts:2:".to_owned(), "`last` is reset")]));
    for (place, words) in &expected {
        let is_named = said.lines().any(|line| line.starts_with(place) && line.contains(words));
        assert!(is_named, "{place} {words}: {said}");
    }
    assert_eq!(said.matches(": error: ").count(), expected.len(), "{said}");
    assert_eq!(built.status.code(), Some(1));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn globals_behave_as_in_node_or_name_the_remedy() {
    let project = Project::new("globals");
    let program = |name| {
        let mut command = Command::new(name);
        command.current_dir(&project.folder).env("TZ", "UTC").env("LC_ALL", "en_US.UTF-8");
        command
    };
    stdout_of(
        program("npm")
            .args(["install", "--no-audit", "--prefer-offline"])
            .args(PACKAGES.split(' ')),
    );
    assert_slips_are_refused(&project);
    project.write(include_str!("globals.ts"));
    fs::write(project.folder.join("src/expressions.js"), include_str!("expressions.js")).unwrap();
    let said = stdout_of(program("node").args(["--eval", IN_NODE]));
    let rows: Vec<[String; 3]> = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    let calls = String::from_iter(rows.iter().map(|[name, expected, _]| {
        format!("compare {}\n", json!({ "name": name, "expected": expected }))
    }));
    fs::write(project.folder.join("commands.txt"), calls + "later\n@wait 1s\n").unwrap();

    let built = project.tool("build").output().unwrap();
    let said = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success() && WARNINGS.iter().all(|one| said.contains(one)), "{said}");
    assert_eq!(said.matches(": warning: ").count(), WARNINGS.len(), "{said}");

    let output = project.tool("test target/globals.wasm").output().unwrap();
    let [said, log] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    let wrong = Vec::from_iter(
        rows.iter().zip(said.lines()).filter(|([.., part], line)| !line.contains(part)),
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(said.contains("the override rang"), "{said}{log}");
    assert!(log.contains("Assertion failed: ada has 5% left"), "{log}");
    assert_eq!(log.matches("by their code points").count(), 1, "{log}");

    super::locals::assert_rewritten_functions_agree(&project);

    project.write(POLYFILL);
    stdout_of(&mut project.tool("build"));
    fs::write(project.folder.join("commands.txt"), "own\n").unwrap();
    let said = stdout_of(&mut project.tool("test target/globals.wasm"));
    assert!(said.contains("own 1"), "{said}");
}
