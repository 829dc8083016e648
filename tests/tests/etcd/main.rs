//! etcd's API on a keyspace. The ignored tests run etcd, its clients, Kubernetes and Patroni:
//! `scripts/test-etcd.sh` installs those and runs them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod api;
mod auth;
mod clients;
mod differential;
mod faults;
mod followers;
mod isolation;
mod kubernetes;
mod large_writes;
mod lists;
mod moves;
mod operators;
mod patroni;
mod recipes;
mod sizes;
mod snapshots;
mod streams;
mod support;
mod users;
mod watches;
