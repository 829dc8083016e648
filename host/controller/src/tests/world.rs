//! The controller's calls to the cluster in memory, and the faults that a call can meet.
//!
//! A call fails at once where a node would search for a leader first.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_kv_formats::peer::order::Kind;
use raft_kv_topology::{
    meta::{Change, META_GROUP},
    node_number,
};
use raft_lite::{GroupId, NodeId, RequestError};

use super::cluster::Cluster;
use crate::{Answer, Call, ChangeOutcome, ControlError, Look};

/// The delay of a call that meets [`Fault::Late`]: long enough for several further attempts.
const LATE_BY_MS: u64 = 500;
/// The absence of a node that meets [`Fault::NodeDead`]: longer than a shard may be frozen.
const DEAD_FOR_MS: u64 = 5000;

/// A fault injected into a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It fails and has no effect.
    Refused,
    /// It takes effect, and fails with an unknown outcome.
    AnswerLost,
    /// It fails with an unknown outcome, and arrives later.
    Late,
    /// The groups that the called node leads get other leaders. A call for a leader fails.
    LeaderMoved,
    /// The called node dies before the call arrives, and returns later.
    NodeDead,
    /// It takes effect, and the controller is dropped before the answer. A new one starts.
    Restarted,
    /// It is done, and a new controller starts. The old one runs until it notices.
    Deposed,
    /// A user cancels all running operations, but not their children, just before it is done.
    Cancelled,
}

impl Fault {
    pub(super) const ALL: [Fault; 8] = [
        Fault::Refused,
        Fault::AnswerLost,
        Fault::Late,
        Fault::LeaderMoved,
        Fault::NodeDead,
        Fault::Restarted,
        Fault::Deposed,
        Fault::Cancelled,
    ];
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Node(NodeId),
    LeaderOf(GroupId),
}

type Delayed = Box<dyn FnOnce(&mut Cluster)>;

/// The cluster, and what stands between it and its controllers.
#[derive(Default)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    /// The calls that have arrived, in words.
    pub(super) calls: Vec<String>,
    /// The faults that are still to come, by the place of their call in `calls`.
    pub(super) faults: BTreeMap<usize, Fault>,
    /// Scheduled effects on the cluster, each with its cluster time.
    pub(super) delayed: Vec<(u64, Delayed)>,
    /// The number of the controller that leads.
    pub(super) term: u64,
    /// All controllers are to be dropped before the next tick.
    pub(super) crashed: bool,
}

impl World {
    fn node(&self, target: Target) -> Result<String, RequestError> {
        match target {
            Target::LeaderOf(group) => self.cluster.leader(group),
            Target::Node(number) => {
                let node = self.cluster.meta.nodes.keys().find(|id| node_number(id) == number);
                node.cloned().ok_or_else(|| RequestError::Unavailable("no such node".to_owned()))
            }
        }
    }

