//! Commands about the cluster itself: its nodes, shards and operations.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime},
};

use raft_kv_client::{Change, ClusterOperation, ClusterState, Error, Removal};

use super::slot_locks::slot_locks;
use crate::{
    Failure, Printer, Remote, Result,
    args::{BalancerCommand, NodeCommand, OperationCommand, Replica, ShardChange, ShardCommand},
    json, text,
};

pub async fn shard(remote: &Remote, printer: &mut Printer, command: ShardCommand) -> Result {
    if let Some((name, selected)) = command.changed_shard().zip(remote.keyspace.as_deref()) {
        let ClusterState { shards, .. } = remote.cluster().await?;
        let own = shards.iter().find(|shard| shard.shard_id == name).map(|one| &one.keyspace);
        if let Some(own) = own.filter(|own| *own != selected) {
            return Err(Failure::BadUsage(format!(
                "shard {name} belongs to keyspace {own}, and {selected} is selected: give \
                 --keyspace {own}"
            )));
        }
    }
    match command {
        ShardCommand::List => list_shards(remote, printer).await,
        ShardCommand::Locks => slot_locks(remote, printer).await,
        ShardCommand::Show { shard } => show_shard(remote, printer, shard).await,
        ShardCommand::TransferLeader(to) => transfer_leader(remote, printer, to).await,
        ShardCommand::SetTime { shard, to, dry_run } => {
            set_time(remote, printer, shard, to, dry_run).await
        }
        ShardCommand::Change(ShardChange::Rebuild { shard, from, force, dry_run: true }) => {
            try_rebuild(remote, printer, shard, from, force).await
        }
        ShardCommand::Change(change) => run_change(remote, printer, change.into()).await,
    }
}

pub async fn node(remote: &Remote, printer: &mut Printer, command: NodeCommand) -> Result {
    match command {
        NodeCommand::List => {
            let ClusterState { nodes, .. } = remote.cluster().await?;
            printer.print(&text::cluster::nodes(&nodes), nodes.iter().map(json::of))
        }
        NodeCommand::Add { node, address } => {
            run_change(remote, printer, Change::AddNode { node, address }).await
        }
        NodeCommand::Token { node, valid_for } => {
            join_token(remote, printer, &node, valid_for).await
        }
        NodeCommand::Remove { node, replicas, dry_run: true } => {
            let preview = remote.admin().await?.preview_removal(&node, replicas).await?;
            printer.print(&text::cluster::removal_preview(&node, &preview), [json::of(&preview)])
        }
        NodeCommand::Remove { node, replicas, dry_run: false } => {
            let removal = Removal::node(node).replicas(replicas);
            run_change(remote, printer, Change::Remove(removal)).await
        }
    }
}

pub async fn operation(
    remote: &Remote,
    printer: &mut Printer,
    command: OperationCommand,
) -> Result {
    match command {
        OperationCommand::List => {
            let ClusterState { mut operations, .. } = remote.cluster().await?;
            operations.sort_by_key(|operation| Reverse(operation.id));
            let text = text::cluster::operations(&operations, now());
            printer.print(&text, operations.iter().map(json::of))
        }
        OperationCommand::Show { id } => {
            let operation = remote.admin().await?.operation(id).await?;
            let text = text::cluster::operation(&operation, now());
            printer.print(&text, [json::of(&operation)])
        }
        OperationCommand::Begin(begin) => run_change(remote, printer, begin.into()).await,
        OperationCommand::Cancel { id } => {
            let ended = remote.admin().await?.cancel(id).await;
            print_end(printer, ended)
        }
    }
}

pub async fn balancer(remote: &Remote, printer: &mut Printer, command: BalancerCommand) -> Result {
    let on = match command {
        BalancerCommand::Status => remote.cluster().await?.balancer,
        BalancerCommand::On | BalancerCommand::Off => {
            let on = matches!(command, BalancerCommand::On);
            remote.admin().await?.set_balancer(on).await?;
            on
        }
    };
    let text = format!("the balancer is {}\n", text::on_or_off(on));
    printer.print(&text, [json::cluster::balancer(on)])
}

