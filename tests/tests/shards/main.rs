//! Clusters that change while they serve: shards that are made, split, merged, moved and
//! deleted, nodes that come and go, and crashes in the middle of all that.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod backup;
mod balancer;
mod expensive;
mod forwarded;
mod frozen;
mod halted;
mod healing;
mod history;
mod monitoring;
mod nodes;
mod outages;
mod placement;
mod points;
mod refusals;
mod removals;
mod replication;
mod scan;
mod short_scans;
mod stuck;
mod support;
mod zones;
