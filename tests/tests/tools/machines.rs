//! Three machines with addresses of their own, started with the commands of `docs/addresses.md`.
//!
//! Each machine is a network namespace, joined to the others by a bridge in a fourth. All of them
//! belong to a new user namespace and end with their processes: the test needs no root, and
//! changes nothing in the network of the machine that runs it.

use std::{
    env,
    fs::{self, File},
    io::{BufRead, BufReader},
    process::{Child, Command, Output, Stdio},
    thread,
    time::Duration,
};

use raft_kv_tests::{binary, wait_for, workspace};
use tempfile::TempDir;

const SOON: Duration = Duration::from_secs(90);

/// A process that is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A network namespace with a working folder.
struct Machine {
    /// Keeps the namespace alive.
    holder: Process,
    folder: TempDir,
}

impl Machine {
    /// `unshare` is a command that runs its arguments in a new network namespace.
    fn create(mut unshare: Command) -> Self {
        unshare.args(["sh", "-c", "echo ready && exec cat"]);
        let child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut holder = Process(child.expect("unshare and nsenter are installed"));
        let mut line = String::new();
        BufReader::new(holder.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n", "this system does not allow user and network namespaces");
        Machine { holder, folder: TempDir::new().unwrap() }
    }

    fn switch() -> Self {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--net"]);
        let switch = Machine::create(unshare);
        switch.succeed("ip link add switch type bridge && ip link set switch up");
        switch
    }

    /// A machine at 10.0.0.`number`, connected to this switch.
    fn attach(&self, number: u8) -> Machine {
        let mut unshare = self.enter();
        unshare.args(["unshare", "--net"]);
        let machine = Machine::create(unshare);
        let (port, holder) = (format!("port{number}"), machine.holder.0.id());
        self.succeed(&format!("ip link add {port} type veth peer name eth0 netns {holder}"));
        self.succeed(&format!("ip link set {port} master switch up"));
        machine.succeed("ip link set lo up && ip link set eth0 up");
        machine.succeed(&format!("ip address add 10.0.0.{number}/24 dev eth0"));
        machine
    }

    fn enter(&self) -> Command {
        let mut path = vec![binary("raft-kv").parent().unwrap().to_owned()];
        path.extend(env::split_paths(&env::var_os("PATH").unwrap()));
        let mut command = Command::new("nsenter");
        command.env("PATH", env::join_paths(path).unwrap()).current_dir(self.folder.path());
        command.arg("--target").arg(self.holder.0.id().to_string());
        command.args(["--user", "--net", "--preserve-credentials"]);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.enter().args(["sh", "-c", line]).output().unwrap()
    }

    fn succeed(&self, line: &str) {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// Repeats a command until it succeeds and prints these words.
    fn wait_for_output(&self, line: &str, words: &str) {
        wait_for(format!("{line} to print {words:?}"), SOON, || {
            let output = self.run(line);
            let printed = String::from_utf8_lossy(&output.stdout).contains(words);
            (output.status.success() && printed).then_some(())
        });
    }

    fn start(&self, line: &str) -> Process {
        let log = File::create(self.folder.path().join("stderr")).unwrap();
        let line = format!("exec {line}");
        Process(self.enter().args(["sh", "-c", &line]).stderr(log).spawn().unwrap())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("stderr")).unwrap_or_default()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("--- stderr of a node ---\n{}", self.log());
        }
    }
}

/// The command that follows a comment in `docs/addresses.md`.
fn documented(comment: &str) -> String {
    let page = fs::read_to_string(workspace().join("docs/addresses.md")).unwrap();
    let mut lines = page.lines().skip_while(|line| line.strip_prefix("# ") != Some(comment));
    lines.nth(1).unwrap_or_else(|| panic!("the page has no command after {comment:?}")).to_owned()
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn three_machines_form_a_cluster_and_one_moves_while_the_majority_needs_it() {
    let switch = Machine::switch();
    let [one, two, three] = [1, 2, 3].map(|number| switch.attach(number));
    let _node1 = one.start(&documented("on 10.0.0.1"));
    let node2 = two.start(&documented("on 10.0.0.2"));
    let node3 = three.start(&documented("on 10.0.0.3"));
    two.wait_for_output(&documented("write from any machine"), "");
    two.wait_for_output(&documented("read from any machine"), "hello");

    drop((node2, node3));
    three.succeed("ip address flush dev eth0 && ip address add 10.0.0.13/24 dev eth0");
    let mut forgetful = three.start("raft-kv --node-id node3");
    let ended = wait_for("loopback to be refused", SOON, || forgetful.0.try_wait().unwrap());
    assert_eq!(ended.code(), Some(2), "{}", three.log());
    let _node3 = three.start(&documented("on the third machine, now at 10.0.0.13"));
    two.wait_for_output(&documented("show the addresses"), "10.0.0.13:5001");
    two.wait_for_output("raft-kv-client --endpoints http://10.0.0.1:5001 put moved yes", "");

    // The second node was down during the move.
    let _node2 = two.start(&documented("on 10.0.0.2"));
    two.wait_for_output("raft-kv-client --endpoints http://10.0.0.2:5001 node list", "10.0.0.13");
    two.wait_for_output("raft-kv-client --endpoints http://10.0.0.13:5001 get greeting", "hello");

    let four = switch.attach(4);
    let _node4 = four.start(&documented("on 10.0.0.4"));
    one.wait_for_output("raft-kv-client --endpoints http://10.0.0.4:5001 get moved", "yes");
}
