//! Matches the logs found at a start with the replicas on record.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    config::GroupDescriptor,
    log_store::{Durability, LogChange, LogState, LogStore, LogStoreError, LogWrite},
    shared::GroupShared,
    startup::{Startup, decide_startup},
    types::GroupId,
};

/// The replicas that can run, with their logs, and those that can not.
pub(crate) type Prepared = (Vec<(GroupDescriptor, LogState)>, BTreeMap<GroupId, Arc<GroupShared>>);

/// Makes logs for new replicas, removes those nobody owns, and quarantines
/// replicas that do not fit their log.
pub(crate) fn prepare_logs(
    log: &dyn LogStore,
    descriptors: Vec<GroupDescriptor>,
) -> Result<Prepared, LogStoreError> {
    let mut write = LogWrite::new();
    let mut runnable = Vec::new();
    let mut quarantined = BTreeMap::new();
    let known: BTreeSet<GroupId> = descriptors.iter().map(|descriptor| descriptor.group).collect();
    for group in log.groups().into_iter().filter(|group| !known.contains(group)) {
        // Keep the vote of an absent replica, which may still be created.
        if matches!(log.state(group), Ok(Some(state)) if state.is_ballot()) {
            continue;
        }
        tracing::warn!(group = group.0, "removing a Raft log that belongs to no replica");
        write.push(group, LogChange::Clean);
    }
    for mut descriptor in descriptors {
        let group = descriptor.group;
        if let Some(reason) = descriptor.halted.take() {
            let shared = descriptor.shared();
            shared.halt(reason);
            quarantined.insert(group, Arc::new(shared));
            continue;
        }
        let found = log.state(group).map_err(|error| error.to_string());
        match decide_startup(descriptor.record, found) {
            Startup::Resume(state) => runnable.push((descriptor, state)),
            Startup::Create { start, hard_state } => {
                write.push(group, LogChange::Create { start, hard_state });
                runnable.push((descriptor, LogState { hard_state, start, last: start }));
            }
            Startup::Quarantine(reason) => {
                let shared = descriptor.shared();
                shared.halt(reason);
                quarantined.insert(group, Arc::new(shared));
            }
        }
    }
    if !write.is_empty() {
        log.write(write, Durability::Synced)?;
    }
    Ok((runnable, quarantined))
}
