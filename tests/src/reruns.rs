//! Runs shadow trials beside traffic, and reads backtraces.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
    thread,
    time::Duration,
};

use serde_json::Value;

use crate::{
    Node,
    cli::{self, Ran},
    wait_for,
};

/// The deadline for a rerun.
pub const WITHIN: Duration = Duration::from_secs(60);
/// The deadline for a command that may build a project, behind the builds of other tests.
const BUILT_WITHIN: Duration = Duration::from_secs(900);
/// The parts of a call's outcome that a trial compares.
const PARTS: [&str; 5] = ["answers", "writes", "events", "messages", "faults"];

/// The parts of one test. A part that fails does not hide the later parts.
#[derive(Debug, Default)]
pub struct Checks(Vec<String>);

impl Checks {
    /// Runs a part, and notes its panic.
    pub fn run(&mut self, name: &str, check: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(check)).is_err() {
            eprintln!("the check above is: {name}");
            self.0.push(name.to_owned());
        }
    }
}

/// Fails the test if a part has failed.
impl Drop for Checks {
    fn drop(&mut self) {
        assert!(self.0.is_empty() || thread::panicking(), "these checks failed: {:?}", self.0);
    }
}

/// The answer to a POST below `/ks/`.
///
/// # Panics
/// If its status is not 200.
#[track_caller]
pub fn post(node: &Node, path: &str, body: &str) -> String {
    let answer = node.http().request("POST", &format!("/ks/{path}"), body.as_bytes()).unwrap();
    assert_eq!(answer.status, 200, "{path} {body}: {}", answer.text());
    answer.text()
}

/// Calls `round` with 0, 1, 2 and so on, for as long as `work` runs.
///
/// # Panics
/// If either panics.
pub fn beside<T: Send>(mut round: impl FnMut(u64), work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let (work, mut number) = (scope.spawn(work), 0);
        wait_for("the work beside the traffic", BUILT_WITHIN, || {
            round(number);
            number += 1;
            work.is_finished().then_some(())
        });
        work.join().expect("the work succeeds")
    })
}

/// The result of `deploy --shadow`.
#[derive(Debug)]
pub struct Trial {
    code: i32,
    /// The member `shadow` of its result or its error.
    report: Value,
}

impl Trial {
    /// Runs a command line with `deploy --shadow` [`beside`] rounds of calls.
    ///
    /// # Panics
    /// If it reports no trial.
    pub fn run(deploy: &mut Command, round: impl FnMut(u64)) -> Self {
        let ran = beside(round, || Ran::of(deploy.args(["--output", "json"])));
        let said = ran.text() + &ran.stderr;
        let report = result_of(&ran)["shadow"].take();
        assert!(report.is_object(), "there was no trial: {said}");
        Trial { code: ran.code, report }
    }

    /// Shadows the running module by itself, and expects compared calls of these methods and no difference.
    ///
    /// # Panics
    /// If the trial has another result.
    #[track_caller]
    pub fn of_itself(deploy: &mut Command, methods: &[&str], round: impl FnMut(u64)) {
        Self::run(deploy.args(["--shadow", "2s", "--dry-run"]), round)
            .assert_passes("same", methods);
    }

    /// A count of a method; 0 if the method saw no call.
    pub fn count(&self, method: &str, name: &str) -> u64 {
        let found = self.list("methods").iter().find(|one| one["method"] == method);
        found.map_or(0, |one| one[name].as_u64().expect("a count is a number"))
    }

    /// One of the report's lists.
    pub fn list(&self, name: &str) -> &[Value] {
        self.report[name].as_array().expect("it is a list")
    }

    /// The file of a method's first example.
    #[track_caller]
    pub fn example(&self, method: &str) -> &str {
        let found = self.list("examples").iter().find(|one| one["method"] == method);
        let file = found.and_then(|one| one["file"].as_str());
        file.unwrap_or_else(|| panic!("no example of {method}: {}", self.report))
    }

    /// Expects this verdict, the exit code 0, and compared calls of these methods without a difference.
    #[track_caller]
    pub fn assert_passes(&self, verdict: &str, methods: &[&str]) {
        assert!(self.code == 0 && self.report["verdict"] == verdict, "{}", self.report);
        for method in methods {
            self.assert_differs_in(method, &[]);
        }
    }

    /// Expects that differences have stopped the deployment.
    #[track_caller]
    pub fn assert_stops(&self) {
        assert!(self.code == 1 && self.report["verdict"] == "differs", "{}", self.report);
    }

    /// Expects compared calls of a method that differ in exactly these parts, in the order of the table.
    #[track_caller]
    pub fn assert_differs_in(&self, method: &str, parts: &[&str]) {
        let found = Vec::from_iter(PARTS.into_iter().filter(|part| self.count(method, part) > 0));
        let [calls, compared, unsteady] =
            ["calls", "compared", "not_deterministic"].map(|name| self.count(method, name));
        assert!(
            (1..=calls).contains(&compared) && unsteady == 0 && found == parts,
            "{method} has to differ in {parts:?}: {}",
            self.report
        );
    }
}

