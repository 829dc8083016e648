//! A test's keyspace: one slot in memory, and a time that moves only on request.

use std::{mem, path::Path, rc::Rc};

use bytes::Bytes;
use raft_kv_engine::{LocalSwitch, limits_of};
use raft_kv_interface::Kind;
use raft_kv_proto::object::method_call;
use raft_kv_sandbox::{
    Call, Executor, FailureKind, Invocation, InvocationKind, MemoryStorage, Outgoing, PluginEngine,
    PluginFailure, PluginResult, PluginStorage, QueryResult, Reuse, Seed,
};
use raft_kv_sdk::record::Record;
use raft_kv_storage::Allowance;
use raft_kv_topology::{
    fuel_advice::{self, ANY_ACTIVATION},
    mail::{Failure, Outcome, origin_of_callback, origin_of_message},
    meta::NEW_KEYSPACE_FUEL,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Ending, Letter, Report, Result, Turns, Version,
    mail::Hex,
    outbox::{Errand, Outbox},
};
use crate::commands::{Command, SLOT};
use crate::replay::{self, Replay};
use crate::wakes::Wakes;

/// Ends a timer that keeps setting itself within seconds.
const MAX_WAKES_IN_A_ROW: usize = 10_000;
const MAX_TURNS_IN_A_ROW: usize = 100_000;
/// The first byte of the SDK's row for a request that its run has stopped.
const RECALLED: u8 = 14;

