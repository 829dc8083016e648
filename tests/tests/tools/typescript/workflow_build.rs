//! The build of workflows: the rule sets, the checks of races and catches, and the shields of clean-up code.

use std::{fs, process::Command};

use super::Project;
use crate::stdout_of;

const SETTING: &str = r#""workflows": 2"#;
const HEAD: &str = "import { Cancelled, type Cx, type Workflow } from 'raftkv-plugin';
    class Other { static async pay(wf: Workflow) {} }
    async function decision(wf: Workflow) { return wf.signal<boolean>('decide'); }
    async function wrap<T>(promise: Promise<T>) { return await promise; }
    export default class Cart {";

const ADDITIONS: &[(&str, &str)] = &[
    ("static async a(wf: Workflow) { await wf.signal<1>('a', { timeout: 1 }); }", SETTING),
    ("static async b(wf: Workflow) { wf.onSignal('b', () => 1); }", SETTING),
    ("static async c(wf: Workflow) { await wf.until(() => true); }", SETTING),
    ("static async d(wf: Workflow) { await wf.shield(() => wf.sleep(1)); }", SETTING),
    ("static async e(wf: Workflow) { await wf.child('c', Cart.c); }", SETTING),
];

/// Errors under the second rule set, and warnings under the first.
const RACES: &[(&str, &str)] = &[
    ("static async a(wf: Workflow) { await Promise.race([decision(wf), wf.sleep(1)]); }", TAKES),
    ("static async b(wf: Workflow) { const p = decision(wf); await Promise.any([p]); }", TAKES),
    ("static async c(wf: Workflow) { await Promise.race([wrap(wf.signal('go'))]); }", TAKES),
    ("static async d(wf: Workflow) { await Promise.race([1].map(() => decision(wf))); }", TAKES),
    (
        "static async e(wf: Workflow) { await Promise.race([wf.sleep(1).then(() => wf.signal('go'))]); }",
        TAKES,
    ),
    (
        "static async f(wf: Workflow) { const first = (p: Promise<unknown>) => Promise.race([p]); await first(decision(wf)); }",
        TAKES,
    ),
    (
        "static async g(wf: Workflow) { let left = false; const p = wf.signal('go').then(() => { left = true; }); await Promise.race([p]); }",
        "never sets `left`",
    ),
    (
        "static async h(wf: Workflow) { const seen: 1[] = [], note = () => seen.push(1); await Promise.race([wf.signal('go').then(note)]); }",
        "never sets `seen`",
    ),
];
const TAKES: &str = "a function still awaits its signal";

const SWALLOWS: &str = "warning: this `catch` also takes a cancellation";
const MISTAKES: &[(&str, &str)] = &[
    ("static async z(wf: Workflow) { if (!wf.until(() => true)) return; }", "always true"),
    ("static async i(wf: Workflow) { wf.until(() => true); }", "write `await`"),
    ("static async j(wf: Workflow) { wf.shield(() => wf.sleep(1)); }", "write `await`"),
    ("static async k(wf: Workflow) { wf.child('c', Cart.j); }", "write `await`"),
    (
        "static async l(wf: Workflow) { await wf.child('c', async () => {}); }",
        "its workflow's name",
    ),
    ("static async m(wf: Workflow) { await wf.child('c', Other.pay); }", "of an object type"),
    (
        "static async n(wf: Workflow) { await wf.signal<1>('n'); wf.onSignal('n', (n: 2) => n); }",
        "another type",
    ),
    ("static async o(wf: Workflow) { await wf.signal<2>('n', { timeout: 1 }); }", "another type"),
    (
        "static async p(wf: Workflow) { await Promise.race([wf.http('api').post('/'), wf.sleep(1)]); }",
        "`wf.http(name, { deadline })`",
    ),
    (
        "static async q(wf: Workflow) { for (;;) try { return await wf.sleep(1); } catch {} }",
        SWALLOWS,
    ),
    (
        "static async r(wf: Workflow, n: number) { try { await wf.sleep(1); } catch (e) { if (n || !(e instanceof Error)) throw e; } }",
        SWALLOWS,
    ),
    (
        "static async s(wf: Workflow, n: number) { for (;;) try { await wf.sleep(1); } catch (e) { if (n--) continue; throw e; } }",
        SWALLOWS,
    ),
    (
        "static async t(wf: Workflow) { try { await wf.sleep(1); } catch { return wf.restart(); } }",
        SWALLOWS,
    ),
    (
        "private static async u(wf: Workflow) { try { await wf.sleep(1); } catch { return; } }",
        SWALLOWS,
    ),
    ("static async v(wf: Workflow) { await Cart.u(wf).catch(() => 1); }", SWALLOWS),
    ("static async w(wf: Workflow) { await wf.sleep(1).then(() => 1, () => 2); }", SWALLOWS),
];

/// The errors and warnings of a build, and whether it has passed.
fn build(project: &Project) -> (Vec<String>, bool) {
    let output = project.tool("build").output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let remarks =
        said.lines().filter(|line| line.contains(": warning: ") || line.contains(": error: "));
    (remarks.map(str::to_owned).collect(), output.status.success())
}

fn class(cases: &[(&str, &str)]) -> String {
    format!("{HEAD}\n{}\n}}", Vec::from_iter(cases.iter().map(|case| case.0)).join("\n"))
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_setting_chooses_the_members_of_a_workflow() {
    let project = Project::new("shop");
    assert_eq!(build(&project), (vec![], true));
    project.write(&class(ADDITIONS));
    assert_eq!(build(&project), (vec![], true));
    stdout_of(Command::new("node_modules/.bin/tsc").current_dir(&project.folder));

    project.edit("package.json", SETTING, r#""workflows": "2""#);
    let wrong =
        r#"package.json: error: raftkv.workflows is "2": write 2, or 1 for the earlier rules"#;
    assert_eq!(build(&project), (vec![wrong.to_owned()], false));

    project.edit("package.json", r#""workflows": "2""#, r#""workflows": 1"#);
    project.assert_mistakes(HEAD, ADDITIONS);
    project.write(&class(&[(
        "static async a(wf: Workflow) { await wf.sleep(1).catch(() => 1); }",
        "",
    )]));
    assert_eq!(build(&project), (vec![], true));

    project.edit("package.json", r#""workflows": 1,"#, "");
    let (remarks, has_passed) = build(&project);
    assert!(has_passed && matches!(&remarks[..], [one] if one.contains(SETTING)), "{remarks:?}");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_build_names_code_that_would_lose_a_signal_or_a_cancellation() {
    let project = Project::new("shop");
    project.assert_mistakes(HEAD, RACES);
    project.assert_mistakes(HEAD, &[&RACES[..1], MISTAKES].concat());

    project.edit("package.json", SETTING, r#""workflows": 1"#);
    project.write(&class(RACES));
    let (remarks, has_passed) = build(&project);
    assert!(has_passed && remarks.len() == RACES.len(), "{remarks:?}");
    for (remark, (_, part)) in remarks.iter().zip(RACES) {
        assert!(remark.contains(part) && remark.contains("`wf.onSignal`"), "{remark}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn sound_workflows_build_without_remarks_and_their_clean_up_runs() {
    let project = Project::new("jobs");
    assert_eq!(build(&project), (vec![], true));
    let write = |file: &str, text: &str| fs::write(project.folder.join(file), text).unwrap();
    fs::create_dir(project.folder.join("node_modules/using")).unwrap();
    write(
        "node_modules/using/index.js",
        "export async function using(work, release) { try { await work(); } finally { await release(); } }",
    );
    write(
        "node_modules/using/index.d.ts",
        "export function using(work: () => Promise<unknown>, release: () => Promise<unknown>): Promise<void>;",
    );
    project.write(include_str!("workflow_build/jobs.ts"));
    assert_eq!(build(&project), (vec![], true));
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    write("tests/jobs.test.ts", include_str!("workflow_build/jobs.test.ts"));
    stdout_of(&mut project.tool("test"));
}
