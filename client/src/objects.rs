//! The objects of a keyspace, with JSON as text. `raft-kv-plugin generate` writes typed stubs on top.

use bytes::Bytes;
use raft_kv_proto::{
    object::{ObjectError, method_call},
    v1,
};

use crate::{Error, PluginErrorKind, RaftKVClient, Result, rpc::objects};

/// The objects of a client's keyspace; see [`RaftKVClient::objects`].
#[derive(Clone, Debug)]
pub struct Objects(RaftKVClient);

impl RaftKVClient {
    /// The objects of this client's keyspace.
    pub fn objects(&self) -> Objects {
        Objects(self.clone())
    }
}

impl Objects {
    /// Calls a method through the log, with a JSON object of arguments, and gives its result as JSON. A retry
    /// takes effect once.
    ///
    /// # Errors
    /// Those of [`RaftKVClient::apply`]; see [`Error::object_error`].
    pub async fn call(&self, key: &str, method: &str, arguments: &str) -> Result<Bytes> {
        self.0.apply(key, method_call(method, arguments.as_bytes())).await
    }

    /// The same for a method that only reads, which needs no log entry.
    pub async fn query(&self, key: &str, method: &str, arguments: &str) -> Result<Bytes> {
        self.0.query(key, method_call(method, arguments.as_bytes())).await
    }

    /// Up to `limit` keys with a prefix, in order. `cursor` is empty, or that of the previous page.
    pub async fn keys(
        &self,
        prefix: &str,
        cursor: &str,
        limit: u32,
    ) -> Result<v1::ListObjectsResponse> {
        let (prefix, cursor) = (prefix.to_owned(), cursor.to_owned());
        let request = v1::ListObjectsRequest { prefix, cursor, limit, ..Default::default() };
        let ask = |channel, request| async move { objects(channel).list(request).await };
        Ok(self.0.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    /// An object's state as JSON, with the first 100 rows of each table.
    pub async fn show(&self, key: &str) -> Result<String> {
        self.show_with(v1::ShowObjectRequest { key: key.to_owned(), ..Default::default() }).await
    }

    /// The same with a limit, or for a later page of one table.
    pub async fn show_with(&self, request: v1::ShowObjectRequest) -> Result<String> {
        let ask = |channel, request| async move { objects(channel).show(request).await };
        Ok(self.0.cluster.call_within(self.bind().await?, request, ask).await?.answer.state)
    }

    /// The plugin's name, version and interface.
    ///
    /// # Errors
    /// [`Error::OtherPlugin`] if it has no objects.
    pub async fn describe(&self) -> Result<v1::DescribeObjectsResponse> {
        let ask = |channel, request| async move { objects(channel).describe(request).await };
        let request = v1::DescribeObjectsRequest {};
        Ok(self.0.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    async fn bind(&self) -> Result<std::time::Duration> {
        self.0.cluster.bind(self.0.cluster.request_timeout).await
    }
}

impl Error {
    /// The error that an object's method has returned, if this is one.
    pub fn object_error(&self) -> Option<ObjectError<'_>> {
        match self {
            Self::Plugin { kind: PluginErrorKind::Failed, code, message } => {
                ObjectError::of(*code, message)
            }
            _ => None,
        }
    }
}
