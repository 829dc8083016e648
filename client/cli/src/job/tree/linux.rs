//! This process's descendants, according to `/proc`.

use std::collections::{HashMap, VecDeque};

use procfs::process::{Process, Stat, all_processes};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, wait};

use super::Member;

/// Fails if `/proc` is that of another PID namespace, or if there are children already, as after
/// `other & exec raft-kv-client`. Those must not be taken for the command's.
pub(super) fn adopt_orphans() -> bool {
    Process::myself().is_ok_and(|own| Pid::from_raw(own.pid) == Some(getpid()))
        && wait(WaitOptions::NOHANG).is_err()
        && set_child_subreaper(Some(getpid())).is_ok()
}

/// Parents come first, so that a script is signalled before it can begin its next step.
pub(super) fn descendants() -> Vec<Member> {
    let mut children: HashMap<i32, Vec<Stat>> = HashMap::new();
    for stat in all_processes().into_iter().flatten().filter_map(|one| one.ok()?.stat().ok()) {
        children.entry(stat.ppid).or_default().push(stat);
    }
    let (mut found, mut parents) = (Vec::new(), VecDeque::from([getpid().as_raw_nonzero().get()]));
    while let Some(parent) = parents.pop_front() {
        for Stat { pid, pgrp: group, comm: name, .. } in
            children.remove(&parent).unwrap_or_default()
        {
            parents.push_back(pid);
            found.extend(Pid::from_raw(pid).map(|pid| Member { pid, group, name }));
        }
    }
    found
}
