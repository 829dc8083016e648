//! Keeps the queries of a locked slot from delaying those that arrived with them.

use std::{collections::BTreeMap, mem};

use raft_kv_storage::Slot;

use super::{RequestRouter, ShardRequests};
use crate::{Consistency, RequestKind};

impl RequestRouter {
    /// Moves the linearizable queries of each locked slot to a group of their own, behind the others.
    pub(super) fn set_locked_apart(&self, mut groups: Vec<ShardRequests>) -> Vec<ShardRequests> {
        let (kind, mut apart) = (RequestKind::Query(Consistency::Linearizable), BTreeMap::new());
        for group in &mut groups {
            if group.kind != kind || group.operations.len() < 2 {
                continue;
            }
            let shard = self.machine.shard(group.route.group);
            let has_none = match &shard {
                Some(shard) => shard.locks().is_empty(),
                None => group.route.locked_elsewhere.lock().is_empty(),
            };
            if has_none {
                continue;
            }
            let unlocked = ShardRequests::new(kind, &group.route, group.places.len());
            let all = mem::replace(group, unlocked);
            let queries = all.places.into_iter().zip(all.commands).zip(all.operations);
            for ((place, command), operation) in queries {
                let new = || ShardRequests::new(kind, &all.route, 1);
                let is_locked = match &shard {
                    Some(shard) => shard.locks().of(Slot(command.slot)).is_some(),
                    None => all.route.locked_elsewhere.lock().contains(&command.slot),
                };
                let own = match is_locked {
                    true => apart.entry(command.slot).or_insert_with(new),
                    false => &mut *group,
                };
                own.places.push(place);
                own.commands.push(command);
                own.operations.push(operation);
            }
        }
        if !apart.is_empty() {
            groups.retain(|group| !group.places.is_empty());
            groups.extend(apart.into_values());
        }
        groups
    }
}
