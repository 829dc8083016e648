//! Finds what a switch would break: in the interface, and in each [carrier](Carrier) of values. Nothing is written.
//!
//! A shard may have any size, so one call works for a short time, and says where the next goes on.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use raft_kv_interface::{Finding, FindingKind, Interface, Numbers, SECTION, generate::protobuf};
use raft_kv_sandbox::{PluginModule, custom_section};
use raft_kv_storage::{Allowance, PluginId, ReadView, ShardDescriptor};
use raft_lite::GroupId;

use super::{
    AnyError, ExecutorPool, Machine, NotCarriedOver, Switch,
    carriers::Carrier,
    findings::Findings,
    letters::LetterChecker,
    page::Converter,
    plan::{Plan, layout, manifest, version},
    rows::RowChecker,
    runs::RunChecker,
    slots_with_data,
};
use crate::machine::contents::has_sent;

const TIME_PER_CALL: Duration = Duration::from_secs(2);
const UNCONVERTED_MESSAGES: &str = "the steps of a byte-level plugin convert no messages, tokens or \
    answers: each version has to read or refuse those of the other";

/// The result of a check so far.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Check {
    /// A line for each thing that would break. They quote keys and values.
    pub breaks: Vec<String>,
    /// The same with their kinds, and the warnings.
    #[doc(hidden)]
    pub findings: Vec<Finding>,
    /// The rows that were checked.
    pub rows: u64,
    /// For the next call; empty once the check is complete.
    pub resume: Vec<u8>,
    /// Why the switch must not take place, even if breaks are allowed.
    pub refusal: Option<String>,
}

impl Check {
    fn of(findings: Vec<Finding>, state: &Findings, is_complete: bool) -> Self {
        let breaks = findings.iter().filter(|finding| finding.kind != FindingKind::Warning);
        Check {
            breaks: breaks.map(|finding| finding.text.clone()).collect(),
            findings,
            rows: state.rows,
            resume: if is_complete { Vec::new() } else { state.encode_to_vec() },
            refusal: None,
        }
    }
}

/// The outer error is this node's, and the inner one refuses the switch.
pub(super) type Checked<T> = Result<Result<T, NotCarriedOver>, AnyError>;

impl Machine {
    /// Begins or resumes the check of a switch that [`Machine::try_switch`] accepts.
    ///
    /// # Errors
    /// If this node cannot check it.
    pub fn check_switch(
        &self,
        group: GroupId,
        plugin: &PluginId,
        (allowance, config, force): (Allowance, Bytes, bool),
        resume: &[u8],
    ) -> Checked<Check> {
        self.on_snapshot(group, plugin, |switch, view| {
            let record = ShardDescriptor { allowance, config, ..switch.record.clone() };
            let Some((old, new)) = self.interface_of(switch.from).zip(self.interface_of(switch.to))
            else {
                let line = format!(
                    "shard {} was not checked: its leader cannot read the file of a plugin",
                    record.name
                );
                let findings = vec![Finding::new(FindingKind::Other, line)];
                return Ok(Ok(Check::of(findings, &Findings::default(), true)));
            };
            Switch { record: &record, force, ..switch }.check(
                &self.long_readers,
                view,
                [old.as_ref(), new.as_ref()],
                true,
                resume,
            )
        })
    }

    /// Begins or resumes the search for all that a shard's running version cannot read.
    ///
    /// # Errors
    /// If this node cannot check it.
    #[doc(hidden)]
    pub fn check_stored(&self, group: GroupId, resume: &[u8]) -> Result<Check, AnyError> {
        let plugin =
            self.shard(group).ok_or("this node has no replica of the shard")?.record.plugin;
        self.on_snapshot(group, &plugin, |switch, view| {
            if !switch.stays() {
                return Err("the shard's plugin is being changed".into());
            }
            let own = self.interface_of(switch.from).ok_or("the plugin's file cannot be read")?;
            let Some(own) = &own else { return Ok(Check::default()) };
            let (switch, mut found) = (Switch { force: true, ..switch }, Findings::decode(resume)?);
            let is_complete = switch.check_carriers(
                &self.long_readers,
                view,
                Some((own, own)),
                &mut found,
                false,
            )??;
            Ok(Check::of(found.listed(&switch.record.name), &found, is_complete))
        })
    }

    /// The outer `None` stands for a file that cannot be read.
    fn interface_of(&self, module: &PluginModule) -> Option<Option<Interface>> {
        let bytes = self.plugins.bytes(&module.hash().0).ok()?;
        Some(custom_section(&bytes, SECTION).and_then(|json| Interface::parse(json).ok()))
    }
}

