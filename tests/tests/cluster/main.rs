//! Clusters of three real nodes: bootstrap, fault tolerance, and the durability of acknowledged
//! writes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod addresses;
mod admin_once;
mod birth;
mod budgets;
mod clocks;
mod counter;
mod damage;
mod disk;
mod doors;
mod expiry;
mod faults;
mod folders;
mod identity;
mod kills;
mod leases;
mod members;
mod names;
mod once;
mod partitions;
mod pauses;
mod power;
mod reads;
mod real_work;
mod recovery;
mod sleep;
mod strangers;
mod upgrade;
