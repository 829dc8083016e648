//! Performs a controller's call at the node where it has arrived.
//!
//! The simulated machine has no plugins and no sizes, and its disk is never full. Its reports carry no
//! state hashes: the invariants compare those after every entry. Meta is not told of a lost disk, so the
//! controller takes a replica that was lost with it for one that is still to come.

use raft_kv_controller::{
    Answer, Call, ChangeOutcome, ControlError, Leader, Look, NextMove, next_step,
};
use raft_kv_formats::peer::{
    FoundOrder, LookOrder, MemberReport, MoveAnswer, MoveOrder, NodeReport, OrderResponse,
    ReplicaReport, order::Kind,
};
use raft_kv_topology::{
    Refusal, ShardDescriptor, ShardRecord,
    meta::{Change, EndShard, OperationId},
};
use raft_lite::{
    CommandOutcome, GroupId, NodeId, PendingReply, Proposal, RequestError, Role, StateMachine,
};

use super::CallResult;
use crate::{Sim, node::SimNode};

type Proposed = Result<Vec<CommandOutcome>, RequestError>;

const NOT_LEADER: RequestError = RequestError::NotLeader { leader: None };

/// The node must be running. `reply` is called once the outcome is known, or with an error if the
/// node crashes first.
pub(super) fn perform(
    sim: &mut Sim,
    id: NodeId,
    call: Call,
    reply: impl FnOnce(CallResult) + Send + 'static,
) {
    let unavailable = ControlError::Unavailable;
    match call {
        Call::TellMeta(change) => reply(tell_meta(sim, change)),
        Call::Enroll(mut shard) => {
            shard.lineage.generation = shard.lineage.generation.next(sim.control.now().unix_ms, 0);
            perform(sim, id, Call::observe(&shard), reply);
        }
        Call::Order { kind, .. } | Call::OrderLeader { kind, .. } => {
            let response = carry_out(sim, id, kind).map(Box::new);
            reply(response.map(Answer::Response).map_err(unavailable));
        }
        Call::Look { group, .. } => {
            reply(look(sim, id, group).map(Box::new).map(Answer::Look).map_err(unavailable));
        }
        Call::Change { group, epoch, change, .. } => {
            let reply = Box::new(move |proposed: Proposed| {
                reply(outcome_of(proposed).map(Answer::Changed).map_err(unavailable));
            });
            sim.with_raft(id, |raft| raft.change_group(group, epoch, change.encode(), reply));
        }
        Call::MoveTimeOn(group) => {
            let reply = Box::new(move |proposed: Proposed| {
                reply(proposed.map(|_| Answer::Done).map_err(unavailable));
            });
            let commands = Vec::new();
            let reply = PendingReply::new(reply);
            let proposal = Proposal { group, commands, makes_room: true, output_bytes: 0, reply };
            sim.with_raft(id, |raft| raft.propose(proposal));
        }
        Call::Note(_) | Call::DeletePlugin { .. } => reply(Err(unavailable(not_simulated()))),
        Call::Failpoint(_) => reply(Ok(Answer::Done)),
    }
}

fn not_simulated() -> RequestError {
    RequestError::Refused("it is not simulated".to_owned())
}

fn tell_meta(sim: &mut Sim, change: Change) -> CallResult {
    // A forced deletion gives up a shard whose nodes are out of reach. Those may serve on, which the
    // operator accepts and the invariants do not. So the call fails, and the deletion waits for a leader.
    if matches!(change, Change::EndShard(EndShard { deletion: Some(_), .. })) {
        return Err(ControlError::Unavailable(not_simulated()));
    }
    let stepping = if let Change::Step(step) = &change { Some(step.operation.id) } else { None };
    sim.tell_meta(change)?;
    if let Some(id) = stepping {
        sim.quorums.note_step(&sim.meta, OperationId(id));
    }
    Ok(Answer::Done)
}

fn outcome_of(proposed: Proposed) -> Result<ChangeOutcome, RequestError> {
    match proposed.as_deref() {
        Ok([CommandOutcome::Applied(record)]) => {
            Ok(ChangeOutcome::Applied(Box::new(ShardDescriptor::decode(record).unwrap())))
        }
        Ok([CommandOutcome::Failed(failure)]) => {
            let refusal = Refusal::from_number(failure.code).unwrap();
            Ok(ChangeOutcome::Refused(refusal, failure.message.clone()))
        }
        Ok(_) | Err(RequestError::Refused(_)) => Ok(ChangeOutcome::StaleEpoch),
        Err(error) => Err(error.clone()),
    }
}

