//! The steps that a workflow's function begins: each matches a recorded one, or is new.

use std::borrow::Cow;

use super::children::{self, Child};
use super::decision::Letter;
use super::entry::{Entry, Kind, fingerprint};
use super::journal::{MAX_RUN_BYTES, MAX_STEPS, Resend};
use super::replay::{Call, Replay, attempt, blame, bug, mismatch, reading, with};
use super::runs::Token;
use super::source_hash;
use crate::http::{Request, Response, terms::is_term};
use crate::mail::{Destination, Message};
use crate::object::{call, json::shown, machine, pending::wire, post};
use crate::{Failure, codes};

/// The number of a step that was begun after a fault, and never settles.
pub const NEVER: usize = MAX_STEPS;
const MAX_PATCHES: usize = 256;

impl Replay {
    /// Whether the function has begun it, and not seen its outcome.
    pub(super) fn is_pending(&self, step: usize) -> bool {
        self.calls.contains_key(&step) || self.waits.has(step)
    }

    fn next_number(&self) -> usize {
        let count = self.turn().journal.step_count();
        self.next_recorded().unwrap_or(count + self.backlog.len())
    }

    /// Matches a step with the next recorded one, if there is any. Gives its time, whether it has ended, and
    /// whether it was stopped.
    fn repeat(&mut self, new: &Entry) -> Result<Option<(Option<u64>, bool, bool)>, Failure> {
        let Some(step) = self.next_recorded() else { return Ok(None) };
        let old: Cow<'_, Entry> = reading(|at| self.turn().journal.entry(at, step))?;
        let state = (old.due_ms, old.end.is_some(), old.is_stopped);
        if !old.is_like(new) && old.describe() != new.describe() {
            return Err(self.differs(step, &format!("is now {}", new.describe())));
        } else if !old.is_like(new) {
            let (old, new) = (old.detail(), new.detail());
            let now = format!("now has another target\nit was {old:?}, and is now {new:?}");
            return Err(self.differs(step, &now));
        } else if old.due_ms.is_some() && new.due_ms.is_none() && old.may_time_out() {
            return Err(self.differs(step, "no longer has its time-out"));
        } else if old.due_ms.is_none() && new.due_ms.is_some() && old.is_pending() {
            let what = format!("step {}, {}, began without its time-out", step + 1, old.describe());
            self.edited.get_or_insert(what);
        } else if old.hash != new.hash {
            let what = format!("step {}, {}, now has other arguments", step + 1, old.describe());
            if old.code == source_hash() {
                return Err(mismatch(what + NOT_DETERMINISTIC));
            }
            self.note_edit(new);
            self.edited.get_or_insert(what);
        }
        self.begun = step + 1;
        Ok(Some(state))
    }

    fn append(&mut self, entry: Entry, letter: Option<Letter>) -> Result<(), Failure> {
        let (step, turn) = (self.next_number(), self.turn());
        let bytes = if turn.journal.pages.is_some() { turn.journal.size() } else { 0 };
        if step >= MAX_STEPS || bytes > MAX_RUN_BYTES {
            let message = format!(
                "its journal is full with {step} steps and {bytes} bytes; the limits are {MAX_STEPS} \
                 and {MAX_RUN_BYTES}: begin a new one with `wf.restart`"
            );
            return Err(Failure::new(codes::UNWRITABLE, message));
        }
        self.backlog_bytes += letter.as_ref().map_or(0, |letter| letter.parts[1].len());
        self.backlog.push_back((entry, letter));
        self.begun = step + 1;
        Ok(())
    }

    fn with_token<R>(&self, step: usize, work: impl FnOnce(&[u8], &[u8]) -> R) -> R {
        call::with(|call| {
            let (of, id) = (call.object.scope.name, self.turn().journal.id);
            work(&Token { of, id, step, name: &self.name }.encode(), call.object.key.as_bytes())
        })
    }

