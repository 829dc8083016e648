//! Shards and outcomes, as scripts print them.

use std::fmt::Write;

use raft_kv_topology::{Phase, Refusal, ShardDescriptor};
use raft_lite::{CommandOutcome, Effects, GroupId, Rejection, ReplicaId};

/// An entry's outcome as text.
pub(crate) fn effects(effects: &Effects) -> String {
    let mut shown = match &effects.outcomes[..] {
        [CommandOutcome::Applied(_)] => "applied".to_owned(),
        [CommandOutcome::Failed(failure)] => match Refusal::from_number(failure.code) {
            Some(refusal) => format!("refused: {refusal}"),
            None => format!("failed: {}", failure.message),
        },
        [CommandOutcome::Rejected(rejection)] => format!("rejected: {}", reason(*rejection)),
        other => panic!("one entry had the outcomes {other:?}"),
    };
    let born = effects.born.iter().map(|born| (born.group, born.replica));
    replicas(&mut shown, "born", born);
    replicas(&mut shown, "gone", effects.gone.iter().copied());
    shown
}

fn reason(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::SlotNotOwned => "the shard does not own the slot",
        Rejection::Frozen => "the shard is frozen",
        Rejection::Expired => "it is too late",
        Rejection::Answered => "its answer is not needed any more",
        Rejection::StaleEpoch => "the shard has changed since",
        Rejection::EntryFull => "the commands before it have filled its entry",
        Rejection::OtherCommand => "another command had its number",
        Rejection::AnswerNotKept => "it was carried out before, and its answer was not kept",
        Rejection::SessionFull => "its session has too many answers",
        Rejection::TooFarOff => "it would be open for too long",
        Rejection::KeyMissing => "it lacks its key",
        Rejection::CallerMissing => "it lacks its caller",
        Rejection::OtherProtocol => "it is for another plugin",
    }
}

fn replicas(shown: &mut String, what: &str, replicas: impl Iterator<Item = (GroupId, ReplicaId)>) {
    for (group, replica) in replicas {
        write!(shown, "; {what}: replica {replica} of shard {group}").unwrap();
    }
}

/// A shard on a line.
pub(crate) fn record(record: &ShardDescriptor) -> String {
    let ShardDescriptor { group, epoch, slots, phase, absorbed, membership, .. } = record;
    let slots: Vec<String> = slots.iter().map(ToString::to_string).collect();
    let phase = match phase {
        Phase::Creating { .. } => "being created".to_owned(),
        Phase::Serving => "serving".to_owned(),
        Phase::Prepared { merge } => format!("prepared for merge {}", merge.0),
        Phase::Frozen(frozen) => {
            format!("frozen for merge {} into shard {}", frozen.merge.0, frozen.target)
        }
        Phase::Closed { .. } => "closed".to_owned(),
        Phase::Retired => "retired".to_owned(),
        Phase::Restoring { .. } => "being restored".to_owned(),
        Phase::Held => "held".to_owned(),
    };
    let mut shown = format!("shard {group} at epoch {epoch}: {} {phase}", slots.join(","));
    if !absorbed.is_empty() {
        let absorbed: Vec<String> = absorbed.iter().map(ToString::to_string).collect();
        write!(shown, ", took in {}", absorbed.join(", ")).unwrap();
    }
    if !membership.learners.is_empty() || membership.is_joint() {
        write!(shown, ", its replicas are changing").unwrap();
    }
    shown
}
