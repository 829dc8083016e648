//! The build of workflows: the settings, the checks of races and catches, and the shields of clean-up code.

use std::{fs, process::Command};

use super::Project;
use crate::stdout_of;

const SETTING: &str = r#""workflows": 2"#;
const HEAD: &str = "import { Cancelled, type Cx, type Workflow } from 'raftkv-plugin';
    class Other { static async pay(wf: Workflow) {} }
    async function decision(wf: Workflow) { return wf.signal<boolean>('decide'); }
    async function wrap<T>(promise: Promise<T>) { return await promise; }
    export default class Cart {";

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
    (
        "static async i(wf: Workflow) { await Promise.race([wf.http('api', { deadline: 1 }).post('/'), wf.sleep(1)]); }",
        GOES_ON,
    ),
    (
        "static async j(wf: Workflow) { await Promise.any([wf.child('c', Cart.i), wf.signal('go')]); }",
        GOES_ON,
    ),
    (
        "static async k(wf: Workflow) { const p = wf.http('api').put('/'); if (!(await Promise.race([p, wf.sleep(1)]))) return; await p; }",
        GOES_ON,
    ),
    (
        "static async l(wf: Workflow) { const p = wf.http('api').put('/'); if (await Promise.race([p, wf.sleep(1)])) return (await p).status; return 0; }",
        GOES_ON,
    ),
];
const GOES_ON: &str = "error: a request that loses this race can still take effect";
const TAKES: &str = "a function still awaits its signal";

const SWALLOWS: &str = "warning: this `catch` also takes a cancellation";
const STALE: &str = "a copy of `n`, which a running handler may still change";
const MISTAKES: &[(&str, &str)] = &[
    (
        "static async x(wf: Workflow, n: number) { wf.onSignal('x', async () => { await wf.sleep(1); n++; }); const m = n + 1; return wf.restart(m); }",
        STALE,
    ),
    (
        "static async y(wf: Workflow, n: number) { wf.onSignal('y', async () => { await wf.sleep(1); n++; }); const go = (m: number) => wf.restart({ m }.m); return go(n); }",
        STALE,
    ),
    (
        "static async z1(wf: Workflow) { try { await wf.sleep(1); } finally { void wf.sleep(1); } }",
        "its block waits for nothing",
    ),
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
    ("static async w1(wf: Workflow) { await wf.sleep(1).catch((e) => e.toString()); }", SWALLOWS),
];

const UNDECIDED: &str = "error: this step is in a `catch` that may end without `throw`";
/// Each could be a fallback as well as a compensation.
const CATCHES: &[&str] = &[
    "try { await pay(); } catch { await wf.http('b').post('/'); }",
    "try { await pay(); } catch (e) { if (e instanceof Cancelled) throw e; await pay(); }",
    "try { await pay(); } catch (e) { if (wf.key) return await pay(); throw e; }",
    "try { await pay(); } catch (e) { try { return await pay(); } catch { throw e; } }",
    "try { await pay(); } catch { await wf.shield(pay); await wf.child('c', Cart.c0); }",
    "try { await pay(); } catch { await wrap(pay()); wf.ignoreCancel(); }",
    "try { await pay(); } catch { await Promise.all([1, 2].map(pay)); }",
    "try { await pay(); } catch { for (const undo of [pay]) await undo(); }",
    "const run = async (undo: () => unknown) => { try { await pay(); } catch { await undo(); } };",
    "const run = (undo: () => unknown) => pay().catch(() => undo());",
    "const run = (it: { undo(): unknown }) => pay().catch(async () => { await it.undo(); });",
    "wf.onSignal('go', async () => { try { await pay(); } catch { await pay(); } });",
    "await pay().catch(pay);",
    "await pay().then(undefined, () => wf.sleep(1).then(pay));",
];

const SKIPS: &str = "error: a cancellation would reject this wait, and skip the shield after it";
const LATE_SHIELDS: &[&str] = &[
    "try { await pay(); } catch (e) { if (!(e instanceof Cancelled)) throw e; await wf.sleep(1); await wf.shield(pay); }",
    "try { await pay(); } catch { if (await wf.until(() => true)) await wf.shield(pay); }",
    "try { await pay(); } catch { if (wf.key) await wf.sleep(1); wf.ignoreCancel(); await pay(); }",
    "const undo = () => wf.shield(pay); try { await pay(); } catch { await decision(wf); await undo(); }",
    "const pause = wf.sleep(1); try { await pay(); } catch { await pause; await wf.shield(pay); }",
    "const undo = async () => { await wf.sleep(1); await wf.shield(pay); }; await pay().catch(undo);",
    "await pay().catch(() => wf.sleep(1).then(() => wf.shield(pay)));",
];

/// The errors and warnings of a build, and whether it has passed.
fn build(project: &Project) -> (Vec<String>, bool) {
    let output = project.tool("build").output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let remarks =
        said.lines().filter(|line| line.contains(": warning: ") || line.contains(": error: "));
    (remarks.map(str::to_owned).collect(), output.status.success())
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_project_without_its_settings_fails_with_the_step_to_take() {
    let project = Project::new("shop");
    let assert_refused = |part: &str| {
        let (remarks, has_passed) = build(&project);
        assert!(!has_passed && matches!(&remarks[..], [one] if one.contains(part)), "{remarks:?}");
    };
    project.edit("package.json", &format!("{SETTING}, "), "");
    assert_eq!(build(&project), (vec![], true));
    stdout_of(Command::new("node_modules/.bin/tsc").current_dir(&project.folder));

    project.write(&format!("{HEAD} static async a(wf: Workflow) {{ await wf.sleep(1); }} }}"));
    assert_refused(r#"needs "workflows": 2 under "raftkv""#);
    project.npm("pkg set raftkv.workflows=1 --json");
    assert_refused("Code for the first rules");
    project.npm("pkg set raftkv.workflows=2");
    assert_refused(r#"raftkv.workflows is "2": write 2"#);

    project.npm("pkg set raftkv.workflows=2 raftkv.strict=false --json");
    assert_refused(r#"needs "raftkv": { "strict": true }"#);
    project.npm("pkg delete raftkv");
    assert_refused("Code that was not strict");
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_build_names_code_that_would_lose_a_signal_or_a_cancellation() {
    let project = Project::new("shop");
    project.assert_mistakes(HEAD, RACES);
    project.assert_mistakes(HEAD, &[&RACES[..1], MISTAKES].concat());

    let late = LATE_SHIELDS.iter().map(|code| (code, SKIPS));
    let catches = CATCHES.iter().map(|code| (code, UNDECIDED)).chain(late);
    let workflows = Vec::from_iter(catches.enumerate().map(|(number, (code, error))| {
        let pay = "const pay = async () => { await wf.http('a').post('/'); };";
        (format!("static async c{number}(wf: Workflow) {{ {pay} {code} }}"), error)
    }));
    let cases = Vec::from_iter(workflows.iter().map(|(source, error)| (source.as_str(), *error)));
    project.assert_mistakes(HEAD, &cases);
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
        "export async function using(work, release) { try { await work(); } finally { await release(); } }
         export async function orElse(work, other) { try { await work(); } catch { await other(); } }",
    );
    write(
        "node_modules/using/index.d.ts",
        "export function using(work: () => Promise<unknown>, release: () => Promise<unknown>): Promise<void>;
         export const orElse: typeof using;",
    );
    project.write(include_str!("workflow_build/jobs.ts"));
    assert_eq!(build(&project), (vec![], true));
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    write("tests/jobs.test.ts", include_str!("workflow_build/jobs.test.ts"));
    stdout_of(&mut project.tool("test"));
}
