//! The facts that the cluster's members exchange about themselves: feature levels and zones.

mod level;
mod zones;

pub(super) use level::level_here;
pub use level::{LevelKeeper, LevelView};
pub use zones::ZoneKeeper;
