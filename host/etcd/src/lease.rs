//! The service `Lease`.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use raft_kv_plugin_etcd::protocol::{Lease, LeaseIds, LeaseQuery, Request};
use raft_kv_service::service::Consistency;
use raft_kv_users::Role;
use tonic::Status;

use crate::{
    Sink,
    access::require,
    api, error,
    front::decode,
    store::{Effect, Store},
};

/// The most renewals of a stream that share one command.
const RENEWALS_AT_ONCE: usize = 256;

impl Store {
    pub async fn grant(
        &self,
        request: api::LeaseGrantRequest,
    ) -> Result<api::LeaseResponse, Status> {
        self.check_writer()?;
        let asked = Lease { id: request.id, ttl: request.ttl, ..Lease::default() };
        let reply = self.apply(&Request::Grant(asked), Effect::MayGrow).await?;
        let Lease { id, ttl, .. } = *reply.leases.first().ok_or_else(error::foreign_reply)?;
        Ok(api::LeaseResponse { header: self.header(reply.revision), id, ttl })
    }

    pub async fn revoke(&self, request: api::LeaseRequest) -> Result<api::HeaderResponse, Status> {
        self.check_lease(request.id).await?;
        let reply = self.apply(&Request::Revoke(request.id), Effect::MakesRoom).await?;
        Ok(api::HeaderResponse { header: self.header(reply.revision) })
    }

    pub async fn keep_alive(
        &self,
        requests: impl Stream<Item = Result<Bytes, Status>> + Unpin,
        sink: &mut impl Sink,
    ) -> Result<(), Status> {
        let ids = requests.map(|request| Ok(decode::<api::LeaseRequest>(request?)?.id));
        let mut batches = ids.ready_chunks(RENEWALS_AT_ONCE);
        while let Some(ids) = batches.next().await {
            let ids = ids.into_iter().collect::<Result<_, Status>>()?;
            self.check_writer()?;
            let reply = self.apply(&Request::Renew(LeaseIds { ids }), Effect::KeepsAlive).await?;
            let header = self.header(reply.revision);
            for Lease { id, ttl, .. } in reply.leases {
                sink.send(api::LeaseResponse { header, id, ttl }).await?;
            }
        }
        Ok(())
    }

    /// An unknown lease has a TTL of -1.
    pub async fn time_to_live(
        &self,
        api::LeaseRequest { id, keys }: api::LeaseRequest,
    ) -> Result<api::LeaseTimeToLiveResponse, Status> {
        let request = Request::Lease(LeaseQuery { id, with_keys: keys });
        let mut reply = self.query(&request, Consistency::Linearizable).await?;
        let Lease { ttl, remaining, keys, .. } =
            reply.leases.pop().unwrap_or(Lease { remaining: -1, ..Lease::default() });
        require(keys.iter().all(|key| self.allows(Role::Read, key, &[])))?;
        let header = self.header(reply.revision);
        Ok(api::LeaseTimeToLiveResponse { header, id, ttl: remaining, granted_ttl: ttl, keys })
    }

    /// An id is enough to renew a lease, so the list requires a role on all keys.
    pub async fn leases(&self) -> Result<api::LeaseLeasesResponse, Status> {
        self.check_all_keys(Role::Read)?;
        let reply = self.query(&Request::Leases(()), Consistency::Linearizable).await?;
        let leases = reply.leases.iter().map(|lease| api::LeaseStatus { id: lease.id }).collect();
        Ok(api::LeaseLeasesResponse { header: self.header(reply.revision), leases })
    }
}
