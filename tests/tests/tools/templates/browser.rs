//! Chromium, whose windows have names and share nothing. `browser.ts` has the steps.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

use raft_kv_tests::workspace;
use serde_json::{Value, json};

use crate::stdout_of;

pub struct Browser {
    driver: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Browser {
    /// Compiles the driver with a project's esbuild.
    pub fn start(project: &Path) -> Self {
        let source = workspace().join("tests/tests/tools/templates/browser.ts");
        let mut esbuild = Command::new(project.join("node_modules/.bin/esbuild"));
        let script = stdout_of(esbuild.arg("--format=cjs").arg(source));
        let mut node = Command::new("node");
        node.args(["--eval", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut driver = node.spawn().unwrap();
        Browser { answers: BufReader::new(driver.stdout.take().unwrap()).lines(), driver }
    }

    #[track_caller]
    pub fn step(&mut self, window: &str, step: &str, text: &str) -> Value {
        let line = json!([window, step, text]).to_string();
        writeln!(self.driver.stdin.as_ref().unwrap(), "{line}").unwrap();
        serde_json::from_str(&self.answers.next().expect(&line).unwrap()).unwrap()
    }

    /// Waits until an element has this text in it.
    #[track_caller]
    pub fn sees(&mut self, window: &str, selector: &str, text: &str) {
        self.step(window, "see", &format!("{selector}:has-text({text:?})"));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // This closes its stdin, at which it closes Chromium.
        _ = self.driver.wait();
    }
}