fn carry_out(sim: &mut Sim, id: NodeId, kind: Kind) -> Result<OrderResponse, RequestError> {
    let mut response = OrderResponse::default();
    match kind {
        Kind::Report(order) => {
            let node = &sim.nodes[&id];
            let records = node.machine.records();
            let replicas = records.iter().map(|record| report(node, record)).collect();
            let whole = NodeReport { replicas, disk_room_bytes: u64::MAX, ..NodeReport::default() };
            response.report = Some(whole.answering(order));
        }
        Kind::Look(LookOrder { group, anywhere: true }) => {
            let node = &sim.nodes[&id];
            let record = node.machine.record(GroupId(group));
            response.replica = record.map(|record| report(node, &record));
        }
        Kind::Flush(_) => sim.nodes[&id].machine.request_flush(),
        Kind::Found(order) => found(sim, id, &order)?,
        Kind::Move(order) => response.r#move = Some(move_step(sim, id, order)?),
        _ => return Err(not_simulated()),
    }
    Ok(response)
}

fn report(node: &SimNode, record: &ShardRecord) -> ReplicaReport {
    let (status, state) = (node.status(record.group), node.machine.applied(record.group));
    ReplicaReport {
        record: record.encode().into(),
        leads: node.leads_settled(record.group),
        applied_index: state.applied.index.0,
        halted: status.and_then(|(status, _)| status.halted).unwrap_or_default(),
        time_ms: state.time_ms,
        ..ReplicaReport::default()
    }
}

/// The leader's view of the shard. As on a real node, leadership is not confirmed by a quorum.
fn look(sim: &mut Sim, id: NodeId, group: GroupId) -> Result<Look, RequestError> {
    let members = sim.progress_at(id, group).into_iter().map(|member| MemberReport {
        replica: member.replica.0,
        node: member.node.0,
        is_voter: member.is_voter,
        is_caught_up: member.is_caught_up,
    });
    let members: Vec<MemberReport> = members.collect();
    let node = &sim.nodes[&id];
    let leads = node.leads_settled(group) && !members.is_empty();
    let record = node.machine.record(group).filter(|_| leads).ok_or(NOT_LEADER)?;
    Ok(Look::of(ReplicaReport { members, ..report(node, &record) }).unwrap())
}

/// Makes a replica of a new shard.
fn found(sim: &mut Sim, id: NodeId, order: &FoundOrder) -> Result<(), RequestError> {
    let shard = ShardDescriptor::decode(&order.record).unwrap();
    let (group, replica) = (shard.group, shard.membership.replica_on(id).unwrap());
    let machine = &sim.nodes[&id].machine;
    if !machine.never_lost(group) {
        return Err(RequestError::Refused("the node has another disk by now".to_owned()));
    }
    if machine.replica(group).is_some() || machine.was_removed(group).is_some() {
        return Ok(());
    }
    let time_ms = match shard.membership.voters.len() {
        1 => sim.control.now().unix_ms,
        _ => shard.lineage.generation.founded_ms(),
    };
    let Some(descriptor) = machine.found(shard.into_record(replica), time_ms) else {
        return Err(RequestError::Unavailable("another replica owns its slots".to_owned()));
    };
    sim.summary.creations += 1;
    if sim.control.chance(sim.crashes) {
        sim.crash(id);
        return Err(RequestError::Stopping);
    }
    sim.with_raft(id, |raft| raft.add_replica(descriptor));
    Ok(())
}

/// Takes one step of a move, at the shard's leader. It does not wait for the step's outcome: the next
/// order finds that.
fn move_step(sim: &mut Sim, id: NodeId, order: MoveOrder) -> Result<MoveAnswer, RequestError> {
    let group = GroupId(order.group);
    let status = sim.nodes[&id].status(group).filter(|(status, _)| status.role == Role::Leader);
    let (status, _) = status.ok_or(NOT_LEADER)?;
    let progress = sim.progress_at(id, group);
    let (replica, epoch, members) = (status.replica, status.epoch, &*status.membership);
    let leader = Leader { replica, epoch, members, progress: &progress };
    let message = match next_step(leader, &order) {
        NextMove::Done => return Ok(MoveAnswer { done: true, message: String::new() }),
        NextMove::Wait(reason) => reason,
        NextMove::HandOver(to) => {
            sim.with_raft(id, |raft| raft.transfer_leader(group, to));
            "another replica is taking over the leadership".to_owned()
        }
        NextMove::Change(change) => {
            sim.propose_members(group, id, change);
            "the shard's replicas are changing".to_owned()
        }
    };
    Ok(MoveAnswer { done: false, message })
}
