//! Refuses a list of endpoints that leads to two clusters.
//!
//! An endpoint that does not answer now is not compared. It refuses the client's requests later if it
//! belongs to another cluster, because each request names the id that was pinned here.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_proto::{
    detail_of,
    keyspace::DEFAULT_KEYSPACE,
    v1::{RoutingRequest, error_detail::Detail},
};
use tokio::time::sleep;

use crate::{
    channel::{Node, Pool},
    error::{Error, Result},
    keyspace::Selection,
    rpc::{Heading, machine},
};

/// Asks all given endpoints for their cluster, and waits up to `patience` for them.
pub(crate) async fn compare_endpoints(pool: &Pool, patience: Duration) -> Result<()> {
    let given = pool.given();
    if given.len() < 2 {
        return Ok(());
    }
    // Every user may see the table of `default`. Another cluster names itself before it checks the token.
    let heading = pool.heading(Arc::new(Selection::named(DEFAULT_KEYSPACE)));
    let asked: FuturesUnordered<_> = given.iter().map(|node| cluster_at(node, &heading)).collect();
    let answers: Vec<_> = asked.take_until(sleep(patience)).collect().await;
    let clusters: BTreeMap<String, String> = answers.into_iter().flatten().collect();
    let Some((_, foreign)) = clusters.iter().find(|(id, _)| !pool.cluster.meet(id)) else {
        return Ok(());
    };
    let each: Vec<String> = clusters.iter().map(|(id, at)| format!("{id} at {at}")).collect();
    let message = format!("the endpoints lead to different clusters: {}", each.join(", "));
    Err(Error::OtherCluster { endpoint: foreign.clone(), message })
}

/// The id of a node's cluster, and the node's endpoint.
async fn cluster_at(node: &Node, heading: &Heading) -> Option<(String, String)> {
    let id = match machine(node.channel(heading.clone())).routing(RoutingRequest::default()).await {
        Ok(answer) => answer.into_inner().cluster_id,
        Err(status) => match detail_of(&status)? {
            Detail::OtherCluster(other) => other.cluster_id,
            _ => return None,
        },
    };
    Some((id, node.endpoint.to_string()))
}
