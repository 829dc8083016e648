//! etcd's API on a keyspace. The ignored tests run etcd, its clients, Kubernetes and Patroni:
//! `scripts/test-etcd.sh` installs those and runs them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod api;
mod clients;
mod differential;
mod faults;
mod kubernetes;
mod patroni;
mod sizes;
mod support;
mod users;
mod watches;
