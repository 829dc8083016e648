//! Chooses the commands that go on after a refusal for lack of room: by a trial, or as plain deletes.

use std::collections::BTreeSet;

use raft_kv_peer::Forward;
use raft_kv_plugin_kv::protocol::Command as KvCommand;

use super::{Answered, Asked, Writes, is_disk_full};
use crate::{
    CallOptions, KeyspaceRoute, Reply, ServiceError, metrics::OperationKind, request::removes,
    routing::ShardRoute,
};

impl Writes {
    pub(super) async fn propose_to_full_keyspace(
        &self,
        space: &KeyspaceRoute,
        route: &ShardRoute,
        all: Asked<'_>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let refusal = space.full_error();
        let mut replies = vec![Err(refusal.clone()); all.commands.len()];
        let places = worth_a_trial(all);
        self.propose_some(route, (all, &places), Some(&refusal), &mut replies, options).await;
        self.propose_refused(route, all, &mut replies, options).await;
        let tried = all.operations.iter().zip(&replies).filter(|(kind, _)| !removes(kind));
        tried.for_each(|(_, reply)| space.count_tried(reply.as_ref().err()));
        replies
    }

    /// Has the commands tried that a full disk refused. Then proposes the deletes that are still refused
    /// for lack of room: they need no trial.
    pub(super) async fn propose_refused(
        &self,
        route: &ShardRoute,
        all: Asked<'_>,
        replies: &mut [Reply],
        options: CallOptions,
    ) {
        if let Some(Err(refusal)) = replies.iter().find(|reply| is_disk_full(reply)).cloned() {
            let mut places = worth_a_trial(all);
            places.retain(|place| is_disk_full(&replies[*place]));
            self.propose_some(route, (all, &places), Some(&refusal), replies, options).await;
        }
        let deletes = Vec::from_iter((0..replies.len()).filter(|place| {
            removes(&all.operations[*place])
                && replies[*place].as_ref().is_err_and(ServiceError::lacks_room)
        }));
        self.propose_some(route, (all, &deletes), None, replies, options).await;
    }

    /// Proposes the commands at these positions, and replaces their replies.
    async fn propose_some(
        &self,
        route: &ShardRoute,
        (all, places): (Asked<'_>, &[usize]),
        refusal: Option<&ServiceError>,
        replies: &mut [Reply],
        options: CallOptions,
    ) {
        let (commands, operations) = all.pick(places);
        let some = Asked { commands: &commands, operations: &operations };
        let answered = self.propose_in_parts(route, some, refusal, options).await;
        for (place, reply) in places.iter().zip(answered) {
            replies[*place] = reply;
        }
    }

    /// Like `propose_part`, with a trial at the leader.
    pub(super) async fn try_part(
        &self,
        route: &ShardRoute,
        (Asked { commands, .. }, output_bytes): (Asked<'_>, usize),
        refusal: &ServiceError,
        options: CallOptions,
    ) -> Answered {
        let _reserved = self.admission.answers.reserve(output_bytes);
        let makes_room = matches!(refusal, ServiceError::DiskFull { .. });
        let (group, until) = (route.group, self.admission.deadline(options));
        let forward = Forward { group, commands, makes_room, output_bytes, until };
        let ask = |target| self.ask_for_room(target, route, &forward, options);
        let reply = |outcome: Option<_>| {
            self.proposals.reply(outcome.ok_or_else(|| refusal.clone())?, route)
        };
        match self.proposals.at_leader(route, until, options, ask).await {
            Ok(outcomes) => {
                Answered { replies: outcomes.into_iter().map(reply).collect(), end: None }
            }
            Err(error) => Answered { replies: Vec::new(), end: Some(error) },
        }
    }
}

/// The positions of all commands but increments, which free nothing, and the later puts of a key. If such
/// a put passed a refused one, a batch that is sent again could run the two in the wrong order.
fn worth_a_trial(Asked { commands, operations }: Asked<'_>) -> Vec<usize> {
    let mut written = BTreeSet::new();
    let is_worth = |place: &usize| {
        let is_put = match operations[*place] {
            OperationKind::Put => true,
            OperationKind::Increment => false,
            _ => return true,
        };
        let key = KvCommand::decode(&commands[*place].payload).ok().and_then(|write| write.key());
        key.is_some_and(|key| written.insert(key)) && is_put
    };
    (0..commands.len()).filter(is_worth).collect()
}
