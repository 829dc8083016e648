//! The failing timers of a keyspace. Each call covers one page, and needs the keyspace's role `admin`.

use raft_kv_proto::v1::{FailingTimersRequest, FailingTimersResponse, timers_client::TimersClient};

use crate::{RaftKVClient, Result};

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident = $method:ident;)*) => {
        impl RaftKVClient {$(
            $(#[$doc])*
            pub async fn $name(&self, request: FailingTimersRequest) -> Result<FailingTimersResponse> {
                let left = self.cluster.bind(self.cluster.request_timeout).await?;
                let ask =
                    |channel, request| async move { TimersClient::new(channel).$method(request).await };
                Ok(self.cluster.call_within(left, request, ask).await?.answer)
            }
        )*}
    };
}

calls! {
    /// A page of the timers whose last attempt failed, or that wait for room.
    failing_timers = list;
    /// Makes a page of failing timers due now, and gives them.
    retry_timers = retry;
    /// Removes a page of failing timers without running them, and gives them.
    drop_timers = remove;
}
