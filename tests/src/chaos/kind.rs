//! The faults that a test can give a node.

use std::time::Duration;

use rand::rngs::StdRng;

use crate::{Cluster, Loss, Proxy, Signal};

/// Long enough for an election while the link is cut, and for a new connection while it is whole.
const FLAP_PHASE: Duration = Duration::from_millis(2500);
const SLOW_SYNC: Duration = Duration::from_millis(150);
const CLOCK_AHEAD_MS: i64 = 3_600_000;

/// The faults of one link concern the link to the next node. They, bad disks and wrong clocks require
/// [`crate::ClusterOptions::faulty`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    Kill,
    Pause,
    /// From the other nodes, but not from clients. Requires a cluster with proxies.
    Partition,
    /// A kill that loses unsynced changes. Requires [`crate::NodeOptions::power_cuts`].
    PowerCut,
    /// A power cut of all nodes at once, after which one stays down.
    Blackout,
    CutLink,
    /// Only the connections that the node dials.
    CutOutward,
    /// Only the connections that it accepts.
    CutInward,
    FlappingLink,
    LossyLink,
    HungDisk,
    SlowDisk,
    FullDisk,
    WrongClock,
}

impl FaultKind {
    /// The faults that leave a node half alive, and that any node of a faulty cluster can get.
    pub const PARTIAL: [Self; 9] = [
        Self::CutLink,
        Self::CutOutward,
        Self::CutInward,
        Self::FlappingLink,
        Self::LossyLink,
        Self::HungDisk,
        Self::SlowDisk,
        Self::FullDisk,
        Self::WrongClock,
    ];

    pub fn ends_process(self) -> bool {
        matches!(self, Self::Kill | Self::PowerCut | Self::Blackout)
    }

    /// Whether the other nodes should count the node as down.
    pub fn takes_down(self) -> bool {
        self.ends_process()
            || matches!(self, Self::Pause | Self::Partition | Self::HungDisk | Self::FullDisk)
    }

    pub fn begin(self, cluster: &mut Cluster, place: usize, rng: &mut StdRng) {
        let (all, next) = (0..cluster.size(), (place + 1) % cluster.size());
        let link = || cluster.link(place, next).into_iter();
        match self {
            Self::Kill => cluster.kill(place),
            Self::Pause => cluster.node(place).signal(Signal::STOP),
            Self::Partition => cluster.isolate(place),
            Self::PowerCut => cluster.cut_power(place..place + 1, Loss::random(rng), rng),
            Self::Blackout => {
                cluster.cut_power(all.clone(), Loss::random(rng), rng);
                all.filter(|other| *other != place).for_each(|other| cluster.restart(other));
            }
            Self::CutLink => link().for_each(Proxy::cut),
            Self::CutOutward => cluster.cut(place, next),
            Self::CutInward => cluster.cut(next, place),
            Self::FlappingLink => link().for_each(|proxy| proxy.flap(FLAP_PHASE)),
            Self::LossyLink => link().for_each(Proxy::lose_packets),
            Self::HungDisk => cluster.disks[place].hang(),
            Self::SlowDisk => cluster.disks[place].slow(SLOW_SYNC),
            Self::FullDisk => cluster.disks[place].fill(),
            Self::WrongClock => cluster.clocks[place].set_ahead(CLOCK_AHEAD_MS),
        }
    }

    /// Does not wait for the node.
    pub fn end(self, cluster: &mut Cluster, place: usize) {
        match self {
            Self::Kill | Self::PowerCut | Self::Blackout => cluster.restart(place),
            Self::Pause => cluster.node(place).signal(Signal::CONT),
            Self::Partition
            | Self::CutLink
            | Self::CutOutward
            | Self::CutInward
            | Self::FlappingLink
            | Self::LossyLink => cluster.heal(),
            Self::HungDisk | Self::SlowDisk | Self::FullDisk => cluster.disks[place].heal(),
            Self::WrongClock => cluster.clocks[place].set_ahead(0),
        }
    }
}