    fn send(
        &mut self,
        mut entry: Entry,
        message: Message<'_>,
        check: &dyn Fn() -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let (step, recorded) = (self.next_number(), self.repeat(&entry)?);
        let (is_recorded, is_stopped) = (recorded.is_some(), matches!(recorded, Some((.., true))));
        let identity = self.identify(&entry, message);
        let is_http = entry.kind == Kind::Http;
        self.calls.insert(step, Call { is_http, is_stopped, stop: None });
        let turn = self.turn();
        let parts = |token: &[u8], from: &[u8]| {
            self.parts(identity, &entry, message.with_sender(from).with_token(token))
        };
        let to = message.to;
        let letter =
            || Letter { step: Some(step), to: to.into(), parts: self.with_token(step, parts) };
        if is_recorded {
            let is_due = turn.journal.turns.trapped.get(&step) == Some(&Resend::Due);
            let bytes = || turn.decision.letters.iter().map(|it| it.parts[1].len()).sum::<usize>();
            if is_due && turn.decision.letters.len() < turn.most.0 && bytes() < turn.most.1 {
                let letter = letter();
                self.turn_mut().decision.letters.push(letter);
            }
            return Ok(step);
        }
        let fits = |token: &[u8], from: &[u8]| message.with_sender(from).with_token(token).check();
        if let Err(failure) = check().and_then(|()| self.with_token(step, fits)) {
            let (step, what) = (step + 1, entry.describe());
            return Err(bug(format!("step {step}, {what}, cannot be sent: {}", failure.message)));
        }
        let letter = letter();
        entry.code = source_hash();
        self.append(entry, Some(letter))?;
        Ok(step)
    }

    /// A recorded wait keeps its time.
    fn wait(&mut self, entry: Entry) -> Result<usize, Failure> {
        let (step, signal) =
            (self.next_number(), (entry.kind == Kind::Signal).then(|| entry.target.clone()));
        let (due_ms, has_ended) = match self.repeat(&entry)? {
            Some((due_ms, has_ended, _)) => (due_ms, has_ended),
            None => (entry.due_ms, self.append(entry, None).map(|()| false)?),
        };
        self.waits.add(step, self.seen, signal, due_ms, has_ended);
        Ok(step)
    }

    fn patched(&mut self, name: &str) -> Result<bool, Failure> {
        let is_taken = self.patches.iter().any(|(_, patch)| patch == name);
        if self.asked_patches.iter().any(|asked| asked == name) {
            return Ok(is_taken);
        }
        self.asked_patches.push(name.to_owned());
        if is_taken || self.next_recorded().is_some() {
            return Ok(is_taken);
        }
        if self.patches.len() >= MAX_PATCHES {
            let message = format!("a run takes at most {MAX_PATCHES} patches: remove old ones");
            return Err(Failure::new(codes::UNWRITABLE, message));
        }
        let step = self.next_number();
        self.append(Entry::new(Kind::Patch, name), None)?;
        self.patches.push((step, name.to_owned()));
        Ok(true)
    }
}

const NOT_DETERMINISTIC: &str = ", although the code is the same: a workflow must depend only on \
    its arguments and its steps, and not on a variable outside it";

fn begin(work: impl FnOnce(&mut Replay) -> Result<usize, Failure>) -> usize {
    attempt(work).unwrap_or_else(|| {
        with(|replay| replay.place).inspect(|at| blame(&format!("{}:{}", at.file(), at.line())));
        NEVER
    })
}

/// Begins a message to a keyspace, and gives the step's number.
pub fn call(to: Destination<'_>, key: &[u8], payload: &[u8]) -> usize {
    let payload = &*wire::outgoing(to, payload);
    let key_text = String::from_utf8_lossy(key);
    let mut entry = match to {
        Destination::Keyspace(name) => {
            Entry::new(Kind::Call, &format!("{}/{}", shown(name), shown(&key_text)))
        }
        _ => Entry::new(Kind::Call, shown(&key_text)),
    };
    // A plugin without objects has commands of another form.
    let is_name =
        |name: &&str| name.chars().all(|one| one.is_alphanumeric() || "_.$".contains(one));
    let method = str::from_utf8(machine::split(payload).0).ok().filter(is_name);
    entry.method = shown(method.unwrap_or("send")).to_owned();
    entry.hash = fingerprint(key, payload);
    begin(|replay| replay.send(entry, Message::new(to, key, payload), &|| Ok(())))
}

