//! The commands that manage shards, nodes, operations and the balancer.

use std::time::{Duration, SystemTime};

use clap::Subcommand;
use raft_kv_client::{Change, Removal};

use super::begin::Begin;

#[derive(Debug, Subcommand)]
pub enum ShardCommand {
    /// List the shards: all, or those of --keyspace.
    List,
    /// Show the details of a shard.
    Show {
        /// The shard's name.
        shard: String,
    },
    /// List the slots that transactions have locked: all, or those of --keyspace.
    Locks,
    #[command(flatten)]
    Change(ShardChange),
    /// Transfer a shard's leadership to a node.
    TransferLeader(Replica),
    /// Reset a shard's time to the cluster's, if it has run far ahead.
    ///
    /// A shard's time can be ahead after most nodes had a wrong clock. Keys with a TTL keep their
    /// expiry time: if the shard's time goes back, they live that much longer and expired keys may
    /// reappear; if it goes forward, keys expire earlier. Retried writes still take effect once.
    SetTime {
        /// The shard's name.
        shard: String,
        /// A time in UTC, such as 2026-01-31T12:00:00Z (default: the time that a majority of the
        /// nodes' clocks agree on).
        #[arg(long, value_name = "TIME", value_parser = humantime::parse_rfc3339)]
        to: Option<SystemTime>,
        /// Show the shard's current and new time; change nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

// The commands that begin an operation. A doc comment here would become the help of `shard`.
#[derive(Debug, Subcommand)]
pub enum ShardChange {
    /// Create a shard from the keyspace's unowned slots, or else from half of its largest shard's slots.
    Create {
        /// The shard's name: up to 64 letters, digits, `-`, `_` and `.`.
        shard: String,
        /// The nodes for its replicas, separated by commas (default: the cluster chooses).
        #[arg(long, value_name = "NODE,NODE", value_delimiter = ',')]
        nodes: Vec<String>,
    },
    /// Delete a shard; its slots become unowned.
    Delete {
        /// The shard's name.
        shard: String,
        /// Delete the shard even if it holds keys. The keys are lost.
        #[arg(long)]
        force: bool,
    },
    /// Rebuild a shard that cannot elect a leader, from one surviving replica.
    ///
    /// The shard restarts from that replica's state. Writes that the replica lacks are lost, even
    /// acknowledged ones. Use --dry-run to see what may be lost.
    Rebuild {
        /// The shard's name.
        shard: String,
        /// The node with the replica to rebuild it from.
        #[arg(long, value_name = "NODE")]
        from: String,
        /// Treat unreachable nodes as permanently lost.
        #[arg(long)]
        force: bool,
        /// Show the shard's replicas and the writes that may be lost; change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Move a replica from one node to another.
    Migrate {
        /// The shard's name.
        shard: String,
        /// The node that has the replica now.
        #[arg(long, value_name = "NODE")]
        from: String,
        /// The node to move the replica to.
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Split a shard in two.
    Split {
        /// The shard's name.
        shard: String,
        /// The names of the two resulting shards, separated by a comma.
        #[arg(long, value_name = "SHARD,SHARD", value_delimiter = ',', required = true)]
        into: Vec<String>,
    },
    /// Merge shards into one.
    Merge {
        /// The shards to merge, separated by commas.
        #[arg(long, value_name = "SHARD,SHARD", value_delimiter = ',', required = true)]
        sources: Vec<String>,
        /// The existing shard that receives their slots.
        #[arg(long, value_name = "SHARD")]
        target: String,
    },
    /// Add a replica on a node, and wait until it is a voter.
    AddReplica(Replica),
    /// Remove a node's replica and delete its data.
    RemoveReplica {
        #[command(flatten)]
        replica: Replica,
        /// Accept that the shard is left with only this many replicas, instead of three.
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
    },
}

impl ShardCommand {
    /// The existing shard that it changes; for a merge, the target.
    pub fn changed_shard(&self) -> Option<&str> {
        match self {
            Self::List
            | Self::Locks
            | Self::Show { .. }
            | Self::Change(ShardChange::Create { .. }) => None,
            Self::TransferLeader(Replica { shard, .. })
            | Self::SetTime { shard, .. }
            | Self::Change(
                ShardChange::Delete { shard, .. }
                | ShardChange::Rebuild { shard, .. }
                | ShardChange::Migrate { shard, .. }
                | ShardChange::Split { shard, .. }
                | ShardChange::Merge { target: shard, .. }
                | ShardChange::AddReplica(Replica { shard, .. })
                | ShardChange::RemoveReplica { replica: Replica { shard, .. }, .. },
            ) => Some(shard),
        }
    }
}

impl From<ShardChange> for Change {
    fn from(command: ShardChange) -> Self {
        match command {
            ShardChange::Create { shard, nodes } => Change::CreateShard { shard, nodes },
            ShardChange::Delete { shard, force } => Change::DeleteShard { shard, force },
            ShardChange::Rebuild { shard, from, force, .. } => {
                Change::RebuildShard { shard, from, force }
            }
            ShardChange::Migrate { shard, from, to } => Change::MigrateShard { shard, from, to },
            ShardChange::Split { shard, into } => Change::SplitShard { shard, new_shards: into },
            ShardChange::Merge { sources, target } => Change::MergeShards { sources, target },
            ShardChange::AddReplica(Replica { shard, node }) => Change::AddReplica { shard, node },
            ShardChange::RemoveReplica { replica: Replica { shard, node }, replicas } => {
                Change::Remove(Removal::replica(shard, node).replicas(replicas))
            }
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct Replica {
    /// The shard's name.
    pub shard: String,
    /// The node's id.
    pub node: String,
}

#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes.
    List,
    /// Add a node to the cluster.
    Add {
        /// The node's id.
        node: String,
        /// The node's address, as HOST:PORT.
        address: String,
    },
    /// Make a token with which a node can join once. It replaces the id's earlier token.
    Token {
        /// The node's id.
        node: String,
        /// The time until the token expires; at most 7d.
        #[arg(long, value_name = "DURATION", value_parser = super::ttl, default_value = "1h")]
        valid_for: Duration,
    },
    /// Move all replicas off a node and remove it from the cluster.
    Remove {
        /// The node's id.
        node: String,
        /// Accept that each shard is left with only this many replicas, instead of three.
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
        /// Change nothing, and show what the removal would do.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum OperationCommand {
    /// List running and recently finished operations.
    List,
    /// Show the state of an operation.
    Show {
        /// The operation's id.
        id: u64,
    },
    /// Begin an operation by the name of its gRPC call, and wait until it ends.
    #[command(subcommand)]
    Begin(Begin),
    /// Roll back an operation if that is still safe, and wait until it ends.
    Cancel {
        /// The operation's id.
        id: u64,
    },
}

#[derive(Debug, Subcommand)]
pub enum BalancerCommand {
    /// Turn automatic rebalancing on.
    On,
    /// Turn automatic rebalancing off.
    Off,
    /// Show whether automatic rebalancing is on.
    Status,
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the feature level, and why it does not rise.
    Level,
    /// Set a level hold: keep the feature level from rising by itself, so that nodes can go back to the older release.
    HoldLevel,
    /// Raise the feature level now, and end a level hold. This cannot be undone.
    RaiseLevel,
}
