//! The script commands and their implementation.

use std::{collections::BTreeMap, error::Error, fmt::Write, str::FromStr};

use goldenscript::Context;
use raft_kv_topology::{
    Allowance, MergeId, Phase, ShardChange, ShardDescriptor, ShardRecord, Slot, SlotRange,
    first_replica, node_number,
};
use raft_lite::{
    Effects, Entry, EntryKind, Epoch, GroupEntries, GroupId, Index, LogPosition, Membership,
    MembershipChange, NewReplica, ReplicaId, Term,
};

use crate::{Subject, show};

/// Slots that the cluster has.
const SLOTS: u32 = 10;

/// Slots as `5..10`.
pub(crate) struct Range(SlotRange);

impl FromStr for Range {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (start, end) = text.split_once("..").ok_or("slots are written as 5..10")?;
        let slot = |text: &str| text.parse().map(Slot).map_err(|error| format!("{text}: {error}"));
        Ok(Range(SlotRange { start: slot(start)?, end: slot(end)? }))
    }
}

/// Shards and merges are named by number. A prefix, as in `b: show`, selects the node (default:
/// `a`). A command that changes a shard becomes its next log entry on that node; `epoch=` gives the
/// epoch of the proposal (default: the current one).
#[derive(goldenscript::Command)]
pub(crate) enum Command {
    /// Stores something in a slot: `put 1 7`. `time=` is the entry's, and `until=` the time after
    /// which the command must not take effect.
    Put {
        shard: u64,
        slot: u32,
        #[arg(key, optional)]
        time: u64,
        #[arg(key, optional)]
        until: u64,
    },
    /// `split 1 2 5..10`: these slots of shard 1 go to the new shard 2.
    Split {
        shard: u64,
        child: u64,
        slots: Range,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `prepare 1 merge=7`: another shard is about to be merged into shard 1.
    Prepare {
        shard: u64,
        #[arg(key)]
        merge: u64,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `freeze 2 into=1 merge=7`
    Freeze {
        shard: u64,
        #[arg(key)]
        into: u64,
        #[arg(key)]
        merge: u64,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `absorb 1 source=2 merge=7`: shard 1 absorbs shard 2.
    Absorb {
        shard: u64,
        #[arg(key)]
        source: u64,
        #[arg(key)]
        merge: u64,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `cancel 1 source=2 merge=7`
    Cancel {
        shard: u64,
        #[arg(key)]
        source: u64,
        #[arg(key)]
        merge: u64,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `unfreeze 2 merge=7`
    Unfreeze {
        shard: u64,
        #[arg(key)]
        merge: u64,
        #[arg(key)]
        epoch: Option<u64>,
    },
    /// `retire 1 force=true`. `deletion=` is its number, which `unfreeze` cancels.
    Retire {
        shard: u64,
        #[arg(key)]
        deletion: Option<u64>,
        #[arg(key, optional)]
        force: bool,
    },
    /// `limit 1 fuel=1000000`: sets the fuel limit per command.
    Limit {
        shard: u64,
        #[arg(key)]
        fuel: u64,
    },
    /// `set_time 1 1000`
    SetTime { shard: u64, time: u64 },
    /// `add 1 c`: a learner on node `c`.
    Add { shard: u64, node: String },
    /// `remove 1 c`
    Remove { shard: u64, node: String },
    /// `b: snapshot 1 from=a`: node b gets the state that node a has.
    Snapshot {
        shard: u64,
        #[arg(key)]
        from: String,
    },
    /// Removes the node's replica of a shard.
    Destroy { shard: u64 },
    /// Ends the node as a power failure does, and starts it again.
    Crash,
    /// Shows the node's shards, and which slots have data.
    Show,
}

struct Node<S> {
    subject: Option<S>,
    /// Every group's entries, to be applied again after a crash.
    logs: BTreeMap<GroupId, Vec<Entry>>,
}

/// Runs a script on two nodes.
pub(crate) struct Runner<S> {
    nodes: BTreeMap<&'static str, Node<S>>,
    /// After each command its node crashes.
    crashes: bool,
}

impl<S: Subject> Runner<S> {
    /// Nodes with shard 1.
    pub(crate) fn new(crashes: bool) -> Self {
        let ids = ["a", "b"].map(|id| (node_number(id), id.to_owned()));
        let replicas = (first_replica(GroupId(1)).0..).map(ReplicaId);
        let voters = replicas.zip(ids.iter().map(|(number, _)| *number)).collect();
        let record = ShardDescriptor {
            group: GroupId(1),
            name: "s1".to_owned(),
            epoch: Epoch(1),
            slots: vec![SlotRange { start: Slot(0), end: Slot(SLOTS) }],
            membership: Membership::of_voters(voters),
            nodes: ids.into(),
            ..ShardDescriptor::default()
        };
        let node = |id| {
            let replica = record.membership.replica_on(node_number(id)).unwrap();
            let subject = S::new(record.clone().into_record(replica));
            (id, Node { subject: Some(subject), logs: BTreeMap::new() })
        };
        Runner { nodes: ["a", "b"].map(node).into(), crashes }
    }
}

impl<S: Subject> Node<S> {
    fn subject(&self) -> &S {
        self.subject.as_ref().unwrap()
    }

    fn record(&self, group: GroupId) -> Result<ShardRecord, String> {
        let replicas = self.subject().replicas().into_iter();
        let mut records = replicas.map(|(record, _)| record);
        records.find(|record| record.group == group).ok_or(format!("there is no shard {group}"))
    }

    fn applied(&self, group: GroupId) -> Index {
        let mut replicas = self.subject().replicas().into_iter();
        let found = replicas.find(|(record, _)| record.group == group);
        found.map_or(Index(0), |(_, state)| state.applied.index)
    }

    fn apply(&self, group: GroupId, entry: Entry) -> Result<Effects, String> {
        let mut effects = Effects::default();
        let batch = [GroupEntries { group, entries: vec![entry] }];
        self.subject().machine().apply(&batch, &mut effects).map_err(|error| error.to_string())?;
        Ok(effects)
    }

    /// Applies a group's next entry, and returns the outcome as text.
    fn next(&mut self, group: GroupId, entry: Entry) -> Result<String, String> {
        self.record(group)?;
        let position = LogPosition { index: self.applied(group).next(), term: Term(6) };
        let entry = Entry { position, ..entry };
        let effects = self.apply(group, entry.clone())?;
        self.logs.entry(group).or_default().push(entry);
        Ok(show::effects(&effects))
    }

    fn change(
        &mut self,
        shard: u64,
        epoch: Option<u64>,
        change: &ShardChange,
    ) -> Result<String, String> {
        let group = GroupId(shard);
        let epoch = epoch.map_or_else(|| self.record(group).map(|record| record.epoch.0), Ok)?;
        let (kind, structural) = (EntryKind::Structural as i32, change.encode());
        self.next(group, Entry { kind, epoch, structural, ..Entry::default() })
    }

    fn change_members(&mut self, shard: u64, change: MembershipChange) -> Result<String, String> {
        let epoch = self.record(GroupId(shard))?.epoch.0;
        let (kind, membership) = (EntryKind::Membership as i32, Some(change));
        self.next(GroupId(shard), Entry { kind, epoch, membership, ..Entry::default() })
    }

    /// Crashes, and replays unflushed entries from the logs.
    fn crash(&mut self) {
        let shards = |subject: &S| -> Vec<String> {
            subject.replicas().iter().map(|(record, _)| show::record(record)).collect()
        };
        let before = shards(self.subject());
        self.subject = self.subject.take().map(S::crash);
        assert_eq!(shards(self.subject()), before, "a change counts only once it is on the disk");
        for (record, state) in self.subject().replicas() {
            let log = self.logs.get(&record.group).into_iter().flatten();
            for entry in log.filter(|entry| entry.position.index > state.applied.index) {
                self.apply(record.group, entry.clone()).unwrap();
            }
        }
    }

    fn show(&self) -> String {
        let mut shown = String::new();
        for (record, _) in self.subject().replicas() {
            writeln!(shown, "{}", show::record(&record)).unwrap();
        }
        let slots = (0..SLOTS).filter(|slot| self.subject().has_data(*slot));
        let slots: Vec<String> = slots.map(|slot| slot.to_string()).collect();
        writeln!(shown, "data in: {}", slots.join(", ")).unwrap();
        shown
    }

    fn run(&mut self, command: &Command) -> Result<String, String> {
        let merge_id = |merge: &u64| MergeId(*merge);
        match command {
            Command::Put { shard, slot, time, until } => {
                let command =
                    raft_lite::Command { not_after_ms: *until, ..self.subject().put(*slot) };
                let epoch = self.record(GroupId(*shard))?.epoch.0;
                let (kind, commands) = (EntryKind::Commands as i32, vec![command]);
                let entry = Entry { kind, epoch, time_ms: *time, commands, ..Entry::default() };
                self.next(GroupId(*shard), entry)
            }
            Command::Split { shard, child, slots, epoch } => {
                let (child, name) = (GroupId(*child), format!("s{child}"));
                let split = ShardChange::Split { child, name, slots: vec![slots.0] };
                self.change(*shard, *epoch, &split)
            }
            Command::Prepare { shard, merge, epoch } => {
                let nodes = ["a", "b"].map(str::to_owned).into();
                let prepare = ShardChange::Prepare { merge: merge_id(merge), nodes };
                self.change(*shard, *epoch, &prepare)
            }
            Command::Freeze { shard, into, merge, epoch } => {
                let nodes = ["a", "b"].map(str::to_owned).into();
                let (merge, target) = (merge_id(merge), GroupId(*into));
                self.change(*shard, *epoch, &ShardChange::Freeze { merge, target, nodes })
            }
            Command::Absorb { shard, source, merge, epoch } => {
                let source = GroupId(*source);
                let frozen_at = match self.record(source).map(|record| record.phase) {
                    Ok(Phase::Frozen(frozen)) => frozen.index,
                    _ => Index(0),
                };
                let absorb = ShardChange::Absorb { merge: merge_id(merge), source, frozen_at };
                self.change(*shard, *epoch, &absorb)
            }
            Command::Cancel { shard, source, merge, epoch } => {
                let (merge, source) = (merge_id(merge), GroupId(*source));
                self.change(*shard, *epoch, &ShardChange::Cancel { merge, source })
            }
            Command::Unfreeze { shard, merge, epoch } => {
                self.change(*shard, *epoch, &ShardChange::Unfreeze { merge: merge_id(merge) })
            }
            Command::Retire { shard, deletion, force } => {
                let deletion = MergeId(deletion.unwrap_or(u64::MAX));
                self.change(*shard, None, &ShardChange::Retire { deletion, force: *force })
            }
            Command::Limit { shard, fuel } => {
                let allowance = Allowance { fuel: *fuel, ..Allowance::default() };
                let plugin = self.record(GroupId(*shard))?.plugin;
                let activate = ShardChange::Activate {
                    plugin,
                    allowance,
                    config: Default::default(),
                    force: false,
                    restores: None,
                };
                self.change(*shard, None, &activate)
            }
            Command::SetTime { shard, time } => {
                self.change(*shard, None, &ShardChange::SetTime { time_ms: *time })
            }
            Command::Add { shard, node } => {
                let replica = self.record(GroupId(*shard))?.membership.next_replica.0;
                let (number, context) = (node_number(node).0, node.clone().into());
                let new = NewReplica { replica, node: number, context };
                let change = MembershipChange { add: vec![new], ..Default::default() };
                self.change_members(*shard, change)
            }
            Command::Remove { shard, node } => {
                let membership = self.record(GroupId(*shard))?.shard.membership;
                let replica = membership.replica_on(node_number(node)).ok_or("there is none")?;
                let change = MembershipChange { remove: vec![replica.0], ..Default::default() };
                self.change_members(*shard, change)
            }
            Command::Destroy { shard } => {
                let (group, replica) =
                    (GroupId(*shard), self.record(GroupId(*shard))?.local.replica);
                let destroyed = self.subject().machine().destroy_replica(group, replica);
                destroyed.map_err(|error| error.to_string())?;
                self.logs.remove(&group);
                Ok("removed".to_owned())
            }
            Command::Crash => {
                self.crash();
                Ok("started again".to_owned())
            }
            Command::Show => Ok(self.show()),
            Command::Snapshot { .. } => unreachable!("two nodes take part in it"),
        }
    }
}

impl<S: Subject> Runner<S> {
    /// Installs another node's snapshot into a node's existing or future replica.
    fn snapshot(&mut self, on: &str, shard: u64, from: &str) -> Result<String, String> {
        let group = GroupId(shard);
        let source = self.nodes.get(from).ok_or("there is no such node")?;
        let record = source.record(group)?;
        let replica = record.membership.replica_on(node_number(on)).ok_or("it has no replica")?;
        let to = &self.nodes[on];
        let (snapshot, fetched) = source.subject().snapshot(group, to.subject());
        let machine = to.subject().machine();
        if !machine.admits_snapshot(group, replica, &snapshot) {
            return Ok("refused: another replica here owns its slots".to_owned());
        }
        let installed = machine.install_snapshot(group, replica, &snapshot, &fetched.into());
        installed.map_err(|error| error.to_string())?;
        self.nodes.get_mut(on).unwrap().logs.remove(&group);
        Ok("installed".to_owned())
    }
}

impl<S: Subject> goldenscript::Runner for Runner<S> {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let on = context.prefix.as_deref().unwrap_or("a");
        let shown = match command {
            Command::Snapshot { shard, from } => self.snapshot(on, *shard, from)?,
            command => self.nodes.get_mut(on).ok_or("there is no such node")?.run(command)?,
        };
        if self.crashes {
            self.nodes.get_mut(on).unwrap().crash();
        }
        Ok(format!("{}\n", shown.trim_end()))
    }
}