/// Begins a request to an endpoint.
pub fn http(endpoint: &str, request: &Request) -> usize {
    let (to, (key, payload)) = (Destination::Endpoint(endpoint), request.encode());
    let method = shown(&String::from_utf8_lossy(&key)).to_owned();
    // A version may change a request's key and limits under a run.
    let hash = if request.headers.iter().any(|(name, _)| is_term(name)) {
        let mut plain = request.clone();
        plain.headers.retain(|(name, _)| !is_term(name));
        fingerprint(&key, &plain.encode().1)
    } else {
        fingerprint(&key, &payload)
    };
    let entry = Entry { method, hash, ..Entry::new(Kind::Http, shown(endpoint)) };
    let check = || post::check_request(to, request);
    begin(|replay| replay.send(entry, Message::new(to, &key, &payload), &check))
}

/// Begins a run of this name under an object's key. `start` is its workflow in the form of a method's call.
pub fn child(key: &str, name: &str, start: &[u8]) -> usize {
    let start = &*wire::outgoing(Destination::Own, start);
    let workflow = String::from_utf8_lossy(machine::split(start).0);
    let entry = Entry {
        method: shown(&workflow).to_owned(),
        hash: fingerprint(key.as_bytes(), start),
        is_child: true,
        ..Entry::new(Kind::Call, &format!("{}/{}", shown(key), shown(name)))
    };
    begin(|replay| {
        let of = workflow.split_once('.').map_or("", |(of, _)| of);
        let parent = |token: &[u8], _: &[u8]| String::from_utf8_lossy(token).into_owned();
        let child = Child::new(of, name, replay.with_token(replay.next_number(), parent));
        let is_resumed =
            replay.turn().journal.turns.resumed_children.contains(&replay.next_number());
        let order = if is_resumed { children::AGAIN } else { children::START };
        let payload = [&child.message(order)?, start].concat();
        let message = Message::new(Destination::Own, key.as_bytes(), &payload);
        let step = replay.send(entry, message, &|| Ok(()))?;
        let parts = [key.into(), child.message(children::STOP)?, Vec::new()];
        let stop = Letter { step: None, to: Destination::Own.into(), parts };
        replay.calls.entry(step).and_modify(|call| call.stop = Some(stop));
        Ok(step)
    })
}

/// The last response to a request whose outcome the function has seen to be unknown.
pub fn last_response(step: usize) -> Option<Response> {
    attempt(|replay| {
        let journal = &replay.turn().journal;
        if replay.calls.contains_key(&step) || step >= journal.step_count() {
            return Ok(None);
        }
        let entry = reading(|at| journal.entry(at, step))?;
        Ok(entry.last_response.as_ref().and_then(|data| Response::decode(&data.0).ok()))
    })?
}

/// Begins a sleep.
pub fn sleep(due_ms: u64) -> usize {
    begin(|replay| replay.wait(Entry { due_ms: Some(due_ms), ..Entry::new(Kind::Sleep, "") }))
}

/// Begins a wait for a signal. At its time it is done without an answer.
pub fn wait(signal: &str, due_ms: Option<u64>) -> usize {
    begin(|replay| replay.wait(Entry { due_ms, ..Entry::new(Kind::Signal, signal) }))
}

/// Begins a sleep that the function can [release](super::choice::release).
pub fn until(due_ms: Option<u64>) -> usize {
    let entry = Entry { due_ms, method: "until".to_owned(), ..Entry::new(Kind::Sleep, "") };
    begin(|replay| replay.wait(entry))
}

/// Whether the run takes the newer code of this name.
pub fn patched(name: &str) -> bool {
    attempt(|replay| replay.patched(name)) == Some(true)
}

/// The run's name.
pub fn name() -> String {
    with(|replay| replay.name.clone())
}