/// Text output is the token alone, for `$(...)`.
async fn join_token(
    remote: &Remote,
    printer: &mut Printer,
    node: &str,
    valid_for: Duration,
) -> Result {
    let token = remote.admin().await?.create_join_token(node, valid_for).await?;
    if token.replaces_member {
        printer.warn(&format!(
            "{node} is a member: a node that joins with this token takes its place, and its \
             replicas are rebuilt"
        ));
    }
    printer.print(&format!("{}\n", token.secret), [json::cluster::join_token(node, &token)])
}

async fn list_shards(remote: &Remote, printer: &mut Printer) -> Result {
    let admin = remote.admin().await?;
    let ClusterState { mut shards, .. } = admin.cluster().await?;
    if let Some(name) = &remote.keyspace {
        shards.retain(|shard| shard.keyspace == *name);
        if shards.is_empty() {
            // Distinguishes a missing keyspace from one without shards.
            admin.keyspace(name).await?;
        }
    }
    printer.print(&text::cluster::shards(&shards), shards.iter().map(json::of))
}

async fn show_shard(remote: &Remote, printer: &mut Printer, name: String) -> Result {
    let ClusterState { shards, .. } = remote.cluster().await?;
    match shards.iter().find(|shard| shard.shard_id == name) {
        Some(shard) => printer.print(&text::cluster::shard(shard), [json::of(shard)]),
        None => Err(Failure::NoSuchShard(name)),
    }
}

async fn try_rebuild(
    remote: &Remote,
    printer: &mut Printer,
    shard: String,
    from: String,
    force: bool,
) -> Result {
    let preview = remote.admin().await?.try_rebuild(&shard, &from, force).await?;
    let text = text::cluster::rebuild_preview(&preview);
    printer.print(&text, [json::cluster::rebuild_preview(&shard, &from, &preview)])
}

async fn transfer_leader(remote: &Remote, printer: &mut Printer, to: Replica) -> Result {
    let Replica { shard, node } = to;
    let number = remote.admin().await?.transfer_leader(&shard, &node).await?;
    let text = format!("{node} leads {shard} (replica {number})\n");
    printer.print(&text, [json::leader(&shard, &node, number)])
}

async fn set_time(
    remote: &Remote,
    printer: &mut Printer,
    shard: String,
    to: Option<SystemTime>,
    dry_run: bool,
) -> Result {
    let admin = remote.admin().await?;
    let set = match dry_run {
        true => admin.try_set_time(&shard, to).await?,
        false => admin.set_time(&shard, to).await?,
    };
    let text = text::cluster::time_change(&shard, &set, dry_run);
    printer.print(&text, [json::cluster::time_change(&shard, &set)])
}

pub async fn run_change(remote: &Remote, printer: &mut Printer, change: Change) -> Result {
    let ended = remote.admin().await?.change(change).await;
    print_end(printer, ended)
}

/// Prints an operation's outcome, or that it is still running.
pub fn print_end(printer: &mut Printer, ended: Result<ClusterOperation, Error>) -> Result {
    let (operation, failure) = match ended {
        Ok(operation) => {
            let breaks = text::plugin::breaks(&operation.breaks);
            let text = format!("{}\n{breaks}", text::cluster::end(&operation));
            return printer.print(&text, [json::of(&operation)]);
        }
        Err(Error::StillRunning { operation }) => {
            (operation.clone(), Failure::StillRunning(operation))
        }
        Err(Error::RolledBack { operation }) => {
            (operation.clone(), Error::RolledBack { operation }.into())
        }
        Err(error) => return Err(error.into()),
    };
    // JSON output has the whole operation; text output has only the error message.
    printer.print("", [json::of(&operation)])?;
    Err(failure)
}

/// [`print_end`], and then the command that returns a keyspace to the moment before the operation.
pub fn print_end_with_undo(
    remote: &Remote,
    printer: &mut Printer,
    ended: Result<ClusterOperation, Error>,
    keyspace: &str,
) -> Result {
    let undo = match &ended {
        Ok(operation) => operation.undo_advice(&remote.program, keyspace),
        Err(Error::StillRunning { operation }) => operation.undo_advice(&remote.program, keyspace),
        Err(_) => None,
    };
    let outcome = print_end(printer, ended);
    if let Some(undo) = undo {
        printer.print(&format!("{undo}\n"), [])?;
    }
    outcome
}

/// The time since 1970.
pub fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
