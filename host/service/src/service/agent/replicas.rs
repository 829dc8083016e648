//! The life of this node's replicas: their creation, their moves, their leaderships and their removal.

mod catch_up;
mod follow;
mod founding;
mod moves;
mod stop;
mod walk;

pub(in crate::service) use catch_up::catch_up_everywhere;
pub(super) use catch_up::catch_up_here;
pub use follow::COPY_FILE;
pub(super) use founding::found_here;
pub use stop::transfer_leaderships;
