//! The objects of a keyspace, with JSON as text. `raft-kv-plugin generate` writes typed stubs on top.

mod live;
mod runs;

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use raft_kv_proto::{
    message,
    object::{ObjectError, method_call},
    v1,
};
use tonic::Request;

use crate::{
    Call, Error, PluginErrorKind, RaftKVClient, Result, object_type::ObjectType, rpc::objects,
};
pub use live::Subscription;

/// The keys that one request asks for: the most that a node gives by default. Each page queries every
/// slot, and each slot reads 4 KiB ahead, so a smaller page discards most of the rows that it reads.
const PAGE_KEYS: u64 = 10_000;

/// The objects of a client's keyspace; see [`RaftKVClient::objects`].
#[derive(Clone, Debug)]
pub struct Objects {
    client: RaftKVClient,
    object_type: ObjectType,
}

impl RaftKVClient {
    /// The objects of this client's keyspace that have its plugin's main type.
    pub fn objects(&self) -> Objects {
        Objects { client: self.clone(), object_type: ObjectType::default() }
    }
}

impl Objects {
    /// The objects of one of the plugin's added types.
    #[must_use]
    pub fn of_type(&self, name: impl Into<String>) -> Self {
        Self { client: self.client.clone(), object_type: ObjectType(Some(name.into())) }
    }

    /// Calls a method through the log, with a JSON object of arguments, and gives its result as JSON. A retry
    /// takes effect once.
    ///
    /// # Errors
    /// Those of [`RaftKVClient::apply`]; see [`Error::object_error`].
    pub async fn call(&self, key: &str, method: &str, arguments: &str) -> Result<Bytes> {
        self.client.apply(key, self.message(method, arguments)?).await
    }

    /// The same for a method that only reads, which needs no log entry.
    pub async fn query(&self, key: &str, method: &str, arguments: &str) -> Result<Bytes> {
        self.client.query(key, self.message(method, arguments)?).await
    }

    /// A call of a command or query for a [transaction](RaftKVClient::transaction), with a JSON object of
    /// arguments. Its result is JSON.
    pub fn prepare(&self, key: &str, method: &str, arguments: &str) -> Call {
        let origin = self.object_type.check().map(|()| self.client.cluster.clone());
        let owner = self.object_type.0.as_ref().map(|name| format!("{name}."));
        Call::method(origin, key, owner.unwrap_or_default() + method, arguments)
    }

    /// Up to `limit` keys with a prefix, in order. `cursor` is empty, or that of the previous page.
    pub async fn keys(
        &self,
        prefix: &str,
        cursor: &str,
        limit: u32,
    ) -> Result<v1::ListObjectsResponse> {
        let (prefix, cursor) = (prefix.to_owned(), cursor.to_owned());
        let request = message!(v1::ListObjectsRequest { prefix, cursor, limit });
        let ask = |channel, request| async move {
            let request = self.object_type.add_to(Request::new(request));
            self.object_type.confirm(objects(channel).list(request).await?)
        };
        Ok(self.client.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    /// The keys with a prefix that follow the key `after`, in order, up to `limit`. An empty `after` begins with the
    /// first key. The stream reads the pages of [`Objects::keys`] as it needs them.
    pub fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &str,
        limit: u64,
    ) -> BoxStream<'a, Result<String>> {
        let next_page = move |(cursor, left): (String, u64)| async move {
            if left == 0 {
                return Result::<_>::Ok(None);
            }
            let page = self.keys(prefix, &cursor, left.min(PAGE_KEYS) as u32).await?;
            let left = if page.cursor.is_empty() {
                0
            } else {
                left.saturating_sub(page.keys.len() as u64)
            };
            Ok(Some((stream::iter(page.keys).map(Ok), (page.cursor, left))))
        };
        stream::try_unfold((after.to_owned(), limit), next_page).try_flatten().boxed()
    }

    /// An object's state as JSON, with the first 100 rows of each table.
    pub async fn show(&self, key: &str) -> Result<String> {
        self.show_with(message!(v1::ShowObjectRequest { key: key.to_owned() })).await
    }

