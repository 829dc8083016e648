//! Defines the parts of the node agent and the admin front. A part has only the handles that it names.

use super::{LocalNode, RequestRouter};

/// The owners of the handles.
pub(crate) type Layers<'a> = (&'a LocalNode, &'a RequestRouter);

/// Defines a struct, and its constructor `new(layers, TAKEN…) -> Arc<Self>`. Its fields come in three lists:
///
/// - `uses`: handles, copied from the fields of these names in the [`Layers`];
/// - `takes`: the constructor's further arguments, such as other parts;
/// - `owns`: the part's own state, which begins with its default.
macro_rules! part {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $part:ident {
            uses $($handle:ident),+;
            $(takes $($taken:ident: $taken_type:ty),+;)?
            $(owns $($(#[$comment:meta])* $owned:ident: $owned_type:ty),+;)?
        }
    ) => {
        $(#[$attribute])*
        $visibility struct $part {
            $($handle: $crate::part::handle_type!($handle),)+
            $($($taken: $taken_type,)+)?
            $($($(#[$comment])* $owned: $owned_type,)+)?
        }

        impl $part {
            #[allow(clippy::too_many_arguments, reason = "each argument has a type of its own")]
            pub(crate) fn new(
                layers: $crate::part::Layers<'_>,
                $($($taken: &$taken_type,)+)?
            ) -> std::sync::Arc<Self> {
                std::sync::Arc::new($part {
                    $($handle: $crate::part::owner!(layers, $handle).$handle.clone(),)+
                    $($($taken: Clone::clone($taken),)+)?
                    $($($owned: Default::default(),)+)?
                })
            }
        }
    };
}

macro_rules! handle_type {
    (raft) => { std::sync::Arc<raft_lite::MultiRaft> };
    (network) => { std::sync::Arc<raft_kv_peer::Network> };
    (machine) => { std::sync::Arc<raft_kv_engine::Machine> };
    (metrics) => { std::sync::Arc<$crate::metrics::Metrics> };
    (info) => { $crate::NodeInfo };
    (meta) => { std::sync::Arc<$crate::MetaWatch> };
    (routing) => { std::sync::Arc<$crate::Routing> };
    (admission) => { std::sync::Arc<$crate::Admission> };
    (gate) => { std::sync::Arc<$crate::gate::Gate> };
    (proposals) => { std::sync::Arc<$crate::proposals::Proposals> };
    (reads) => { std::sync::Arc<$crate::reads::Reads> };
    (writes) => { std::sync::Arc<$crate::writes::Writes> };
    (meta_client) => { std::sync::Arc<$crate::meta_client::MetaClient> };
    (fuel) => { std::sync::Arc<$crate::out_of_fuel::FuelAdviser> };
    (transactions) => { std::sync::Arc<$crate::Transactions> };
    (endpoints) => { std::sync::Arc<$crate::Endpoints> };
    (couriers) => { std::sync::Arc<$crate::Couriers> };
}

#[rustfmt::skip]
macro_rules! owner {
    ($layers:ident, raft) => { $layers.0 };
    ($layers:ident, network) => { $layers.0 };
    ($layers:ident, machine) => { $layers.0 };
    ($layers:ident, metrics) => { $layers.0 };
    ($layers:ident, info) => { $layers.0 };
    ($layers:ident, $other:ident) => { $layers.1 };
}

pub(crate) use {handle_type, owner, part};