/// The JSON result of `raft-kv-plugin`, or else its error.
fn result_of(ran: &Ran) -> Value {
    let text = if ran.code == 0 { ran.text() } else { ran.stderr.clone() };
    let parsed = text.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut value = parsed.unwrap_or_else(|| panic!("no JSON: {text}"));
    if ran.code == 0 { value } else { value["error"].take() }
}

/// Runs a command line with `replay`, expects this verdict for each record, and gives the records' reports.
///
/// # Panics
/// If there is no record, or a verdict or the exit code is another.
#[track_caller]
pub fn replay(command: &mut Command, verdict: &str) -> Vec<Value> {
    let ran = Ran::of(command.args(["--output", "json"]));
    let result = result_of(&ran);
    let records = result["records"].as_array().cloned().unwrap_or_default();
    assert!(!records.is_empty() && records.iter().all(|one| one["verdict"] == verdict), "{result}");
    assert_eq!(ran.code, i32::from(!["same", "mended"].contains(&verdict)), "{result}");
    records
}

/// Whether one backtrace of `test` or `plugin logs` names these functions, from the innermost on.
fn has_stack(text: &str, functions: &[&str]) -> bool {
    text.replace("\n    at ", " <- ").lines().any(|line| {
        let frames = line.split_once("backtrace: ").or_else(|| line.split_once(" <- "));
        let mut frames = frames.map_or("", |(_, frames)| frames).split(" <- ");
        functions.iter().all(|function| frames.any(|frame| frame.contains(function)))
    })
}

/// Expects a backtrace with these functions, from the innermost on, in the output of a program.
#[track_caller]
pub fn assert_stack(text: &str, functions: &[&str]) {
    assert!(has_stack(text, functions), "no backtrace has {functions:?}:\n{text}");
}

/// Runs `raft-kv-plugin test`, and expects such a backtrace beside its output, which has one line for each command.
///
/// # Panics
/// If the tool fails, or the backtrace lacks one of the functions.
#[track_caller]
pub fn assert_tested_stack(test: &mut Command, functions: &[&str]) {
    let ran = Ran::of(test);
    assert!(ran.code == 0 && !ran.text().contains("\n    at "), "{}{}", ran.text(), ran.stderr);
    assert_stack(&ran.stderr, functions);
}

/// The option that ends an endless loop within a fraction of a second.
pub const LITTLE_FUEL: &str = "--fuel 100000000";

/// Activates a keyspace's plugin again, with [`LITTLE_FUEL`].
///
/// # Panics
/// If the activation fails.
#[track_caller]
pub fn lower_fuel(node: &Node, keyspace: &str) {
    let shown = node.http().get(&format!("/admin/keyspace/{keyspace}")).unwrap().json();
    let [name, version] = ["name", "version"].map(|field| shown["plugin"][field].as_str().unwrap());
    let line = format!("--keyspace {keyspace} plugin activate {name} {version} {LITTLE_FUEL}");
    let ran = cli::run(&node.endpoint(), line.split(' '));
    assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
}

/// Makes a call with `raft-kv-client` that has to fault, and waits for its backtrace in `plugin logs`.
///
/// # Panics
/// If the call has another result, or the backtrace lacks one of the functions.
#[track_caller]
pub fn assert_logged_stack(node: &Node, keyspace: &str, call: &str, functions: &[&str]) {
    let client = |words: &str| {
        cli::run(&node.endpoint(), format!("--keyspace {keyspace} {words}").split(' '))
    };
    let backtraces = |logs: &str| logs.matches("backtrace: ").count();
    let before = backtraces(&client("plugin logs").text());
    let ran = client(call);
    assert_eq!(ran.code, 3, "{call}: {}", ran.stderr);
    let logs = wait_for(format!("the backtrace of {call}"), WITHIN, || {
        Some(client("plugin logs").text()).filter(|logs| backtraces(logs) > before)
    });
    assert_stack(&logs, functions);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_frames_of_one_backtrace_count_and_only_in_their_order() {
        let text = "add traps\n    at inner\n    at outer\nsum traps\n    at other\n[k sum] backtrace: a <- b";
        assert!(has_stack(text, &["inner", "outer"]) && has_stack(text, &["a", "b"]));
        for functions in [&["outer", "inner"][..], &["inner", "other"], &["add"], &["sum"]] {
            assert!(!has_stack(text, functions), "{functions:?}");
        }
    }

    #[test]
    #[should_panic(expected = r#"these checks failed: ["first", "third"]"#)]
    fn all_checks_run_and_their_failures_fail_the_test() {
        let mut checks = Checks::default();
        checks.run("first", || panic!("on purpose"));
        checks.run("second", || {});
        checks.run("third", || panic!("on purpose"));
    }
}
