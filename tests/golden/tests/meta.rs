//! Golden scripts for meta's state machine, in `meta/`. Each starts with the nodes `a`, `b` and
//! `c`, and the shards `s1` and `s2`, which own slots 0 to 4 and 5 to 9.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{error::Error, fmt::Write, fs, path::Path};

use goldenscript::{Context, Runner};
use raft_kv_topology::{
    ShardDescriptor, Slot, SlotRange,
    meta::{
        Begin, Change, CreateRequest, CreateStep, DeleteRequest, EndShard, MergeRequest, MergeStep,
        MetaState, NodeEntry, Observe, Operation, OperationId, OperationKind, Origin, Outcome,
        PutNode, Request, SplitRequest, Step,
    },
};
use raft_lite::{Epoch, GroupId};

#[derive(goldenscript::Command)]
enum Command {
    /// `observe 1 epoch=2 start=0 end=3`: a leader reports its shard's current record.
    Observe {
        group: u64,
        #[arg(key)]
        epoch: u64,
        #[arg(key)]
        start: u32,
        #[arg(key)]
        end: u32,
        /// A group that was merged into it.
        #[arg(key)]
        absorbed: Option<u64>,
    },
    /// `split s1 s3`
    Split { shard: String, new: String },
    /// `merge s1 s2`: the second one into the first.
    Merge { shard: String, source: String },
    /// `create s3 a b`: on these nodes.
    Create { new: String, nodes: Vec<String> },
    /// `delete s1`
    Delete { shard: String },
    /// `cancel 1`: requests a rollback of operation 1.
    Cancel { operation: u64 },
    /// `step 1 freeze`: advances operation 1. `after=` is the number of steps that its controller
    /// knows of.
    Step {
        operation: u64,
        to: String,
        #[arg(key)]
        after: Option<u64>,
    },
    /// `finish 1` or `finish 1 undone=true`
    Finish {
        operation: u64,
        #[arg(key, optional)]
        undone: bool,
    },
    /// `end 1 last_index=100`: a shard was deleted.
    End {
        group: u64,
        #[arg(key, optional)]
        last_index: u64,
    },
    /// `node d`: a node joins.
    Node { id: String },
    /// `drop_node d`
    DropNode { id: String },
    /// Shows the shards, unowned slots and operations.
    Show,
}

struct Cluster(MetaState);

fn range(start: u32, end: u32) -> Vec<SlotRange> {
    vec![SlotRange { start: Slot(start), end: Slot(end) }]
}

fn shard(group: u64, epoch: u64, slots: Vec<SlotRange>) -> ShardDescriptor {
    let name = format!("s{group}");
    ShardDescriptor {
        group: GroupId(group),
        name,
        epoch: Epoch(epoch),
        slots,
        ..ShardDescriptor::default()
    }
}

/// An operation at the step of this name, if a script may take it there.
fn at_step(mut kind: OperationKind, name: &str) -> Option<OperationKind> {
    match (&mut kind, name) {
        (OperationKind::Create(create), "move") => create.step = CreateStep::Move,
        (OperationKind::Merge(merge), "prepare") => merge.step = MergeStep::Prepare,
        (OperationKind::Merge(merge), "freeze") => merge.step = MergeStep::Freeze,
        (OperationKind::Merge(merge), "roll back") => merge.step = MergeStep::RollBack,
        _ => return None,
    }
    Some(kind)
}

impl Cluster {
    fn new() -> Self {
        let node = |id: &str| {
            (id.to_owned(), NodeEntry { address: id.to_owned(), ..NodeEntry::default() })
        };
        let shards = [shard(1, 1, range(0, 5)), shard(2, 1, range(5, 10))];
        Cluster(MetaState {
            slots: 10,
            next_group: GroupId(3),
            next_operation: OperationId(1),
            nodes: ["a", "b", "c"].map(node).into(),
            shards: shards.map(|shard| (shard.group, shard)).into(),
            ..MetaState::default()
        })
    }

