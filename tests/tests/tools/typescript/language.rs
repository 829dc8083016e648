//! TypeScript and its library in the sandbox, and the code that the builder refuses.

use std::fs;

use super::Project;
use crate::objects::refusal;
use crate::stdout_of;

const PROBE: &str = include_str!("probe.ts");

/// Calls of the probe, each with a part of its outcome.
const CALLS: [(&str, &str); 40] = [
    ("bump", "answers [1,1]"),
    ("bump", r#"answers [2,1]; writes \x08key = {count:2,last:2023-11-14T22:13:22.000Z}"#),
    ("lastYear", "answers 2023"),
    (
        r#"echo {"tree":{"name":"a","children":[{"name":"b"}]}}"#,
        "answers {tree:{name:a,children:[{name:b}]},shape:null}",
    ),
    (
        r#"echo {"tree":{"name":"a"},"wide":{"a":1,"b":{"__proto__":"2030-01-01T00:00:00+01:00"}}}"#,
        "wide:{a:1,b:{__proto__:2029-12-31T23:00:00.000Z}}",
    ),
    (
        r#"echo {"tree":{"name":"a","children":[{"name":5}]}}"#,
        "invalid_argument: the argument tree is wrong: expected a string at children.0.name, found 5",
    ),
    (r#"echo {"tree":{"name":"a"},"shape":{"kind":"oval"}}"#, "expected circle or square at kind"),
    ("echo", "the argument tree is missing"),
    (r#"nest {"calls":1.5}"#, "expected a whole number"),
    (r#"fill {"group":"\ud800","count":1}"#, "invalid_argument"),
    (r#"fill {"group":"a","count":700}"#, r"rows\x00\x01a\x00\x01\x7f\xff\xff\xff\xff\xff\xff\xfe"),
    (r#"fill {"group":"b","count":2}"#, "answers null"),
    ("ranges", "answers [699,[a,697],[a,-1],702,0]"),
    ("thin", "answers 351"),
    (r#"nest {"calls":200}"#, "answers [200,200]"),
    ("@caller ada\nwho", "answers [key,ada]"),
    ("sneak", "a query cannot change a field: give the method a first parameter `cx: Cx`"),
    (
        r#"fail {"how":"throw"}"#,
        "key key, method fail, at src/index.ts:15 (from src/index.ts:87): TypeError",
    ),
    (r#"fail {"how":"refuse"}"#, "(code 1000412): too_early: come back"),
    (r#"fail {"how":"loop"}"#, "fails (out of fuel)"),
    (r#"fail {"how":"allocate"}"#, "fails (memory limit)"),
    (
        r#"fail {"how":"recurse"}"#,
        "at src/index.ts:11: RangeError: Maximum call stack size exceeded",
    ),
    (r#"fail {"how":"json"}"#, "RangeError"),
    (r#"fail {"how":"nan"}"#, "the field count is not of its type"),
    (r#"fail {"how":"fetch"}"#, "fetch: a plugin has no network: emit an event"),
    (r#"fail {"how":"wait"}"#, "setTimeout: a plugin cannot wait: use `cx.timer"),
    (r#"lose {"how":"promise"}"#, "too_early: in a promise"),
    (r#"lose {"how":"caught"}"#, "answers null"),
    (r#"lose {"how":"set"}"#, "at tags, found an instance of Set"),
    (r#"lose {"how":"nan"}"#, "at 0, found NaN"),
    (r#"lose {"how":"map"}"#, "at until, found an instance of Map"),
    (r#"lose {"how":"prototype"}"#, "expected a plain object at until"),
    (r#"lose {"how":"locale"}"#, "toLocaleString: a plugin has no locales"),
    ("hold", "answers {time:7,tags:[x,y]}"),
    ("patch", "answers [true,10,1]"),
    (r#"patch {"note":null,"limit":null,"other":null}"#, "answers [false,null,null]"),
    (r#"wander {"reverse":false}"#, "answers [2 old,4 old,5 added,6 old,8 changed]"),
    (r#"wander {"reverse":true}"#, "answers [-2 old,-4 old,-5 added,-6 old,-8 changed]"),
    ("bump", "answers [3,1]"),
    ("later", "asks for a wake in 2s"),
];

#[test]
#[ignore = "needs other tools: make test-tools"]
fn types_are_checked_and_each_fault_fails_its_call_alone() {
    let project = Project::new("probe");
    project.write(&format!("\u{feff}{}", PROBE.replace('\n', "\r\n")));
    let calls = CALLS.map(|(call, _)| call).join("\n");
    fs::write(project.folder.join("commands.txt"), format!("{calls}\n@wait 3s\ndraw\ndraw\n"))
        .unwrap();
    let said = stdout_of(&mut project.tool("build"));
    assert!(said.contains("caller       used") && !said.contains("warning"), "{said}");

    let output = project.tool("test target/probe.wasm --fuel 100000000").output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap().replace("\\\"", "").replace('"', "");
    let mut lines = said.lines();
    for ((call, expected), line) in CALLS.iter().zip(lines.by_ref()) {
        assert!(line.contains(expected), "{call}: {line:.500}");
    }
    let [wake, first, second] = Vec::from_iter(lines)[..] else { panic!("{said:.500}") };
    assert!(wake.ends_with("emits key: 1970-01-01T00:00:00.006Z"), "{wake}");
    let draws = |line: &str| Vec::from_iter(line.splitn(3, ',').map(str::to_owned));
    assert!(draws(first).iter().zip(draws(second)).all(|(one, other)| *one != other), "{first}");
    assert!(String::from_utf8(output.stderr).unwrap().contains(r#"echo {"name":"a"} ü😀 aGk="#));
    stdout_of(&mut project.tool("test target/probe.wasm --fuel 100000000 --determinism"));
    for (language, method, part) in [
        ("rust", "fn patch(", "note: Option<Option<&str>>"),
        ("typescript", " thin(", "Promise<number>"),
    ] {
        let words = format!("generate target/probe.wasm --lang {language}");
        let stub = stdout_of(&mut project.tool(&words));
        assert!(stub.lines().any(|line| line.contains(method) && line.contains(part)), "{stub}");
    }
    for (config, expected) in [
        ("early", "refuses the configuration: too_early: not yet"),
        ("2", "returned false"),
        ("{", "SyntaxError"),
    ] {
        let said = refusal(&mut project.tool(&format!("test target/probe.wasm --config {config}")));
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_template_runs_and_the_builder_names_each_mistake_with_its_line_and_remedy() {
    let project = Project::new("fresh");
    project.edit(
        "src/index.ts",
        "this.sum;\n  }\n}",
        "this.sum;\n  }\n  dial(caller: string) {}\n}",
    );
    let said = stdout_of(&mut project.tool("build"));
    assert!(
        said.contains("caller       not used") && said.contains("add(amount: integer) -> integer"),
        "{said}"
    );
    assert!(
        stdout_of(&mut project.tool("test target/fresh.wasm")).contains("5000 is more than 1000")
    );
    let source = fs::read_to_string(project.folder.join("src/index.ts")).unwrap();
    for (from, to, expected) in [
        (
            "this.sum += amount",
            "setTimeout(() => {}, 1)",
            "11:5: error: setTimeout: a plugin cannot wait",
        ),
        (
            "import {",
            "import { readFileSync } from 'node:fs'; import {",
            "node:fs: a plugin has no files",
        ),
        ("import {", "import 'net'; import {", "1:8: error: net: a plugin has no network"),
        (
            "private sum",
            "seen = new Set<string>(); private sum",
            "5:3: error: Set<string> cannot be stored",
        ),
        ("total(): Int {\n    return this.sum;", "async total() {", "a method cannot be async"),
        ("export default class", "export class", "export default class Name"),
        ("private sum", "static options = { layout: 2 }; private sum", "steps count from 2"),
        (
            "/** A counter",
            "crypto.randomUUID(); /** A",
            "at src/index.ts:3: TypeError: crypto.randomUUID() works only in a method",
        ),
    ] {
        project.write(&source.replacen(from, to, 1));
        let said = refusal(&mut project.tool("build"));
        assert!(said.contains(expected), "{said}");
    }
    let members = "private async pay() {} seen = new Map<string, Int>(); at: string | Date = '';";
    project.write(&source.replacen("private sum", &format!("{members} private sum"), 1));
    let said = refusal(&mut project.tool("build"));
    for part in
        ["5:11: error: a function or a method", "Map<string, Int> cannot", "a Date from a string"]
    {
        assert!(said.contains(part), "{said}");
    }
    let output = project.tool("build").env("PATH", "").output().unwrap();
    assert_eq!(output.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&output.stderr).contains("requires Node.js 26"));
}