#[derive(Deserialize)]
pub(super) struct MethodCall {
    key: String,
    caller: Option<String>,
    method: String,
    arguments: String,
    user: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct WebhookCall {
    key: String,
    method: String,
    /// Its name and headers.
    head: Value,
    body: Hex,
}

/// A command as a node wraps it for an end user or a webhook.
fn from_web(head: &Value, command: Command) -> Command {
    let payload = [format!("$web {head}\n").as_bytes(), &command.payload].concat().into();
    Command { caller: Some("$web".into()), payload, ..command }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Activation {
    config: String,
    fuel: u64,
    memory_bytes: u64,
    allow_breaking: bool,
    /// Whether a gradual step runs to its end.
    finish: bool,
}

pub(super) struct Keyspace {
    engine: PluginEngine,
    version: Rc<Version>,
    allowance: Allowance,
    config: Bytes,
    pub(super) storage: MemoryStorage,
    pub(super) turns: Turns,
    pub(super) outbox: Outbox,
    wakes: Wakes,
    index: u64,
    time_ms: u64,
    report: Report,
}

impl Keyspace {
    pub(super) fn new(
        engine: PluginEngine,
        turns: Turns,
        version: Rc<Version>,
        time_ms: u64,
    ) -> Self {
        let (allowance, config, storage, wakes, report) = Default::default();
        Keyspace {
            engine,
            version,
            allowance,
            config,
            storage,
            turns,
            outbox: Outbox::default(),
            wakes,
            index: 0,
            time_ms,
            report,
        }
    }

    pub(super) fn take_report(&mut self) -> Report {
        self.report.time_ms = self.time_ms;
        self.report.wake_ms = self.wakes.next_ms(&self.storage, self.time_ms);
        let prefix = [&SLOT.to_be_bytes()[..], &[RECALLED]].concat();
        let rows = self.storage.rows().range(prefix.clone()..);
        let tokens = rows.map_while(|(key, _)| key.strip_prefix(&prefix[..]));
        self.report.recalled = tokens.map(|token| Hex(token.to_vec().into())).collect();
        mem::take(&mut self.report)
    }

    pub(super) fn run_errand(&mut self, errand: Errand) -> Result<Value> {
        self.outbox.run(errand, self.time_ms)
    }

    pub(super) fn call(&mut self, call: MethodCall) -> Result<()> {
        let MethodCall { key, caller, method, arguments, user } = call;
        let mut command = Command {
            key: key.into(),
            caller: caller.map(Bytes::from),
            ..self.command(&method, &arguments)
        };
        if let Some(user) = user {
            command = from_web(&json!({ "user": user }), command);
        }
        let kind = self.version.interface.method(&method).map(|method| method.kind);
        self.invoke(
            &method,
            &command,
            kind == Some(Kind::Command)
                || method.starts_with("$cancel")
                || method.starts_with("$retry"),
        )
    }

    pub(super) fn webhook(&mut self, call: WebhookCall) -> Result<()> {
        let WebhookCall { key, method, head, body } = call;
        let payload = [method.as_bytes(), b" ", &body.0].concat().into();
        let command = Command { key: key.into(), payload, ..self.command(&method, "") };
        self.invoke(&method, &from_web(&json!({ "webhook": head }), command), true)
    }

    fn invoke(&mut self, method: &str, command: &Command, writes: bool) -> Result<()> {
        if command.key.is_empty() {
            let message = "an object's key must not be empty";
            self.report.failure =
                Some(json!({ "code": "invalid_argument", "status": 400, "message": message }));
            return Ok(());
        }
        let (mut result, is_costly) =
            if writes { self.apply(command, None)? } else { self.query(command)? };
        if is_costly && result.is_ok() {
            self.report.warn_of_fuel(&format!("the method {method}"), self.fuel());
        }
        if let Err(failure) = &mut result {
            fuel_advice::add(&mut failure.message, Some(method), || ANY_ACTIVATION.to_owned());
        }
        if result.as_ref().is_err_and(|failure| failure.kind != FailureKind::Failed) {
            let invocation = match writes {
                true => Invocation::new(InvocationKind::Command, command.call(self.index)),
                false => Invocation::new(InvocationKind::Query, self.query_call(command)),
            };
            let version = (&self.version.module, &limits_of(self.allowance));
            let storage = Box::new(self.storage.clone());
            self.report.backtrace = replay::backtrace(&self.engine, version, &invocation, storage)?;
        }
        self.report.answer(result);
        Ok(())
    }

    /// Answers with the report on a record, and goes on from the record's rows, time and configuration.
    pub(super) fn replay(&mut self, path: &Path) -> Result<()> {
        let replayed = replay::run(&self.engine, &self.version.module, Record::read(path)?)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let mut answer = replayed.json();
        answer["report"] = replayed.lines().join("\n").into();
        let Replay { record: Record { call, .. }, outcome, mut storage, .. } = replayed;
        answer["config"] = String::from_utf8_lossy(&call.config).into_owned().into();
        self.report.answer(Ok(answer.to_string().into()));
        (self.storage, self.wakes) = Default::default();
        for (key, value) in storage.rows() {
            self.storage.insert(SLOT, &key[size_of::<u32>()..], value);
        }
        if let Some(time_ms) = storage.wake_time(call.slot) {
            self.storage.begin(SLOT);
            self.storage.wake_at(time_ms)?;
            self.storage.seal();
        }
        (self.index, self.time_ms, self.config) = (call.index, call.time_ms, call.config.into());
        outcome.events.iter().for_each(|(topic, data)| self.report.emit(topic, data));
        storage.take_sent().into_iter().try_for_each(|mut sent| {
            sent.slot = SLOT;
            self.post(sent)
        })
    }

    pub(super) fn inspect(&mut self, query: &str, request: &Value) -> Result<()> {
        let (result, _) = self.query(&self.command(query, &request.to_string()))?;
        self.report.answer(result);
        Ok(())
    }

    pub(super) fn handle(&mut self, source: &str, letter: Letter) -> Result<()> {
        let origin = origin_of_message(source, &letter.from.0);
        self.run_mail("a message's handler", (letter.key.0, letter.payload.0), origin)
    }

    pub(super) fn call_back(&mut self, letter: Letter, ending: Ending) -> Result<()> {
        if !self.version.module.takes_origin() {
            let problem = "this version uses no messages, so it takes no callbacks";
            self.report.ending = Some(Ending::Refused(0, problem.to_owned()));
            return Ok(());
        }
        let outcome = ending.outcome(letter.step);
        if letter.step {
            self.report.ending =
                Some(self.settle_step(letter.from.0, &letter.token.0, &outcome)?);
            return Ok(());
        }
        let origin = origin_of_callback(&letter.token.0, &outcome);
        self.run_mail("a callback", (letter.from.0, Bytes::new()), origin)
    }

    /// Runs the callback of a workflow's step or turn.
    fn settle_step(&mut self, key: Bytes, token: &[u8], outcome: &Outcome) -> Result<Ending> {
        let (origin, base) =
            (origin_of_callback(token, outcome), Command { key, ..self.command("", "") });
        let mut run =
            |payload| self.apply(&Command { payload, ..base.clone() }, Some(origin.clone()));
        outcome.tried().map(&mut run).transpose()?;
        let mut result = run(Bytes::new())?.0;
        if let Err(failure) = &result {
            result = run(Failure::fault(&failure.to_string()).aside())?.0.or(result);
        }
        let news = result.as_ref().ok().filter(|news| !news.is_empty());
        self.report.held.extend(news.map(|news| String::from_utf8_lossy(news).into_owned()));
        Ok(Ending::of(result))
    }

    /// A transaction whose last call has failed is about to be undone.
    pub(super) fn take_turns_unless_failed(&mut self) -> Result<()> {
        if self.report.failure.is_some() { Ok(()) } else { self.take_turns() }
    }

    fn take_turns(&mut self) -> Result<()> {
        for _ in 0..MAX_TURNS_IN_A_ROW {
            let Some(letter) = self.turns.asked.pop_front() else { return Ok(()) };
            let call = Command { payload: letter.payload.clone(), ..self.command("", "") }
                .call(self.index);
            let mut executor = Executor::new(&self.engine, Reuse::Never)?;
            let runner = (&mut executor, &self.version.module, limits_of(self.allowance));
            let taken = self.turns.take(runner, (&letter, call), &mut self.storage)?;
            drop(executor);
            if let Some(outcome) = taken {
                self.settle_step(letter.from, &letter.token, &outcome)?;
            }
        }
        Err(format!(
            "stopped after {MAX_TURNS_IN_A_ROW} turns: a workflow must await a step in its loop"
        )
        .into())
    }

    fn run_mail(
        &mut self,
        what: &str,
        (key, payload): (Bytes, Bytes),
        origin: Bytes,
    ) -> Result<()> {
        let (config, time_ms) = (self.config.clone(), self.time_ms);
        let command = Command { key, config, time_ms, ..Command::new(payload) };
        let (result, is_costly) = self.apply(&command, Some(origin))?;
        match &result {
            Ok(_) if is_costly => self.report.warn_of_fuel(what, self.fuel()),
            // A callback gets the failure as a node gives it, so only a warning can have the remedy.
            Err(failure) if failure.kind == FailureKind::OutOfFuel => {
                let mut warning = format!("{what} ran {failure}");
                fuel_advice::add(&mut warning, None, || ANY_ACTIVATION.to_owned());
                self.report.warnings.push(warning);
            }
            _ => {}
        }
        self.report.ending = Some(Ending::of(result));
        Ok(())
    }

    pub(super) fn run_for(&mut self, time_ms: u64) -> Result<()> {
        self.finish_conversion()?;
        self.advance(time_ms)
    }

    pub(super) fn advance(&mut self, time_ms: u64) -> Result<()> {
        let end_ms = self.time_ms.saturating_add(time_ms);
        for _ in 0..=MAX_WAKES_IN_A_ROW {
            let next_ms = self.wakes.next_ms(&self.storage, self.time_ms);
            let Some(due_ms) = next_ms.filter(|due_ms| *due_ms <= end_ms) else {
                self.time_ms = end_ms;
                return Ok(());
            };
            self.time_ms = due_ms;
            match self.wake()? {
                (Err(failure), _) => self.report.fail("a timer failed: ", &failure),
                (Ok(_), true) => self.report.warn_of_fuel("a timer", self.fuel()),
                (Ok(_), false) => {}
            }
            self.take_turns()?;
        }
        Err(format!(
            "stopped after {MAX_WAKES_IN_A_ROW} wakes: a timer must not keep setting itself without \
             a delay; if there are that many, let the time pass in several calls of `runFor`"
        )
        .into())
    }

    pub(super) fn activate(&mut self, next: Rc<Version>, activation: Activation) -> Result<()> {
        let Activation { config, fuel, memory_bytes, allow_breaking, finish } = activation;
        let fuel = if fuel == 0 { NEW_KEYSPACE_FUEL } else { fuel };
        let (config, allowance) =
            (Bytes::from(config), Allowance { fuel, memory_bytes, fresh_instances: false });
        self.index += 1;
        let (from, to) =
            (self.version.with(self.allowance, &self.config), next.with(allowance, &config));
        let mut switch = LocalSwitch::new(from, to, self.index, self.time_ms);
        switch.allow_breaking = allow_breaking;
        let scratch = tempfile::tempdir()?;
        if let Some(refusal) = switch.run(&self.engine, &mut self.storage, scratch.path())? {
            (self.report.refusal, self.report.breaks) = (Some(refusal.reason), refusal.breaks);
            return Ok(());
        }
        (self.version, self.allowance, self.config) = (next, allowance, config);
        self.wakes = Wakes::default();
        if finish { self.finish_conversion() } else { Ok(()) }
    }

    /// Runs the wakes of a gradual step without their pauses, so that the time stays the test's.
    fn finish_conversion(&mut self) -> Result<()> {
        let mut last = None;
        for _ in 0..MAX_WAKES_IN_A_ROW {
            if !self.is_converting()
                || self.storage.wake_time(SLOT).is_none_or(|due_ms| due_ms > self.time_ms)
            {
                break;
            }
            match self.wake()?.0 {
                Ok(_) => {}
                // A step finds its batch size in this way.
                Err(failure) if failure.kind == FailureKind::OutOfFuel => last = Some(failure),
                Err(failure) => self.report.fail("during the gradual step: ", &failure),
            }
        }
        if self.is_converting() {
            let message = "it has rows left".to_owned();
            let failure =
                last.unwrap_or(PluginFailure { kind: FailureKind::Failed, code: 0, message });
            self.report.fail("the gradual step does not finish: ", &failure);
        }
        Ok(())
    }

    /// The SDK keeps the progress of a gradual step under the empty key.
    fn is_converting(&self) -> bool {
        self.storage.rows().contains_key(&SLOT.to_be_bytes()[..])
    }

    fn fuel(&self) -> u64 {
        limits_of(self.allowance).fuel_per_command
    }

    fn command(&self, method: &str, arguments: &str) -> Command {
        let command = Command::new(method_call(method, arguments.as_bytes()));
        Command { key: Bytes::new(), config: self.config.clone(), time_ms: self.time_ms, ..command }
    }

    fn wake(&mut self) -> Result<(PluginResult, bool)> {
        let ran = self.apply(&self.wakes.command(self.time_ms, self.config.clone()), None)?;
        self.wakes.ran(self.time_ms, ran.0.is_err());
        Ok(ran)
    }

    /// Gives the result, and whether it took more than half of the fuel.
    fn apply(&mut self, command: &Command, origin: Option<Bytes>) -> Result<(PluginResult, bool)> {
        self.index += 1;
        let (module, limits) = (&self.version.module, &limits_of(self.allowance));
        let mut executor = Executor::new(&self.engine, Reuse::Never)?;
        self.storage.gate = Some(self.outbox.gate());
        let (call, storage) = (command.call(self.index), Box::new(mem::take(&mut self.storage)));
        let mut batch = match origin {
            Some(origin) => executor.apply_mail(module, limits, call, (origin, 1), storage)?.0,
            None => executor.apply(module, limits, vec![call], storage)?,
        };
        self.storage = MemoryStorage::back(batch.storage).unwrap_or_default();
        self.storage.gate = None;
        self.storage.take_sealed();
        for sent in self.storage.take_sent() {
            self.post(sent)?;
        }
        for event in batch.events.iter() {
            self.report.emit(event.topic, event.data);
        }
        let result = batch.results.pop().expect("the first command of a batch always runs");
        Ok((result, batch.fuel - batch.trap_fuel > self.fuel() / 2))
    }

    fn post(&mut self, sent: Outgoing) -> Result<()> {
        match sent.is_turn {
            true => self.turns.asked.push_back(sent),
            false => self.report.sent.push(self.outbox.add(sent)?),
        }
        Ok(())
    }

    fn query_call(&self, command: &Command) -> Call {
        Call { seed: Seed::Given([0; 32]), ..command.call(self.index) }
    }

    /// Like [`Self::apply`]. A query's fuel is not reported, so it first runs with half of it.
    fn query(&mut self, command: &Command) -> Result<(PluginResult, bool)> {
        let mut budget = Some(self.fuel() / 2);
        loop {
            let outcome = Executor::new(&self.engine, Reuse::Never)?.query_one(
                &self.version.module,
                &limits_of(self.allowance),
                budget,
                self.query_call(command),
                Box::new(mem::take(&mut self.storage)),
            )?;
            self.storage = MemoryStorage::back(outcome.storage).unwrap_or_default();
            if let QueryResult::Done(result) = outcome.result {
                return Ok((result, budget.is_none()));
            }
            let lines = self.engine.recent_lines.after(0, 0);
            self.report.repeated_until = lines.last().map_or(0, |line| line.sequence);
            budget = None;
        }
    }
}
