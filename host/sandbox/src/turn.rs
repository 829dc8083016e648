//! A workflow's turns: the query `$turn` on an instance that serves one run, and keeps its memory between calls.
//!
//! Such an instance only reads, and its decision counts once a command has stored it. So nothing replicated
//! depends on which instances a node keeps. `docs/plugin-abi.md` has the bytes.

use std::time::Instant;

use bytes::Bytes;

use super::engine::Place;
use super::error::{FailureKind, HostError, PluginFailure, PluginResult};
use super::executor::Executor;
use super::instance::{Ended, Instance, Visit};
use super::invocation::InvocationKind;
use super::limits::Limits;
use super::module::{ModuleHash, PluginModule};
use super::state::{Call, Entry, Job};
use super::storage::{Detached, PluginStorage};
use super::subject::LogSubject;
use super::tap::{Tap, TappedCall};

/// A call of a turn has this many times the fuel of a command.
pub const TURN_FUEL_FACTOR: u64 = 10;
/// Twice what the longest run needs. It ends a module that never decides.
const MAX_CALLS: usize = 200_000;
/// A rerun gives up a turn after this much fuel: a few seconds' worth.
const MAX_REPLAY_FUEL: u64 = 4_000_000_000;
const MARK: &[u8] = b"$turn ";
/// A turn's first request begins with this, and goes on with its nonce.
const FIRST_REQUEST: &[u8] = b"$turn n";
/// The SDK's codes for a query that it does not know.
const UNKNOWN_QUERY: [u32; 2] = [1_000_400, 1_000_404];

/// An instance between two turns.
pub struct Resident {
    instance: Instance,
    pub(super) module: ModuleHash,
    pub(super) limits: Limits,
    /// The fuel that it has used for its run, and that a replay would need again.
    pub(super) fuel: u64,
    /// Whether it has a suspended function. Otherwise it can serve any run, after a reset.
    pub(super) is_suspended: bool,
    _place: Option<Place>,
}

impl Resident {
    pub(super) fn memory_bytes(&self) -> usize {
        self.instance.memory_bytes()
    }
}

/// The result of a turn.
#[derive(Debug)]
#[non_exhaustive]
pub enum Taken {
    /// The bytes for the letter's callback.
    Decided {
        decision: Bytes,
        /// Whether it stops requests of its run.
        recalls: bool,
        /// Whether the function has returned.
        ends: bool,
    },
    /// The run needs no turn, or has passed its check. The text is a warning, if any.
    Nothing(String),
    /// The run cannot go on, for this reason.
    Fault(String),
    /// The module takes no turns, as one of an older SDK.
    Unknown,
}

/// The nonce of a turn's first request, and the bytes that name its run.
fn split_request(request: &[u8]) -> Option<(u64, &[u8])> {
    let (nonce, run) = request.strip_prefix(FIRST_REQUEST)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*nonce), run))
}

/// Whether a query is the first request of a turn.
pub(super) fn is_request(query: &[u8]) -> bool {
    split_request(query).is_some()
}

/// Whether a call's result asks for another call.
pub(super) fn goes_on(result: &PluginResult) -> bool {
    result.as_ref().is_ok_and(|response| matches!(response.strip_prefix(MARK), Some([b'm'])))
}

/// Whether a query and its response are those of a turn that holds its run. A check holds no run.
pub(super) fn holds(query: &[u8], response: &[u8]) -> bool {
    matches!(query.strip_prefix(MARK), Some([b'n' | b'm', ..]))
        && matches!(response.strip_prefix(MARK), Some([b'f', ..]))
}

/// A turn under way.
pub struct Turn<'m> {
    module: &'m PluginModule,
    limits: Limits,
    /// Its payload names the run.
    call: Call,
    mode: u8,
    nonce: u64,
    calls: usize,
    subject: LogSubject,
    token: Bytes,
    storage: Box<dyn PluginStorage>,
    resident: Option<Resident>,
    is_replay: bool,
    failure: Option<PluginFailure>,
}

