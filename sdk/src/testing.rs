//! A host for tests: runs a plugin natively, on data in memory, without a cluster.
//!
//! It follows the real host's rules: a command sees only its own slot; a failed command leaves no
//! trace; a scan does not see later writes; an ABI violation panics. It does not count fuel, and a
//! panic of the plugin is a panic of the test.
//!
//! `raft-kv-plugin test --compare` runs the same tests, and then replays their calls on the built
//! module in the real sandbox: both must give the same results. [`TestHost::replay`] runs a call that a node
//! has recorded.

mod command;
mod delivery;
mod endpoints;
mod events;
#[cfg(feature = "objects")]
mod objects;
mod outbox;
mod record;
mod replay;
mod slot;
mod transaction;
#[cfg(feature = "objects")]
mod turns;
mod wakes;

use std::collections::BTreeMap;
use std::marker::PhantomData;

use self::command::{Command, Effects, seed};
pub use self::events::Emitted;
#[cfg(feature = "objects")]
pub use self::objects::{TestObject, TestObjects, TestType};
use self::outbox::Outbox;
pub use self::outbox::{DeadLetter, Sent};
use self::record::Recorder;
pub use self::replay::Replayed;
pub use self::transaction::Aborted;
pub use crate::http::calls::EndpointSettings;
use crate::native::{Backend, DEFAULT_FUEL_LIMIT};
use crate::record::{Call, Entry, Mail};
use crate::{
    Context, Decode, Encode, Failure, Layout, Level, MAX_CALLER_LEN, MAX_CONFIG_LEN, Migrate,
    Migration, Place, Response, StateMachine, Typed, TypedMachine,
};

/// The keys and values of one slot.
pub type KeySpace = BTreeMap<Vec<u8>, Vec<u8>>;

/// A test host does not know the name or the version of its plugin.
const UNNAMED: Migration<'static> =
    Migration { is_upgrade: true, from_name: "", from_version: "", to_name: "", to_version: "" };

/// An in-memory shard. Its log index rises by one per entry, and only the test advances its time.
///
/// ```
/// # use raft_kv_sdk::{Context, Failure, QueryContext, Response, StateMachine, testing::TestHost};
/// # struct Machine;
/// # impl StateMachine for Machine {
/// #     fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
/// #         Ok(format!("{} at {}", String::from_utf8_lossy(command), context.log_index()).into())
/// #     }
/// #     fn query(_: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
/// #         Ok(Response::empty())
/// #     }
/// # }
/// let mut host = TestHost::<Machine>::new();
/// assert_eq!(host.apply(b"one"), Ok(b"one at 1".to_vec()));
/// assert_eq!(host.apply(b"two"), Ok(b"two at 2".to_vec()));
/// ```
pub struct TestHost<M> {
    slots: BTreeMap<u32, KeySpace>,
    slot: u32,
    key: Vec<u8>,
    caller: Option<String>,
    config: Vec<u8>,
    log_index: u64,
    generation: u64,
    fuel_limit: u64,
    time_ms: u64,
    logs: Vec<(Level, String)>,
    events: Vec<Emitted>,
    outbox: Outbox,
    mocks: delivery::Mocks,
    /// That of the next call, if it is a message or a callback.
    origin: Option<Vec<u8>>,
    wake_times: BTreeMap<u32, u64>,
    /// For each slot whose last wake failed, the time of the next attempt.
    retry_times: BTreeMap<u32, u64>,
    /// The layout of the last successful migration.
    layout: Layout,
    transaction: Option<transaction::Open>,
    record: Option<Recorder>,
    machine: PhantomData<fn() -> M>,
}