    /// A call arrives. `effect` carries it out at the node that it is given.
    fn arrive<T: 'static>(
        &mut self,
        target: Target,
        what: &str,
        effect: impl FnOnce(&mut Cluster, &str) -> Result<T, RequestError> + 'static,
    ) -> Result<T, RequestError> {
        let fault = self.faults.remove(&self.calls.len());
        self.calls.push(format!("{target:?}: {what}"));
        let node = self.node(target)?;
        let unavailable = || RequestError::Unavailable("a fault of the test".to_owned());
        let unknown = || RequestError::OutcomeUnknown("a fault of the test".to_owned());
        match fault {
            None => {}
            Some(Fault::Refused) => return Err(unavailable()),
            Some(Fault::AnswerLost) => return effect(&mut self.cluster, &node).and(Err(unknown())),
            Some(Fault::Late) => {
                self.delay(LATE_BY_MS, move |cluster| {
                    if !matches!(target, Target::LeaderOf(group) if cluster.leader(group).is_err())
                    {
                        // Nobody waits for the answer.
                        let _ = effect(cluster, &node);
                    }
                });
                return Err(unknown());
            }
            Some(Fault::LeaderMoved) => {
                let mut led: Vec<GroupId> = self.cluster.groups.keys().copied().collect();
                led.retain(|group| self.cluster.leader(*group).is_ok_and(|leader| leader == node));
                for group in led {
                    self.cluster.move_leader(group);
                }
                if matches!(target, Target::LeaderOf(_)) {
                    return Err(RequestError::NotLeader { leader: None });
                }
            }
            Some(Fault::NodeDead) => {
                self.cluster.dead.insert(node.clone());
                self.delay(DEAD_FOR_MS, move |cluster| {
                    cluster.dead.remove(&node);
                });
                return Err(unavailable());
            }
            Some(Fault::Restarted) => (self.term, self.crashed) = (self.term + 1, true),
            Some(Fault::Deposed) => self.term += 1,
            Some(Fault::Cancelled) => {
                let running = self
                    .cluster
                    .meta
                    .operations
                    .values()
                    .filter(|o| o.is_running() && !o.origin.is_operation());
                let ids: Vec<u64> = running.map(|operation| operation.id.0).collect();
                for id in ids {
                    if let Err(error) = self.cluster.tell_meta(Change::Cancel(id)) {
                        assert!(error.to_string().contains("no longer be rolled back"), "{error}");
                    }
                }
            }
        }
        effect(&mut self.cluster, &node)
    }

    fn delay(&mut self, by_ms: u64, event: impl FnOnce(&mut Cluster) + 'static) {
        self.delayed.push((self.cluster.now_ms + by_ms, Box::new(event)));
    }

    /// Carries out a call that has arrived.
    pub(super) fn perform(&mut self, call: Call) -> Result<Answer, ControlError> {
        let answer = match call {
            Call::TellMeta(change) => return self.tell_meta(change),
            Call::Enroll(shard) => return self.perform(Call::observe(&shard)),
            Call::Note(note) => {
                let apply = |cluster: &mut Cluster, _: &str| {
                    Ok(cluster.meta.apply(&note.into_bytes(), cluster.now_ms))
                };
                let told = self.arrive(Target::LeaderOf(META_GROUP), "Note", apply);
                told.map_err(ControlError::Unavailable)?.checked()?;
                Ok(Answer::Done)
            }
            Call::DeletePlugin { name, version } => {
                let id = self.cluster.meta.plugin_named(&name, &version)?.0;
                return self.tell_meta(Change::DropPlugin(Bytes::copy_from_slice(&id)));
            }
            Call::Order { node, kind } => self.order(Target::Node(node), kind),
            Call::OrderLeader { group, kind, .. } => self.order(Target::LeaderOf(group), kind),
            Call::Look { group, .. } => {
                self.arrive(Target::LeaderOf(group), "Look", move |cluster, node| {
                    let look = cluster.report(group, node).and_then(Look::of);
                    let look = look.ok_or(RequestError::NotLeader { leader: None })?;
                    Ok(Answer::Look(Box::new(look)))
                })
            }
            Call::Change { group, epoch, change, .. } => {
                let what = format!("{change:?} at epoch {epoch}");
                let changed = self.arrive(Target::LeaderOf(group), &what, move |cluster, _| {
                    cluster.change(group, epoch, &change)
                });
                match changed {
                    // The group is gone.
                    Err(RequestError::Refused(_)) => Ok(Answer::Changed(ChangeOutcome::StaleEpoch)),
                    outcome => outcome.map(Answer::Changed),
                }
            }
            Call::MoveTimeOn(group) => {
                self.arrive(Target::LeaderOf(group), "an empty entry", move |cluster, _| {
                    cluster.append(group).map(|_| Answer::Done)
                })
            }
            Call::Failpoint(_) => Ok(Answer::Done),
        };
        answer.map_err(ControlError::Unavailable)
    }

    fn tell_meta(&mut self, change: Change) -> Result<Answer, ControlError> {
        let (target, what) = (Target::LeaderOf(META_GROUP), format!("{change:?}"));
        let told = self.arrive(target, &what, move |cluster, _| {
            Ok(cluster.tell_meta(change).inspect(|reply| cluster.check_begun(reply.begun())))
        });
        told.map_err(ControlError::Unavailable)??;
        Ok(Answer::Done)
    }

    fn order(&mut self, target: Target, kind: Kind) -> Result<Answer, RequestError> {
        self.arrive(target, &format!("{kind:?}"), move |cluster, node| {
            Ok(Answer::Response(Box::new(cluster.order(node, kind)?)))
        })
    }
}