impl<'m> Turn<'m> {
    /// `call` has the payload of the turn's letter, and no key. `nonce` must differ for each turn.
    pub fn new(
        (module, limits): (&'m PluginModule, Limits),
        call: Call,
        nonce: u64,
        storage: Box<dyn PluginStorage>,
    ) -> Self {
        let (subject, token, resident, calls, is_replay) = Default::default();
        let (mode, nonce) = (b'n', nonce.max(1));
        Turn {
            module,
            limits,
            call,
            mode,
            nonce,
            calls,
            subject,
            token,
            storage,
            resident,
            is_replay,
            failure: None,
        }
    }

    /// The turn that begins with the request in `call`.
    pub(super) fn of_request(
        plugin: (&'m PluginModule, Limits),
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Self {
        let (nonce, run) = split_request(&call.payload).unwrap_or_default();
        let payload = Bytes::copy_from_slice(run);
        Turn::new(plugin, Call { payload, ..call }, nonce, storage)
    }

    /// Names its log lines after the letter's sending key, key and token.
    #[must_use]
    pub fn named(self, from: &[u8], workflow: &[u8], token: Bytes) -> Self {
        Turn { subject: LogSubject::new(from, workflow), token, ..self }
    }

    /// Offers an instance of its module and limits.
    #[must_use]
    pub fn on(self, resident: Option<Resident>) -> Self {
        Turn { resident, ..self }
    }

    /// Only replays the run, in the executor's own place for an instance.
    ///
    /// # Errors
    /// If this node failed.
    pub fn check(&mut self, executor: &mut Executor) -> Result<Taken, HostError> {
        self.mode = b'c';
        let taken = self.go_on(&|| Ok(None), executor, None);
        self.resident = None;
        taken.map(|taken| taken.expect("it has no time limit"))
    }

    /// Works until the turn is over, or at most one call beyond a time.
    ///
    /// # Errors
    /// If this node failed, or all places for such instances are taken.
    pub fn advance(
        &mut self,
        executor: &mut Executor,
        until: Option<Instant>,
    ) -> Result<Option<Taken>, HostError> {
        let places = executor.places();
        self.go_on(&|| places.take().map(Some), executor, until)
    }

    /// Shows the turn, which must be over, to a tap. A turn only reads, so its storage is still as it was.
    pub fn show_to(&mut self, tap: &mut dyn Tap) {
        let is_armed = tap.is_armed();
        if !is_armed && self.failure.is_none() {
            return;
        }
        self.mode = b'n';
        let storage = std::mem::replace(&mut self.storage, Box::new(Detached));
        let job = self.job(storage);
        let (kind, fault) = (InvocationKind::Turn, self.failure.as_ref());
        let call = TappedCall { kind, fault, ..TappedCall::next_of(self.module, &job) };
        if is_armed {
            tap.before(&call);
        }
        tap.after(&call);
        self.storage = job.storage;
    }

    /// Takes the turn in the executor's own place for an instance. Gives the result of its last call, and its fuel.
    pub(super) fn replay(&mut self, _: &mut Executor) -> Result<(PluginResult, u64), HostError> {
        loop {
            let result = self.call_once(&|| Ok(None))?;
            let fuel = self.resident.as_ref().map_or(0, |resident| resident.fuel);
            if !goes_on(&result) || fuel > MAX_REPLAY_FUEL || self.calls >= MAX_CALLS {
                self.resident = None;
                return Ok((result, fuel));
            }
            self.read(result);
        }
    }

    /// Its storage, its instance if that is of further use, and whether it began on a clean one.
    pub fn finish(self) -> (Box<dyn PluginStorage>, Option<Resident>, bool) {
        (self.storage, self.resident, self.is_replay)
    }

    /// The executor is not used meanwhile.
    fn go_on(
        &mut self,
        place: &dyn Fn() -> Result<Option<Place>, HostError>,
        _: &mut Executor,
        until: Option<Instant>,
    ) -> Result<Option<Taken>, HostError> {
        while self.calls < MAX_CALLS {
            let result = self.call_once(place)?;
            if let Some(taken) = self.read(result) {
                return Ok(Some(taken));
            }
            if until.is_some_and(|until| Instant::now() >= until) {
                return Ok(None);
            }
        }
        Ok(Some(self.fault(PluginFailure::of(FailureKind::BadCall, "its turn has no end"))))
    }

    fn call_once(
        &mut self,
        place: &dyn Fn() -> Result<Option<Place>, HostError>,
    ) -> Result<PluginResult, HostError> {
        match self.ready(place).and_then(|()| self.visit()) {
            Ok(result) => Ok(result),
            Err(Ended::Plugin(failure)) => Ok(Err(failure)),
            Err(Ended::Host(error)) => Err(error),
        }
    }

    /// Leaves an instance that is suspended or clean.
    fn ready(&mut self, place: &dyn Fn() -> Result<Option<Place>, HostError>) -> Result<(), Ended> {
        if let Some(resident) = self.resident.as_mut().filter(|it| !it.is_suspended) {
            let image = self.module.origin().map_err(Ended::Host)?.image(&self.limits);
            match image.filter(|image| image.memory_bytes() == resident.memory_bytes()) {
                Some(image) => (_, resident.fuel) = (resident.instance.restore(image)?, 0),
                None => self.resident = None,
            }
        }
        if self.resident.is_none() {
            let (limits, module, place) = (self.limits, self.module, place().map_err(Ended::Host)?);
            let fuel_per_command = limits.fuel_per_command.saturating_mul(TURN_FUEL_FACTOR);
            let instance = Instance::alone(module, Limits { fuel_per_command, ..limits })?;
            let (module, fuel, is_suspended) = (module.hash(), 0, false);
            self.resident =
                Some(Resident { instance, module, limits, fuel, is_suspended, _place: place });
        }
        Ok(())
    }

    fn job(&self, storage: Box<dyn PluginStorage>) -> Job {
        let request = [MARK, &[self.mode], &self.nonce.to_be_bytes(), &self.call.payload].concat();
        let call = Call { payload: request.into(), ..self.call.clone() };
        let mut job = Job::new(Entry::Query, vec![call], storage);
        (job.fuel_limit, job.token) = (self.limits.fuel_per_command, self.token.clone());
        job.stored_call = Some(Box::new((0, self.subject.clone())));
        job
    }

    fn visit(&mut self) -> Result<PluginResult, Ended> {
        let storage = std::mem::replace(&mut self.storage, Box::new(Detached));
        let mut job = self.job(storage);
        let resident = self.resident.as_mut().expect("it is ready");
        let visit = resident.instance.visit(&mut job);
        (self.storage, self.calls) = (job.storage, self.calls + 1);
        resident.fuel += job.fuel;
        self.is_replay |= !resident.is_suspended;
        resident.is_suspended = false;
        match (visit.map_err(Ended::Host)?, job.results.pop()) {
            (Visit::Trapped(failure), _) => Err(Ended::Plugin(failure)),
            (_, result) => Ok(result.unwrap_or(Ok(Bytes::new()))),
        }
    }

    /// `None` if the turn goes on.
    fn read(&mut self, result: PluginResult) -> Option<Taken> {
        let response = match result {
            Ok(response) => response,
            Err(PluginFailure { kind: FailureKind::Failed, code, .. })
                if UNKNOWN_QUERY.contains(&code) =>
            {
                Bytes::new()
            }
            Err(failure) => return Some(self.fault(failure)),
        };
        let text = |text| String::from_utf8_lossy(text).into_owned();
        let (is_suspended, taken) = match response.strip_prefix(MARK) {
            // The instance has served another run, or another history of this one.
            Some([b's']) => (false, None),
            Some([b'm']) => {
                self.mode = b'm';
                (true, None)
            }
            Some([b'n', warning @ ..]) => (false, Some(Taken::Nothing(text(warning)))),
            Some([b'd', bits, decision @ ..]) => {
                let (decision, recalls, ends) =
                    (response.slice_ref(decision), bits & 2 != 0, bits & 4 != 0);
                (bits & 1 != 0, Some(Taken::Decided { decision, recalls, ends }))
            }
            Some([b'f', cause @ ..]) => {
                let (kind, message) = (FailureKind::Failed, text(cause));
                return Some(self.fault(PluginFailure { kind, code: 0, message }));
            }
            _ => (false, Some(Taken::Unknown)),
        };
        self.resident.iter_mut().for_each(|resident| resident.is_suspended = is_suspended);
        taken
    }

    fn fault(&mut self, failure: PluginFailure) -> Taken {
        self.resident = None;
        let job = self.job(Box::new(Detached));
        self.module.log().fault(&failure, Some((&job, &job.calls[0])));
        self.failure = Some(failure.clone());
        Taken::Fault(match failure.kind {
            FailureKind::Failed => failure.message,
            _ => failure.to_string(),
        })
    }
}