    /// The same with a limit, or for a later page of one table.
    pub async fn show_with(&self, request: v1::ShowObjectRequest) -> Result<String> {
        let ask = |channel, request| async move {
            let request = self.object_type.add_to(Request::new(request));
            self.object_type.confirm(
                objects(channel)
                    .show(request)
                    .await
                    .map_err(|status| self.object_type.confirm_failure(status))?,
            )
        };
        Ok(self.client.cluster.call_within(self.bind().await?, request, ask).await?.answer.state)
    }

    /// Deletes an object with its tables, indexes, timers and runs, without running its code. Says whether it
    /// existed. It requires the keyspace's role `admin`.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the plugin's SDK is too old. A large object takes several requests: after an error
    /// its methods may fail until this is called again.
    pub async fn delete(&self, key: &str) -> Result<bool> {
        let mut existed = false;
        loop {
            match self.delete_page(key).await {
                Ok(page) if page.more => existed = true,
                Ok(_) => return Ok(true),
                Err(error) if error.object_error().is_some_and(|it| it.name == "not_found") => {
                    return Ok(existed);
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn delete_page(&self, key: &str) -> Result<v1::DeleteObjectResponse> {
        let (cluster, time) = (&self.client.cluster, self.bind().await?);
        let request = |once| {
            let mut request = v1::DeleteObjectRequest::default();
            (request.key, request.once) = (key.to_owned(), Some(once));
            request.object_type = self.object_type.0.clone().unwrap_or_default();
            request
        };
        let ask = |channel, request| async move { objects(channel).delete(request).await };
        cluster.write_within(key.as_bytes(), time, request, ask).await
    }

    /// Replaces an object by its state at a moment that is [open](crate::Admin::open_moment), or deletes it if it did
    /// not exist then. A retry takes effect once. It requires the keyspace's role `admin`.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the object cannot go back whole, such as with a run under way. Nothing has changed then.
    pub async fn restore(
        &self,
        key: &str,
        moment: &v1::OpenMomentResponse,
    ) -> Result<v1::RestoreObjectResponse> {
        self.send_restore(key, moment, false).await
    }

    /// Makes all checks of [`Objects::restore`] and gives its answer, but changes nothing.
    pub async fn preview_restore(
        &self,
        key: &str,
        moment: &v1::OpenMomentResponse,
    ) -> Result<v1::RestoreObjectResponse> {
        self.send_restore(key, moment, true).await
    }

    async fn send_restore(
        &self,
        key: &str,
        moment: &v1::OpenMomentResponse,
        dry_run: bool,
    ) -> Result<v1::RestoreObjectResponse> {
        let (cluster, time) = (&self.client.cluster, self.bind().await?);
        let request = |once| {
            message!(v1::RestoreObjectRequest {
                key: key.to_owned(),
                object_type: self.object_type.0.clone().unwrap_or_default(),
                once: Some(once),
                ticket: moment.ticket.clone(),
                dry_run,
            })
        };
        let ask = |channel, request| async move { objects(channel).restore(request).await };
        cluster.write_within(key.as_bytes(), time, request, ask).await
    }

    /// The plugin's name, version and interface.
    ///
    /// # Errors
    /// [`Error::OtherPlugin`] if it has no objects.
    pub async fn describe(&self) -> Result<v1::DescribeObjectsResponse> {
        let ask = |channel, request| async move { objects(channel).describe(request).await };
        let request = v1::DescribeObjectsRequest::default();
        Ok(self.client.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    fn message(&self, method: &str, arguments: &str) -> Result<Bytes> {
        self.object_type.check()?;
        Ok(match &self.object_type.0 {
            Some(name) => method_call(&format!("{name}.{method}"), arguments.as_bytes()),
            None => method_call(method, arguments.as_bytes()),
        })
    }

    async fn bind(&self) -> Result<std::time::Duration> {
        self.object_type.check()?;
        self.client.cluster.bind(self.client.cluster.request_timeout).await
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
