//! Waiting messages and dead letters.

use raft_kv_proto::v1::{
    BacklogsRequest, BacklogsResponse, OutboxRequest, OutboxResponse, outbox_client::OutboxClient,
};

use crate::{Error, RaftKVClient, Result};

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident = $method:ident;)*) => {
        impl RaftKVClient {$(
            $(#[$doc])*
            /// It needs the keyspace's role `admin`.
            pub async fn $name(&self, mut request: OutboxRequest) -> Result<OutboxResponse> {
                let OutboxRequest { sender, path, error, .. } = &request;
                let is_filtered = sender.len() + path.len() + error.len() > 0;
                // A node that ignores the filter must not take all.
                request.all &= !is_filtered;
                let left = self.cluster.bind(self.cluster.request_timeout).await?;
                let ask =
                    |channel, request| async move { OutboxClient::new(channel).$method(request).await };
                let page = self.cluster.call_within(left, request, ask).await?.answer;
                if is_filtered && !page.is_filtered {
                    return Err(Error::unsupported("it cannot select by sender, path or error"));
                }
                Ok(page)
            }
        )*}
    };
}

calls! {
    /// A page of the keyspace's waiting messages and dead letters.
    outbox = list;
    /// Retries one message or a page of them, and gives them.
    retry_messages = retry;
    /// Drops one message or a page of them, and gives them. A waiting one ends with an unknown outcome.
    drop_messages = remove;
}

impl RaftKVClient {
    /// The totals of all keyspaces' outboxes, and why messages wait. It needs the role `monitor`.
    pub async fn backlogs(&self) -> Result<BacklogsResponse> {
        let ask =
            |channel, request| async move { OutboxClient::new(channel).backlogs(request).await };
        Ok(self.cluster.call(BacklogsRequest::default(), ask).await?.answer)
    }
}
