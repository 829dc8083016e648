//! Layout 2 only adds rows and fields. Version 0.1.0 would ignore them, so a return to it is refused while they matter.

use raft_kv_sdk::{Context, Failure, Layout, Step};

use super::{leases, rows::State};

/// gRPC's status code.
const FAILED_PRECONDITION: u32 = 9;

/// The layout of the rows.
pub const LAYOUT: Layout = Layout::new(2, &[Step::new(2, |_| Ok(()), check_return)]);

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