impl<M: StateMachine> TestHost<M> {
    /// An empty shard at log index 0 and time 0; commands go to slot 0, with the routing key `key` and
    /// no caller.
    #[must_use]
    pub fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            slot: 0,
            key: b"key".to_vec(),
            caller: None,
            config: Vec::new(),
            log_index: 0,
            generation: 0,
            fuel_limit: DEFAULT_FUEL_LIMIT,
            time_ms: 0,
            logs: Vec::new(),
            events: Vec::new(),
            outbox: Outbox::default(),
            mocks: delivery::Mocks::default(),
            origin: None,
            wake_times: BTreeMap::new(),
            retry_times: BTreeMap::new(),
            layout: Layout::new(1, &[]),
            transaction: None,
            record: Recorder::begin(std::any::type_name::<M>()),
            machine: PhantomData,
        }
    }

    /// Applies one command, alone in its log entry, and gives its response or failure.
    pub fn apply(&mut self, command: &[u8]) -> Result<Vec<u8>, Failure> {
        self.log_index += 1;
        let result = self.run(Entry::Apply, 0, command, |context| M::apply(context, command));
        self.take_turns();
        result
    }

    #[cfg(not(feature = "objects"))]
    fn take_turns(&mut self) {}

    /// Applies many commands that share one log entry, as the real host merges them.
    pub fn apply_entry<C: AsRef<[u8]>>(&mut self, commands: &[C]) -> Vec<Result<Vec<u8>, Failure>> {
        self.log_index += 1;
        let positioned = (0..).zip(commands);
        positioned
            .map(|(position, command)| {
                let command = command.as_ref();
                self.run(Entry::Apply, position, command, |context| M::apply(context, command))
            })
            .collect()
    }

    /// Answers one query.
    pub fn query(&mut self, request: &[u8]) -> Result<Vec<u8>, Failure> {
        self.run(Entry::Query, 0, request, |context| M::query(context, request))
    }

    /// Sets the routing key of the commands and queries that follow. The slot stays the same, as it
    /// does for some keys on a cluster: a test finds a plugin that mixes up their data. `with_key`
    /// still accepts only a key with the same `{tag}`, or one that the command found in the key of a scanned row.
    ///
    /// # Panics
    /// If the key is empty: a node refuses that.
    pub fn set_key(&mut self, key: impl AsRef<[u8]>) {
        assert!(!key.as_ref().is_empty(), "a routing key has at least one byte");
        self.key = key.as_ref().to_vec();
    }

    /// Sets the user who sends the commands and queries that follow; `None` as on a node without users.
    ///
    /// # Panics
    /// If the name is not 1 to [`MAX_CALLER_LEN`] ASCII characters: a node has no such user.
    pub fn set_caller(&mut self, name: Option<&str>) {
        let is_valid = |name: &str| name.is_ascii() && (1..=MAX_CALLER_LEN).contains(&name.len());
        assert!(name.is_none_or(is_valid), "a caller has 1 to {MAX_CALLER_LEN} ASCII characters");
        self.caller = name.map(str::to_owned);
    }

    /// Sets the configuration of the commands, queries and migrations that follow. It is empty at first.
    ///
    /// # Panics
    /// If it is longer than [`MAX_CONFIG_LEN`]: a node refuses that.
    pub fn set_config(&mut self, config: impl AsRef<[u8]>) {
        let config = config.as_ref();
        assert!(
            config.len() <= MAX_CONFIG_LEN,
            "a configuration has at most {MAX_CONFIG_LEN} bytes"
        );
        self.config = config.to_vec();
    }

    /// Sets the [limit](crate::QueryContext::fuel_limit) that the plugin is told. At first it is that of a new
    /// keyspace, 2,000,000,000. The test host counts no fuel.
    pub fn set_fuel_limit(&mut self, fuel: u64) {
        self.fuel_limit = fuel;
        if let Some(record) = &mut self.record {
            record.note_fuel_limit(fuel);
        }
    }

    /// Selects the slot for the calls that follow.
    pub fn set_slot(&mut self, slot: u32) {
        self.slot = slot;
    }

    /// Sets the replicated time. It may go back, as when an operator sets a shard's time.
    pub fn set_time_ms(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
    }

    /// Advances the replicated time by `ms` milliseconds. Wakes stay pending, as on a busy node;
    /// [`run_for_ms`](Self::run_for_ms) sends them.
    pub fn advance_ms(&mut self, ms: u64) {
        self.time_ms += ms;
    }

    /// The replicated time in milliseconds.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Changes the generation and lets the log index skip ahead, as a restore does. To lose writes as well,
    /// put older rows into [`stored`](Self::stored).
    pub fn begin_generation(&mut self) {
        self.generation += 1;
        self.log_index += 1 << 32;
    }

    /// Sets the index of the last entry, so that the next one follows it. It may go back, as when a
    /// slot moves to a shard with a shorter log.
    pub fn set_log_index(&mut self, log_index: u64) {
        self.log_index = log_index;
    }

    /// Index of the last entry.
    #[must_use]
    pub fn log_index(&self) -> u64 {
        self.log_index
    }

    /// The rows of the current slot. Tests may change them, to simulate the state of an older
    /// version of the plugin.
    pub fn stored(&mut self) -> &mut KeySpace {
        self.slots.entry(self.slot).or_default()
    }

    /// The lines that the plugin has logged so far.
    #[must_use]
    pub fn logs(&self) -> &[(Level, String)] {
        &self.logs
    }

    /// Runs the steps from layout `from` to layout `to` on the slot in use, up or down, as a switch
    /// between two versions does. A failure leaves the slot as it was. A
    /// [gradual step](crate::Step::gradual) only begins, and wakes advance it.
    pub fn migrate_layout(&mut self, layout: &Layout, from: u32, to: u32) -> Result<(), Failure> {
        if from == to {
            self.log_index += 1;
            self.layout = *layout;
            return Ok(());
        }
        let request = Migration { is_upgrade: from < to, ..UNNAMED }.request();
        self.carry_over(layout, &format!("{request}from-layout={from}\nto-layout={to}\n"))
    }

    /// Converts the slot in use from the data of another plugin. A failure leaves it as it was.
    pub fn take_over(
        &mut self,
        layout: &Layout,
        from_name: &str,
        from_version: &str,
    ) -> Result<(), Failure> {
        self.carry_over(layout, &Migration { from_name, from_version, ..UNNAMED }.request())
    }

    fn carry_over(&mut self, layout: &Layout, request: &str) -> Result<(), Failure> {
        self.log_index += 1;
        let migrate = |context: &mut Context<'_>| {
            layout.migrate(context, request.as_bytes())?;
            Ok(Response::empty())
        };
        self.run(Entry::Migrate, 0, request.as_bytes(), migrate)?;
        self.layout = *layout;
        Ok(())
    }

    fn run(
        &mut self,
        entry: Entry,
        mut position: u32,
        input: &[u8],
        work: impl FnOnce(&mut Context<'_>) -> Result<Response, Failure>,
    ) -> Result<Vec<u8>, Failure> {
        let has_client = matches!(entry, Entry::Apply | Entry::Query);
        if !has_client || self.origin.is_some() {
            self.check_no_transaction();
        }
        if let Some(open) = &mut self.transaction {
            (self.log_index, position) = (open.log_index, open.admit(self.key.len() + input.len()));
        }
        let place =
            Place { log_index: self.log_index, time_ms: self.time_ms, slot: self.slot, position };
        let stored = self.slots.entry(self.slot).or_default();
        if let Some(record) = &mut self.record {
            record.note(self.slot, stored);
        }
        let call = Call {
            entry,
            slot: self.slot,
            slots: 0,
            index: self.log_index,
            time_ms: self.time_ms,
            position,
            generation: self.generation,
            seed: if entry == Entry::Query { crate::random::NO_SEED } else { seed(place) },
            input: input.to_vec(),
            key: if has_client { self.key.clone() } else { Vec::new() },
            caller: self.caller.clone().filter(|_| has_client),
            config: self.config.clone(),
            mail: self.origin.take().map(|origin| Mail { origin, hops: 1, ..Mail::default() }),
            turn_seed: None,
        };
        let load = self.outbox.load(self.slot).clone();
        let mut command = Command::new(&call, self.fuel_limit, stored, &mut self.logs, load);
        let result = {
            let mut context = Context::new(Backend::new(&mut command), None);
            let prepared = if has_client { self.layout.prepare(&mut context) } else { Ok(()) };
            prepared.and_then(|()| work(&mut context)).map(Response::into_vec)
        };
        let has_met_full_outbox = command.has_met_full_outbox;
        let effects = command.end(result.is_ok());
        if let Some(record) = self.record.as_mut().filter(|_| !has_met_full_outbox) {
            record.ran(call, effects.outcome(&result));
        }
        if let (Some(open), Err(failure)) = (&mut self.transaction, &result) {
            open.fail(position, failure);
        }
        if entry == Entry::Wake && result.is_ok() {
            self.wake_times.remove(&self.slot);
        }
        self.keep(effects);
        result
    }

    /// Takes the wake time, the events and the messages of a call in the slot in use.
    fn keep(&mut self, effects: Effects) {
        if let Some(time_ms) = effects.wake_ms {
            let pending = self.wake_times.entry(self.slot).or_insert(time_ms);
            *pending = time_ms.min(*pending);
        }
        self.events.extend(effects.events);
        effects.sent.into_iter().for_each(|sent| self.outbox.push_new(sent));
    }
}

