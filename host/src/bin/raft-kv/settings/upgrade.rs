//! The table `[upgrade]`.

use raft_kv::node::UpgradeConfig;
use raft_kv_topology::meta::FeatureLevel;

use super::sources::Sources;

pub(super) fn upgrade(sources: &mut Sources) -> Result<UpgradeConfig, String> {
    let hold: Option<u32> = sources.optional("upgrade.hold-level", None, "no hold")?;
    // A hold below the cluster's level has no effect, so it may stay in the settings.
    if hold.is_some_and(|hold| hold == 0 || hold > FeatureLevel::NEWEST.number()) {
        return Err(format!("upgrade: hold-level must be between 1 and {}", FeatureLevel::NEWEST));
    }
    Ok(UpgradeConfig {
        hold_level: hold.map(FeatureLevel::from_wire),
        settle: sources.get("upgrade.settle", UpgradeConfig::default().settle)?,
    })
}
