//! `lock -- COMMAND` ends all processes of its command, and no others. `script` provides the terminal.

use std::{
    fs,
    io::Write,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use raft_kv_tests::{Node, NodeOptions, Signal, binary, cli, wait_for};
use rustix::process::{Pid, kill_process, kill_process_group};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(40);
/// It ends by itself after `LIMIT`. Its clean-up takes a while, and `$1` changes its behaviour.
const STEP: &str = r#"
trap 'trap "" TERM; sleep 0.1; echo yes >cleaned; exit' TERM
[ "$1" = stubborn ] && trap '' TERM
sleep 60 &
echo $$ >step.pid
[ "$1" = stopped ] && kill -STOP $$
wait
"#;
/// The shell stays, so that the terminal does not hang up. `lock` inherits a child that is not its command's.
const SESSION: &str = r#"
trap : INT
sh -c '[ -n "$ALONE" ] || { sleep 60 & echo $! >other.pid; }
    echo $$ >lock.pid; exec "$CLIENT" lock "$PWD" $OPTIONS -- sh job <$INPUT 2>said'
echo $? >code
read line; echo "$line" >after
"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    NoTerminal,
    Terminal,
    Redirected,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Loss,
    Term,
    Kill,
    Pause,
    SupervisorKilled,
    Exit,
    CtrlC,
    Hangup,
    CommandKilled,
    ExitAsInterrupted,
}

struct Run {
    folder: TempDir,
    session: Child,
}

impl Run {
    fn start(node: &Node, place: Place, options: &str, job: &str, is_alone: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [("step", STEP), ("session", SESSION), ("job", job)] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let words: &[&str] = match place {
            Place::NoTerminal => &["setsid", "sh", "session"],
            _ => &["script", "--quiet", "--command", "exec sh session", "/dev/null"],
        };
        let input = if place == Place::Terminal { "/dev/tty" } else { "/dev/null" };
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(&folder).stdin(Stdio::piped()).stdout(Stdio::null());
        command.env("CLIENT", binary("raft-kv-client")).env("RAFT_KV_ENDPOINTS", node.endpoint());
        command.envs([("OPTIONS", options), ("INPUT", input), ("SHELL", "/bin/sh")]);
        command.env("ALONE", if is_alone { "yes" } else { "" }).stderr(Stdio::null());
        Run { session: command.spawn().unwrap(), folder }
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.folder.path().join(file)).unwrap_or_default()
    }

    fn line(&self, file: &str) -> String {
        wait_for(file, LIMIT, || self.text(file).strip_suffix('\n').map(str::to_owned))
    }

    /// The process in a file, if it still runs in this folder.
    fn process(&self, name: &str) -> Option<Pid> {
        let pid = self.text(&format!("{name}.pid")).trim().parse().ok()?;
        let is_here = fs::read_link(format!("/proc/{pid}/cwd")).ok()?.file_name()
            == self.folder.path().file_name();
        Pid::from_raw(pid).filter(|_| is_here)
    }

    fn signal(&self, name: &str, signal: Signal) {
        kill_process(self.process(name).unwrap(), signal).unwrap();
    }

    fn keys(&self, typed: &str) {
        self.session.stdin.as_ref().unwrap().write_all(typed.as_bytes()).unwrap();
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        for pid in ["lock", "step", "other"].iter().filter_map(|name| self.process(name)) {
            _ = kill_process(pid, Signal::KILL);
        }
        drop((self.session.kill(), self.session.wait()));
    }
}

fn node_with_locks() -> Node {
    let node = NodeOptions::new().default_plugin().shards(1).start();
    assert_eq!(
        cli::run(&node.endpoint(), "keyspace create locks --plugin lock".split(' ')).code,
        0
    );
    node
}

fn check(run: &Run, cause: Cause, start: &str) {
    match cause {
        Cause::Loss => {}
        Cause::Term => run.signal("lock", Signal::TERM),
        Cause::Kill => run.signal("lock", Signal::KILL),
        Cause::Pause => run.signal("lock", Signal::STOP),
        Cause::SupervisorKilled => run.signal("parent", Signal::KILL),
        Cause::Exit => {
            run.signal("job", Signal::USR1);
            run.line("said");
            assert!(run.process("step").is_some() && run.text("code").is_empty());
            run.signal("lock", Signal::INT);
        }
        Cause::CtrlC => run.keys("\x03"),
        Cause::Hangup => run.signal("lock", Signal::HUP),
        Cause::CommandKilled => run.signal("job", Signal::KILL),
        Cause::ExitAsInterrupted => run.signal("job", Signal::USR2),
    }
    if matches!(cause, Cause::Kill | Cause::Pause) {
        wait_for("the step's end", LIMIT, || run.process("step").is_none().then_some(()));
    }
    // On a terminal, the command's end orphans the group of `lock`, which is then resumed and may be gone.
    if let (Cause::Pause, Some(lock)) = (cause, run.process("lock")) {
        _ = kill_process(lock, Signal::CONT);
    }
    let (code, said) = match cause {
        Cause::Loss | Cause::Pause => ("3", "the command was stopped"),
        Cause::Term | Cause::ExitAsInterrupted => ("143", ""),
        Cause::CtrlC => ("130", ""),
        Cause::Hangup => ("129", ""),
        Cause::Kill | Cause::SupervisorKilled | Cause::CommandKilled => ("137", ""),
        Cause::Exit => ("7", "the lock stays held"),
    };
    assert_eq!(run.line("code"), code, "{}", run.text("said"));
    assert!(run.process("step").is_none(), "the step goes on");
    assert!(run.text("said").contains(said), "{}", run.text("said"));
    // The kernel hangs up on a stopped process whose group loses its parent.
    assert!(start.contains("step st") || run.text("cleaned") == "yes\n", "no time to clean up");
    assert!(cause == Cause::SupervisorKilled || run.process("other").is_some());
}

