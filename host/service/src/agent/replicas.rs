//! The life of this node's replicas: their creation, their moves, their leaderships and their removal.

mod catch_up;
mod follow;
mod founding;
mod leaderships;
mod local;
mod merges;
mod table;
mod walk;

pub(crate) use catch_up::catch_up_everywhere;
pub(super) use catch_up::catch_up_here;
pub use follow::Reconciler;
pub(super) use founding::{Founder, begin_generation};
pub use leaderships::Leaderships;
pub(super) use local::Replicas;
pub use merges::MergeEnder;
pub use table::{COPY_FILE, TableKeeper};
