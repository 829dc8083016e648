//! The tool's side of the test kit in `sdk/typescript/testing`: keyspaces in memory, driven by lines of
//! JSON. The tool writes the other side into each project, so the two are always of one version.

mod keyspace;
mod mail;
mod outbox;
mod report;
mod turns;
mod version;

use std::{
    collections::BTreeMap,
    io::{self, BufRead, Write},
    path::PathBuf,
    rc::Rc,
};

use raft_kv_sandbox::{PluginEngine, Residents};
use raft_kv_topology::transaction::MAX_CALLS;
use serde::Deserialize;
use serde_json::{Value, json};

use self::keyspace::{Activation, Keyspace, MethodCall, WebhookCall};
use self::mail::{Ending, Letter};
use self::outbox::Errand;
use self::report::Report;
use self::turns::Turns;
use self::version::Version;

/// Both last as long as the process of a test file.
const MAX_KEYSPACES: usize = 100_000;
const MAX_VERSIONS: usize = 100;

/// An error is thrown in the test, as text.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Versions and keyspaces are named by their places.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Request {
    Load(PathBuf),
    /// A keyspace with this version and time.
    Create(usize, u64),
    Act(usize, Action),
    Transact(usize, Vec<MethodCall>),
    Outbox(usize, Errand),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Call(MethodCall),
    Webhook(WebhookCall),
    /// One of the SDK's queries without a routing key, such as `$show`.
    Inspect(String, Value),
    /// Finishes a gradual step, and advances.
    RunFor(u64),
    /// Lets time pass, and fires the timers.
    Advance(u64),
    /// A message from the keyspace of this name, or from its own if that is empty.
    Handle(String, Box<Letter>),
    Callback(Box<Letter>, Ending),
    Activate(usize, Activation),
    /// Runs a node's record, whose rows then replace the keyspace's.
    Replay(PathBuf),
}

/// Answers each line of `input` with one line, until it ends.
///
/// # Errors
/// If a line cannot be read or written.
pub fn serve(
    mut engine: PluginEngine,
    input: impl BufRead,
    mut output: impl Write,
) -> io::Result<()> {
    // That limit is in real time, on which no test should depend.
    engine.log_lines_per_second = u32::MAX;
    let (places, versions, keyspaces) = Default::default();
    let residents = Rc::new(Residents::new(&engine));
    let mut kit = Kit { engine, residents, places, versions, keyspaces, last_log_line: 0 };
    for line in input.lines() {
        let reply = kit.answer(&line?).map_err(|error| error.to_string());
        writeln!(output, "{}", serde_json::to_string(&reply)?)?;
        output.flush()?;
    }
    Ok(())
}

struct Kit {
    engine: PluginEngine,
    residents: Rc<Residents>,
    places: BTreeMap<PathBuf, usize>,
    versions: Vec<Rc<Version>>,
    keyspaces: Vec<Keyspace>,
    last_log_line: u64,
}

impl Kit {
    fn answer(&mut self, line: &str) -> Result<Value> {
        let request = serde_json::from_str(line);
        match request.map_err(|error| format!("the test kit got a wrong value: {error}"))? {
            Request::Load(path) => {
                let place = self.load(path)?;
                Ok(json!({ "module": place, "interface": self.versions[place].description }))
            }
            Request::Create(version, time_ms) => {
                check_room("keyspaces", self.keyspaces.len(), MAX_KEYSPACES)?;
                let version = version_at(&self.versions, version)?;
                let turns = Turns::new(Rc::clone(&self.residents));
                self.keyspaces.push(Keyspace::new(self.engine.clone(), turns, version, time_ms));
                Ok(json!(self.keyspaces.len() - 1))
            }
            Request::Act(keyspace, action) => Ok(json!(self.act(keyspace, action, true)?)),
            Request::Transact(keyspace, calls) => Ok(json!(self.transact(keyspace, calls)?)),
            Request::Outbox(keyspace, errand) => self
                .keyspaces
                .get_mut(keyspace)
                .ok_or("there is no such keyspace")?
                .run_errand(errand),
        }
    }

    fn load(&mut self, path: PathBuf) -> Result<usize> {
        if let Some(place) = self.places.get(&path) {
            return Ok(*place);
        }
        check_room("versions", self.versions.len(), MAX_VERSIONS)?;
        let version = Version::load(&self.engine, &path)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        self.versions.push(Rc::new(version));
        self.places.insert(path, self.versions.len() - 1);
        Ok(self.versions.len() - 1)
    }

    /// Reports on each call up to the first that fails, which undoes all of them.
    fn transact(&mut self, keyspace: usize, calls: Vec<MethodCall>) -> Result<Vec<Report>> {
        let count = calls.len();
        if !(1..=MAX_CALLS).contains(&count) {
            return Err(
                format!("the transaction has {count} calls, and takes 1 to {MAX_CALLS}").into()
            );
        }
        let before =
            self.keyspaces.get(keyspace).ok_or("there is no such keyspace")?.storage.clone();
        let mut reports = Vec::new();
        for (call, place) in calls.into_iter().zip(1..) {
            match self.act(keyspace, Action::Call(call), place == count) {
                Ok(report) if report.failure.is_none() => reports.push(report),
                failed => {
                    self.keyspaces[keyspace].storage = before;
                    self.keyspaces[keyspace].turns.asked.clear();
                    for letter in reports.iter().flat_map(|report: &Report| &report.sent) {
                        self.keyspaces[keyspace].outbox.end(letter.number, false);
                    }
                    reports.iter_mut().for_each(Report::withdraw);
                    reports.push(failed?);
                    break;
                }
            }
        }
        Ok(reports)
    }

    fn act(&mut self, keyspace: usize, action: Action, commits: bool) -> Result<Report> {
        let keyspace = self.keyspaces.get_mut(keyspace).ok_or("there is no such keyspace")?;
        let done = match action {
            Action::Call(call) => keyspace.call(call),
            Action::Webhook(call) => keyspace.webhook(call),
            Action::Inspect(query, request) => keyspace.inspect(&query, &request),
            Action::RunFor(time_ms) => keyspace.run_for(time_ms),
            Action::Advance(time_ms) => keyspace.advance(time_ms),
            Action::Handle(source, letter) => keyspace.handle(&source, *letter),
            Action::Callback(letter, ending) => keyspace.call_back(*letter, ending),
            Action::Replay(path) => keyspace.replay(&path),
            Action::Activate(version, activation) => {
                keyspace.activate(version_at(&self.versions, version)?, activation)
            }
        };
        let done =
            done.and_then(|()| if commits { keyspace.take_turns_unless_failed() } else { Ok(()) });
        let lines = self.engine.recent_lines.after(0, self.last_log_line);
        self.last_log_line = lines.last().map_or(self.last_log_line, |line| line.sequence);
        let mut report = keyspace.take_report();
        report.log(lines);
        done.map(|()| report)
    }
}

fn version_at(versions: &[Rc<Version>], place: usize) -> Result<Rc<Version>> {
    Ok(Rc::clone(versions.get(place).ok_or("there is no such version")?))
}

fn check_room(what: &str, count: usize, most: usize) -> Result<()> {
    match count < most {
        true => Ok(()),
        false => Err(format!("a test file can have {most} {what}: split it").into()),
    }
}
