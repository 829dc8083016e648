//! The life of this node's replicas: their creation, their moves, their leaderships and their removal.

mod catch_up;
mod follow;
mod founding;
mod moves;
mod stop;
mod walk;

pub(crate) use catch_up::catch_up_everywhere;
pub(super) use catch_up::catch_up_here;
pub use follow::COPY_FILE;
pub(super) use founding::{begin_generation, found_here};
pub(super) use stop::hand_over_all;
pub use stop::transfer_leaderships;
