//! Time zones beside those of Node.js, and the plugins that get them.

use std::{fs, process::Command};

use serde_json::json;

use super::Project;
use crate::stdout_of;

const PACKAGES: &str = "@date-fns/tz@1.5.0 tz-1.2@npm:@date-fns/tz@1.2.0 cron-parser@5.12.2 \
    croner@11.2.3 date-fns@4.4.0 date-fns-tz@3.2.0 dayjs@1.11.23 luxon@3.7.2";

const COMPARER: &str = "// @ts-expect-error -- it has no types
    import { outcome } from './cases.js';
    export default class Zones {
        compare(name: string, expected: string): string {
            const found: string = outcome(name);
            return found === expected ? 'as in Node.js' : found;
        }
    }";

/// Prints each case's name and result, and the part to expect of the plugin's outcome.
const IN_NODE: &str = "import('./src/cases.js').then(({ asInNode, others, outcome }) => {
    const names = [...Object.keys(asInNode), ...Intl.supportedValuesOf('timeZone')];
    console.log(JSON.stringify([
        ...names.map((name) => [name, outcome(name), 'as in Node.js']),
        ...Object.entries(others).map(([name, [, part]]) => [name, '', part]),
    ]));
})";

const DATABASE: &str = "IANA time zone database 20";

#[test]
#[ignore = "needs other tools: make test-tools"]
fn time_zones_answer_as_in_node_or_throw() {
    let project = Project::new("zones");
    let program = |name| {
        let mut command = Command::new(name);
        command.current_dir(&project.folder).env("TZ", "UTC").env("LC_ALL", "en_US.UTF-8");
        command
    };
    let install = ["install", "--no-audit", "--prefer-offline"];
    stdout_of(program("npm").args(install).args(PACKAGES.split(' ')));
    // Without `"intl": true`, luxon keeps its fallback: Sunday is the seventh day.
    let weeks = "import { DateTime } from 'luxon';
        export const outcome = () => `day ${DateTime.utc(2021, 3, 28).localWeekday}`;";
    project.write(COMPARER);
    fs::write(project.folder.join("src/cases.js"), weeks).unwrap();
    fs::write(project.folder.join("commands.txt"), r#"compare {"name":"","expected":""}"#).unwrap();
    stdout_of(&mut project.tool("build"));
    let said = stdout_of(&mut project.tool("test target/zones.wasm"));
    assert!(said.contains("day 7"), "{said}");

    project.edit("package.json", r#""strict""#, r#""intl": true, "strict""#);
    fs::write(project.folder.join("src/cases.js"), include_str!("zones/cases.js")).unwrap();
    let rows: Vec<[String; 3]> =
        serde_json::from_str(&stdout_of(program("node").args(["--eval", IN_NODE]))).unwrap();
    let calls = String::from_iter(rows.iter().map(|[name, expected, _]| {
        format!("compare {}\n", json!({ "name": name, "expected": expected }))
    }));
    fs::write(project.folder.join("commands.txt"), calls).unwrap();

    let elsewhere = [("TZ", "Asia/Tokyo"), ("TZDIR", "missing")];
    stdout_of(project.tool("build").envs(elsewhere));
    let said = stdout_of(project.tool("test target/zones.wasm").envs(elsewhere));
    assert!(said.lines().count() >= rows.len(), "{said}");
    let wrong = Vec::from_iter(
        rows.iter().zip(said.lines()).filter(|([.., part], line)| !line.contains(part)),
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The build's messages, and then the value of `expression`.
fn evaluate(project: &Project, expression: &str) -> String {
    project.write(&format!("export default class Zones {{ get() {{ return {expression}; }} }}"));
    fs::write(project.folder.join("commands.txt"), "get\n").unwrap();
    let built = project.tool("build").output().unwrap();
    let said = String::from_utf8(built.stderr).unwrap();
    assert!(built.status.success(), "{said}");
    said + &stdout_of(&mut project.tool("test target/zones.wasm"))
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn only_a_plugin_that_uses_zones_has_the_database() {
    let project = Project::new("zones");
    let module_has = |text| {
        let module = fs::read(project.folder.join("target/zones.wasm")).unwrap();
        String::from_utf8_lossy(&module).contains(text)
    };
    let said = evaluate(&project, "new Date(0).toLocaleString('en', { timeZone: 'Asia/Tokyo' })");
    assert!(said.contains("1/1/1970, 9:00:00 AM") && said.contains(DATABASE), "{said}");
    assert!(module_has("Europe/Berlin") && module_has(DATABASE));

    let said = evaluate(&project, "new Date(0).toLocaleString('en')");
    assert!(said.contains("require the option `timeZone`"), "{said}");
    assert!(!module_has("Europe/Berlin") && !module_has(DATABASE));
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn code_that_tests_for_intl_keeps_its_fallback_until_the_project_chooses() {
    let project = Project::new("zones");
    let testing = "typeof Intl === 'undefined' ? 'without' : new Intl.DateTimeFormat().format(0)";
    let said = evaluate(&project, testing);
    assert!(said.contains("without") && said.contains(r#""intl": true"#), "{said}");

    project.edit("package.json", r#""strict""#, r#""intl": true, "strict""#);
    let said = evaluate(&project, testing);
    assert!(said.contains("1/1/1970") && !said.contains("warning"), "{said}");

    project.edit("package.json", r#""intl": true"#, r#""intl": false"#);
    let said = evaluate(&project, testing);
    assert!(said.contains("without") && !said.contains("warning"), "{said}");
}
