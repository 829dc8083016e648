//! Grants: the keyspaces and endpoints that a keyspace's plugin may send to.

use raft_kv_proto::v1;

use super::Admin;
use crate::{error::Result, rpc::admin};

pub use raft_kv_proto::v1::GrantsResponse as Grants;

/// The destination of a grant.
#[derive(Clone, Debug)]
pub struct Grantee {
    keyspace: String,
    endpoint: String,
}

impl Grantee {
    /// The keyspace that has this name now.
    pub fn keyspace(name: impl Into<String>) -> Self {
        Grantee { keyspace: name.into(), endpoint: String::new() }
    }

    /// The endpoint of this name. It need not be configured yet.
    pub fn endpoint(name: impl Into<String>) -> Self {
        Grantee { keyspace: String::new(), endpoint: name.into() }
    }

    fn request(self, source: &str) -> v1::GrantRequest {
        let mut request = v1::GrantRequest::default();
        (request.keyspace, request.to, request.endpoint) =
            (source.to_owned(), self.keyspace, self.endpoint);
        request
    }
}

impl Admin {
    /// Lets a keyspace send messages to another keyspace, or call an endpoint. Returns all its grants.
    ///
    /// # Errors
    /// [`Error::NotFound`](crate::Error::NotFound) for an unknown keyspace, and
    /// [`Error::Conflict`](crate::Error::Conflict) at a limit.
    pub async fn grant(&self, keyspace: &str, to: Grantee) -> Result<Grants> {
        let grant = |channel, request| async move { admin(channel).grant(request).await };
        self.once(to.request(keyspace), grant).await
    }

    /// Removes a grant and returns the others. Messages that need it wait in their outbox.
    /// A grant that does not exist is an error.
    /// The result's `confirmation` names the nodes that were not reached.
    pub async fn revoke(&self, keyspace: &str, to: Grantee) -> Result<Grants> {
        let revoke = |channel, request| async move { admin(channel).revoke(request).await };
        self.once(to.request(keyspace), revoke).await
    }

    /// The destinations that a keyspace may reach.
    pub async fn grants(&self, keyspace: &str) -> Result<Grants> {
        let mut request = v1::ListGrantsRequest::default();
        keyspace.clone_into(&mut request.keyspace);
        let list = |channel, request| async move { admin(channel).list_grants(request).await };
        Ok(self.cluster.call(request, list).await?.answer)
    }
}
