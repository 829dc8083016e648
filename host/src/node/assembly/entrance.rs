//! Answers the service's questions about access, from the parts above it.

use std::sync::Weak;

use futures::future::BoxFuture;
use raft_kv_etcd::EtcdFront;
use raft_kv_service::{CallOptions, KeyspaceId, NodeAccess, ServiceError, UsersInForce};

use crate::ingress::Auth;

pub(super) struct Access {
    pub(super) auth: Auth,
    pub(super) requires_certificates: bool,
    /// The front holds the service, which holds this.
    pub(super) etcd: Weak<EtcdFront>,
}

impl NodeAccess for Access {
    fn enforce(&self, users: UsersInForce) {
        self.auth.enforce(users);
    }

    fn checks_users(&self) -> bool {
        self.auth.checks_users()
    }

    fn requires_certificates(&self) -> bool {
        self.requires_certificates
    }

    fn relies_on_requirement(&self) -> bool {
        self.auth.relies_on_requirement()
    }

    fn file_entries_of(&self, keyspace: &str) -> Vec<String> {
        self.auth.file_entries_of_keyspace(keyspace)
    }

    fn has_own_users(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<bool, ServiceError>> {
        let unknown = |why: &str| ServiceError::ShardUnavailable {
            shard: String::new(),
            reason: format!("cannot tell whether etcd's users guard the keyspace: {why}"),
        };
        Box::pin(async move {
            let etcd = self.etcd.upgrade().ok_or_else(|| unknown("the node is stopping"))?;
            let guards = etcd.guards(CallOptions { keyspace, ..CallOptions::default() }).await;
            guards.map_err(|status| unknown(status.message()))
        })
    }
}