impl<M: StateMachine + Migrate> TestHost<M> {
    /// Migrates the current slot, as the host does each slot that has data. A failure leaves it
    /// unchanged.
    pub fn migrate(&mut self, migration: &Migration<'_>) -> Result<(), Failure> {
        self.log_index += 1;
        let request = migration.request();
        let request = request.as_bytes();
        let migrate =
            |context: &mut Context<'_>| M::migrate(context, migration).map(|()| Response::empty());
        self.run(Entry::Migrate, 0, request, migrate).map(drop)
    }
}

impl<M: TypedMachine> TestHost<Typed<M>> {
    /// Applies one command, written in the machine's format, and reads its reply.
    ///
    /// # Panics
    /// If the command cannot be written, or the reply not be read.
    pub fn send(&mut self, command: &M::Command) -> Result<M::Reply, Failure>
    where
        M::Format: Encode<M::Command> + Decode<M::Reply>,
    {
        let command = written::<M::Format, _>(command);
        self.apply(&command).map(|reply| read::<M::Format, _>(&reply))
    }

    /// Answers one query, written in the machine's format, and reads the answer.
    ///
    /// # Panics
    /// If the query cannot be written, or the answer not be read.
    pub fn ask(&mut self, query: &M::Query) -> Result<M::Answer, Failure>
    where
        M::Format: Encode<M::Query> + Decode<M::Answer>,
    {
        let query = written::<M::Format, _>(query);
        self.query(&query).map(|answer| read::<M::Format, _>(&answer))
    }
}

fn written<F: Encode<T>, T>(message: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    F::encode(message, &mut bytes).expect("the message can be written");
    bytes
}

fn read<F: Decode<T>, T>(bytes: &[u8]) -> T {
    F::decode(bytes).expect("the answer can be read")
}

impl<M: StateMachine> Default for TestHost<M> {
    fn default() -> Self {
        Self::new()
    }
}