    fn step(
        &self,
        id: u64,
        after: Option<u64>,
        change: impl FnOnce(&mut Operation),
    ) -> Result<Change, String> {
        let found = self.0.operations.get(&OperationId(id)).ok_or("there is no such operation")?;
        let mut operation = found.clone();
        change(&mut operation);
        Ok(Change::Step(Step { after: after.unwrap_or(found.steps), ..Step::to(&operation) }))
    }

    fn change(&self, command: &Command) -> Result<Change, String> {
        let begin = |request| Change::Begin(Begin::new(request, 0, &Origin::Operator));
        Ok(match command {
            Command::Observe { group, epoch, start, end, absorbed } => {
                let record = shard(*group, *epoch, range(*start, *end));
                let absorbed = absorbed.iter().copied().map(GroupId).collect();
                let record = ShardDescriptor { absorbed, ..record };
                Change::Observe(Observe { records: vec![record.encode().into()] })
            }
            Command::Split { shard, new } => {
                let (shard, new_shard) = (shard.clone(), new.clone());
                begin(Request::Split(SplitRequest { shard, new_shard }))
            }
            Command::Merge { shard, source } => {
                let (shard, sources) = (shard.clone(), vec![source.clone()]);
                begin(Request::Merge(MergeRequest { shard, sources }))
            }
            Command::Create { new, nodes } => begin(Request::Create(CreateRequest {
                keyspace: Default::default(),
                shard: new.clone(),
                nodes: nodes.clone(),
            })),
            Command::Delete { shard } => {
                begin(Request::Delete(DeleteRequest { shard: shard.clone(), force: false }))
            }
            Command::Cancel { operation } => Change::Cancel(*operation),
            Command::Step { operation, to, after } => {
                let found = self.0.operations.get(&OperationId(*operation));
                let found = found.ok_or("there is no such operation")?;
                let kind = at_step(found.kind.clone(), to).ok_or("there is no such step")?;
                self.step(*operation, *after, |operation| operation.kind = kind)?
            }
            Command::Finish { operation, undone } => {
                let outcome = if *undone { Outcome::RolledBack } else { Outcome::Done };
                self.step(*operation, None, |operation| operation.outcome = outcome)?
            }
            Command::End { group, last_index } => Change::EndShard(EndShard {
                group: *group,
                last_index: *last_index,
                deletion: None,
            }),
            Command::Node { id } => {
                let (node, address) = (id.clone(), id.clone());
                Change::PutNode(PutNode { node, address, joins: true, ..PutNode::default() })
            }
            Command::DropNode { id } => Change::DropNode(id.clone()),
            Command::Show => unreachable!("it changes nothing"),
        })
    }

    fn show(&self) -> String {
        let mut shown = String::new();
        let line = |ranges: &[SlotRange]| {
            let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
            ranges.join(",")
        };
        for shard in self.0.shards.values() {
            let slots = line(&shard.slots);
            writeln!(shown, "{} at epoch {}: {slots}", shard.name, shard.epoch).unwrap();
        }
        writeln!(shown, "unowned: {}", line(&self.0.unowned())).unwrap();
        for operation in self.0.operations.values() {
            let (id, step) = (operation.id, operation.kind.step_name());
            let (what, outcome) = (operation.description(), operation.outcome.name());
            writeln!(shown, "operation {id}, {what}: {outcome}, {step}").unwrap();
        }
        shown
    }
}

impl Runner for Cluster {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        if let Command::Show = command {
            return Ok(self.show());
        }
        let before = self.0.version;
        let change = self.change(command)?;
        Ok(match self.0.apply(&change.to_bytes(), 7).checked() {
            Err(error) => format!("refused: {error}\n"),
            Ok(reply) if reply.operation != 0 => format!("operation {}\n", reply.operation),
            Ok(reply) if reply.version == before => "no news\n".to_owned(),
            Ok(_) => "noted\n".to_owned(),
        })
    }
}

#[test]
fn the_cluster_knows_of_itself_what_the_scripts_say() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("meta");
    for file in fs::read_dir(folder).unwrap() {
        raft_kv_golden::check_script(&mut Cluster::new(), &file.unwrap().path());
    }
}