impl Switch<'_> {
    pub(super) fn check(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        [old, new]: [Option<&Interface>; 2],
        has_clients: bool,
        resume: &[u8],
    ) -> Checked<Check> {
        if let refusal @ Some(_) = self.strands_messages(view)? {
            return Ok(Ok(Check { refusal, ..Check::default() }));
        }
        let mut found = Findings::decode(resume)?;
        let is_version = manifest(self.from).name == manifest(self.to).name && !self.stays();
        if let Some(old) = old.filter(|_| is_version && resume.is_empty()) {
            if let Some(moved) = new.and_then(|new| old.type_moved_in(new)).filter(|_| !self.force)
            {
                let refusal =
                    format!("{moved}: keep {} as the main type, or use a new keyspace", old.name);
                return Ok(Ok(Check { refusal: Some(refusal), ..Check::default() }));
            }
            let lines = new.map_or_else(
                || vec![Finding::new(FindingKind::Other, "the module no longer has objects")],
                |new| old.breaks_in(new),
            );
            for Finding { kind, text, .. } in lines {
                found.note(kind, &format!("from {}: {text}", manifest(self.from).version));
            }
        }
        let (former, next) = (&manifest(self.from).name, manifest(self.to));
        if *former != next.name
            && next.takes_over.contains(former)
            && slots_with_data(self.record, view).next().transpose()?.is_some()
        {
            found.note(FindingKind::Takeover, &format!(
                "one-way takeover: {} converts the rows of {former}, and only a backup brings them \
                 back",
                next.name
            ));
        }
        let has_steps = layout(self.from).max(layout(self.to)) > 1;
        let interfaces = old.zip(new).filter(|_| is_version);
        let is_complete = if is_version && (has_steps || interfaces.is_some()) {
            self.check_carriers(executors, view, interfaces, &mut found, resume.is_empty())?
        } else {
            Ok(true)
        };
        let mut findings = found.listed(&self.record.name);
        if let Some((old, new)) = interfaces {
            let numbers = Numbers::between(old, new, &found.changes_numbers);
            findings.extend(
                numbers.judged(&found.waiting, has_clients).into_iter().chain(numbers.doubt()),
            );
            if version(self.from) <= version(self.to) {
                findings.extend(old.widened_in(new).into_iter().chain(protobuf::changes(old, new)));
            }
        } else if is_version && layout(self.from) != layout(self.to) && has_sent(self.record, view)?
        {
            findings.push(Finding::new(FindingKind::Warning, UNCONVERTED_MESSAGES));
        }
        Ok(is_complete.map(|is_complete| Check::of(findings, &found, is_complete)))
    }

    /// Whether the shard keeps its module. A check then counts all that this cannot read.
    pub(super) fn stays(&self) -> bool {
        self.from.hash() == self.to.hash()
    }

    /// Goes on from the place in `found`, and says whether it got to the end.
    fn check_carriers(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        interfaces: Option<(&Interface, &Interface)>,
        found: &mut Findings,
        is_first: bool,
    ) -> Checked<bool> {
        let (switch, deadline) = (self, Instant::now() + TIME_PER_CALL);
        while let Some(carrier) = Carrier::ALL.get(found.carrier as usize) {
            let is_complete = match (carrier, interfaces) {
                (Carrier::Rows, _) => {
                    let forth = Plan::of(self.from, self.to).migration;
                    let back = Plan::of(self.to, self.from).migration;
                    let converter = Converter::new(self, executors);
                    RowChecker { switch, view, interfaces, forth, back, converter, found }
                        .run(executors, is_first, deadline)?
                }
                (Carrier::Runs, Some((old, new))) => {
                    let numbers = Numbers::between(old, new, &found.changes_numbers);
                    Ok(RunChecker { switch, executors, view, old, new, numbers }
                        .run(found, deadline)?)
                }
                (Carrier::Messages | Carrier::DeadLetters, Some((old, new))) => {
                    let (known, are_dead) =
                        ((!self.stays()).then_some(old), matches!(carrier, Carrier::DeadLetters));
                    Ok(LetterChecker { switch, executors, view, known, new, are_dead }
                        .run(found, deadline)?)
                }
                (Carrier::Locks | Carrier::Answers, _) | (_, None) => Ok(true),
            };
            if is_complete != Ok(true) {
                return Ok(is_complete);
            }
            (found.carrier, found.slot, found.start) = (found.carrier + 1, 0, Vec::new());
        }
        Ok(Ok(true))
    }
}
