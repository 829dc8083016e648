//! Runs a page's commands in one bash, and compares their output with the page.

use std::{
    env,
    fs::{self, File},
    net::SocketAddr,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::Step;
use crate::{ReservedPort, binary, wait_for};

/// The port of the node in the documentation.
const NODE_PORT: usize = 5001;
/// How many ports after it a page may use.
const OTHER_PORTS: usize = 8;
/// Kills the shell's process group when the shell exits, or when its stdin is closed because the
/// test was killed. Ctrl-C does not reach that group.
const PROLOGUE: &str = "trap 'kill -KILL 0' EXIT
exec 3<&0 </dev/null
( { read -r <&3; kill -KILL 0; } & )
exec 3<&-
";

/// A bash with the programs first on its PATH, whose clients go to `node` by default.
///
/// # Panics
/// If the programs cannot be built.
pub fn bash(node: SocketAddr) -> Command {
    let programs = binary("raft-kv").parent().unwrap().canonicalize().unwrap();
    let mut path = vec![programs];
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let mut bash = Command::new("bash");
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("RAFT_KV_") {
            bash.env_remove(name);
        }
    }
    bash.env("PATH", env::join_paths(path).unwrap()).env("no_proxy", "127.0.0.1");
    bash.envs([crate::compiled::variable()]);
    bash.env("RAFT_KV_ENDPOINTS", format!("http://{node}")).stdin(Stdio::null());
    bash
}

/// Runs the steps in an empty folder, with `node` in the place of 127.0.0.1:5001. All processes
/// that they start are killed at the end.
///
/// # Panics
/// If there is no step, one does not do what its page says, or they take longer than `limit`.
pub fn run(steps: &[Step], node: SocketAddr, limit: Duration) {
    assert!(!steps.is_empty(), "there are no commands to run");
    let others: Vec<ReservedPort> = (0..OTHER_PORTS).map(|_| ReservedPort::take()).collect();
    let mut ports = vec![node.port()];
    ports.extend(others.iter().map(ReservedPort::number));

    let folder = TempDir::with_prefix("raft-kv-docs-").unwrap();
    let results = folder.path();
    // Two levels down, so that a page may go to the folder beside its own.
    let start = results.join("home/raftkv");
    fs::create_dir_all(&start).unwrap();
    fs::write(results.join("script"), script(steps, &ports)).unwrap();
    let mut shell = bash(node);
    shell.arg(results.join("script")).env("STEP_RESULTS", results).current_dir(start);
    shell.stderr(File::create(results.join("stderr")).unwrap());
    let ended = run_within(&mut shell, limit);

    for (number, step) in steps.iter().enumerate() {
        let read = |kind: &str| read_lossy(&results.join(format!("{number}.{kind}")));
        let expected = with_ports(&step.output, &ports);
        let actual = without_build_notice(&read("output"));
        let problem = match read("code").trim() {
            "" if ended => format!("bash ended here: {}", read_lossy(&results.join("stderr"))),
            "" => format!("the page did not finish within {limit:?}"),
            code if (code == "0") == expects_failure(step) => format!("the exit code is {code}"),
            _ if !fits(expected.trim_end(), actual.trim_end()) => "the output differs".to_owned(),
            _ => continue,
        };
        let (place, command) = (&step.place, with_ports(&step.command, &ports));
        panic!("{place}: {problem}\n$ {command}\n--- expected\n{expected}--- actual\n{actual}");
    }
}

/// The pages hold for every build.
fn without_build_notice(output: &str) -> String {
    output.split_inclusive('\n').filter(|line| !line.contains(": development build (")).collect()
}

fn expects_failure(step: &Step) -> bool {
    step.output.starts_with("error:")
}

/// A script that records the output and exit code of each step, and ends at an unexpected failure.
fn script(steps: &[Step], ports: &[u16]) -> String {
    let mut script = PROLOGUE.to_owned();
    for (number, step) in steps.iter().enumerate() {
        let (command, result) =
            (with_ports(&step.command, ports), format!("$STEP_RESULTS/{number}"));
        script += &format!("{{\n{command}\n}} >\"{result}.output\" 2>&1\n");
        script += &format!("step_code=$?\necho $step_code >\"{result}.code\"\n");
        if !expects_failure(step) {
            script += "[ $step_code = 0 ] || exit\n";
        }
    }
    script
}

/// Runs the shell in its own process group. Returns false if the group had to be killed.
fn run_within(shell: &mut Command, limit: Duration) -> bool {
    let mut child =
        shell.stdin(Stdio::piped()).process_group(0).spawn().expect("bash is installed");
    let deadline = Instant::now() + limit;
    let ended = wait_for("the shell or its deadline", limit + Duration::from_secs(60), || {
        let ended = child.try_wait().expect("a child can be waited for").is_some();
        (ended || Instant::now() >= deadline).then_some(ended)
    });
    if !ended {
        // It may have ended just now.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    }
    child.wait().expect("a child can be waited for");
    ended
}

/// The text of a file; empty if there is none.
fn read_lossy(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// Replaces the number 5001 with the first of `ports`, 5002 with the second, and so on.
fn with_ports(text: &str, ports: &[u16]) -> String {
    let mut replaced = String::new();
    for piece in text.split_inclusive(|letter: char| !letter.is_ascii_digit()) {
        let digits = piece.trim_end_matches(|letter: char| !letter.is_ascii_digit());
        let place = digits.parse().ok().and_then(|port: usize| port.checked_sub(NODE_PORT));
        match place.and_then(|place| ports.get(place)) {
            Some(port) => replaced += &format!("{port}{}", &piece[digits.len()..]),
            None => replaced += piece,
        }
    }
    replaced
}

/// Whether `text` is `pattern` with any text in the place of each `…`.
fn fits(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('…');
    let Some(rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ellipsis_matches_other_text() {
        assert!(fits("a…b…c", "a1b\n2c") && fits("…", "") && fits("a", "a"));
        assert!(!fits("a", "ab") && !fits("", "a") && !fits("a…a", "a") && !fits("a…b…c", "ac"));
    }

    #[test]
    fn a_command_that_hangs_ends_with_its_test() {
        let mut shell = Command::new("bash");
        shell.arg("-c").arg(format!("{PROLOGUE}tail -f /dev/null"));
        let mut child = shell.stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        drop(child.stdin.take());
        wait_for("the shell to end", Duration::from_secs(60), || child.try_wait().unwrap());
        child.wait().unwrap();
    }

    #[test]
    fn only_whole_numbers_are_taken_for_ports() {
        assert_eq!(with_ports(":5001/15001 5003…5002", &[7, 8]), ":7/15001 5003…8");
    }
}
