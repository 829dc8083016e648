//! Version 0.1.0 ignores the rows and fields that came later, so a return to it is refused while they matter.
//!
//! A layout number would do the same, but costs every request the lookup of a conversion's marker.

use raft_kv_sdk::{Context, Failure, Migrate, Migration};

use super::{Etcd, leases, rows::State};

/// gRPC's status code.
const FAILED_PRECONDITION: u32 = 9;

impl Migrate for Etcd {
    fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
        let is_return = !migration.is_upgrade && migration.to_version == "0.1.0";
        if is_return { check_return(context) } else { Ok(()) }
    }
}

fn check_return(context: &Context<'_>) -> Result<(), Failure> {
    let state = State::load(context).unwrap_or_default();
    let obstacle = if state.job != 0 {
        "a large write is under way: try again after it".to_owned()
    } else if state.is_importing {
        "an import is under way: finish it first".to_owned()
    } else if state.access != 0 {
        "the older version would ignore etcd's users: run `etcdctl auth disable` first".to_owned()
    } else if let Some(id) = leases::beyond_one_wake(context) {
        format!("lease {id:x} has more keys than the older version can delete: revoke it first")
    } else {
        return Ok(());
    };
    Err(Failure::new(FAILED_PRECONDITION, obstacle))
}