#[test]
fn no_process_of_the_command_outlives_the_lock() {
    use Cause::{
        CommandKilled, CtrlC, Exit, ExitAsInterrupted, Hangup, Kill, Loss, Pause, SupervisorKilled,
        Term,
    };
    let (node, lost) = (node_with_locks(), node_with_locks());
    let mut runs = Vec::new();
    for (start, causes) in [
        ("sh step; echo done", &[Loss, Term, Kill][..]),
        ("timeout 60 sh step; echo done", &[Loss, Term]),
        ("(setsid sh step &); sleep 60 & wait", &[Loss, Term, Kill, Pause, SupervisorKilled, Exit]),
        ("sh step & wait", &[CtrlC, CommandKilled]),
        ("trap 'exit 143' USR2; setsid sh step & wait", &[Hangup, ExitAsInterrupted]),
        ("setsid sh step stopped & wait", &[Loss, Term, Exit]),
        ("setsid sh step stubborn & wait", &[Loss, Kill]),
    ] {
        let job = format!("echo $$ >job.pid; echo $PPID >parent.pid; trap 'exit 7' USR1; {start}");
        for &cause in causes {
            for place in [Place::NoTerminal, Place::Terminal] {
                if (cause, place) == (CtrlC, Place::NoTerminal) {
                    continue;
                }
                let node = if cause == Loss { &lost } else { &node };
                let run = Run::start(node, place, "--ttl 15s", &job, cause == SupervisorKilled);
                run.line("step.pid");
                runs.push((run, place, cause, start));
            }
        }
    }
    lost.signal(Signal::STOP);
    thread::scope(|scope| {
        for (run, place, cause, start) in &runs {
            let named = thread::Builder::new().name(format!("{place:?}, {cause:?}: {start}"));
            named.spawn_scoped(scope, || check(run, *cause, start)).unwrap();
        }
    });
    lost.signal(Signal::CONT);
}

#[test]
fn a_command_that_prompts_gets_its_input_and_can_be_ended() {
    let node = node_with_locks();
    let job = "read word </dev/tty; echo $word >word; read word </dev/tty";
    for place in [Place::Terminal, Place::Redirected] {
        for (typed, code) in [("more\n", "0"), ("\x03", "130"), ("", "143")] {
            let run = Run::start(&node, place, "", job, true);
            run.keys("secret\n");
            assert_eq!(run.line("word"), "secret");
            match typed {
                "" => run.signal("lock", Signal::TERM),
                _ => run.keys(typed),
            }
            assert_eq!(run.line("code"), code, "{place:?}");
            run.keys("back\n");
            assert_eq!(run.line("after"), "back", "{place:?}");
        }
    }
}

#[test]
fn the_lock_is_held_until_the_children_of_the_command_end() {
    let node = node_with_locks();
    let job = "sleep 60 & echo $! >step.pid; exit 5";
    let run = Run::start(&node, Place::NoTerminal, "", job, true);
    assert!(run.line("said").contains("--leave-daemons"), "{}", run.text("said"));
    let name = fs::canonicalize(&run.folder).unwrap();
    let next = ["lock", name.to_str().unwrap(), "--wait", "0", "--", "true"];
    assert_eq!(cli::run(&node.endpoint(), next).code, 4);
    run.signal("step", Signal::TERM);
    assert_eq!(run.line("code"), "5");
    assert_eq!(cli::run(&node.endpoint(), next).code, 0);
}

#[test]
fn a_reload_spares_the_daemon_of_a_command() {
    let node = node_with_locks();
    for place in [Place::NoTerminal, Place::Terminal] {
        let job = "trap 'echo yes >reloaded' HUP; setsid sh step & until [ -e reloaded ]; do sleep 0.1; done; exit 0";
        let run = Run::start(&node, place, "--leave-daemons", job, true);
        run.line("step.pid");
        run.signal("lock", Signal::HUP);
        assert_eq!(run.line("code"), "0");
        let daemon = run.process("step").expect("the daemon goes on");
        kill_process_group(daemon, Signal::KILL).unwrap();
    }
}
