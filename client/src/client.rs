//! The public client and its builder.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_proto::{Token, message, v1};
use raft_kv_tls::{ClientTls, Connector, Pipe};

use crate::{
    atomic::Atomic,
    attempts::LONGEST_TIMEOUT,
    batch,
    call::{Cluster, OnRetry, Privilege, mismatched},
    channel::Pool,
    endpoint::{Endpoint, IntoEndpoints},
    error::{Error, Result},
    handles::Handles,
    keyspace::{KeyspaceInfo, Selection, check_name},
    operation::{Operation, Outcome, PutOptions, consistency, ttl_ms},
    request::{Reply, Request},
    rpc::admin,
    scan::Scan,
    value::{IntoBytes, Version, Versioned},
};

const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds of the default wait for all endpoints to name their cluster.
const SHORTEST_COMPARISON: Duration = Duration::from_millis(250);
const LONGEST_COMPARISON: Duration = Duration::from_secs(1);

/// A client of one keyspace of a cluster. Clones are cheap; they share their connections, their
/// routing table and their session.
///
/// Keys are 1 B to 64 KiB of any bytes, values up to 8 MiB, unless the server is
/// configured otherwise. Reads are linearizable unless their name says `stale`.
///
/// Requests of any number of tasks for single keys share one stream to each node;
/// use one client for all of them. Dropping a request cancels it, but a write may still take
/// effect.
#[derive(Clone, Debug)]
pub struct RaftKVClient {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) handles: Arc<Handles>,
}

/// A builder for a [`RaftKVClient`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it connects"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    keyspace: Option<String>,
    request_timeout: Duration,
    connect_timeout: Duration,
    lookup_timeout: Option<Duration>,
    direct: bool,
    token: Result<Token, &'static str>,
    tls: Option<ClientTls>,
    on_retry: OnRetry,
    compare_timeout: Option<Duration>,
    pipe: Option<Arc<dyn Pipe>>,
}

impl ClientBuilder {
    /// Adds endpoints; they are tried in the order given.
    pub fn endpoints(mut self, endpoints: impl IntoEndpoints) -> Self {
        self.endpoints.extend(endpoints.into_endpoints());
        self
    }

    /// Selects the keyspace; unless set, the user's home keyspace or else `default`. One that does
    /// not exist fails the requests, not the connection; see [`RaftKVClient::keyspace`].
    pub fn keyspace(mut self, name: impl Into<String>) -> Self {
        self.keyspace = Some(name.into());
        self
    }

    /// Sets how long a request may take, with all its attempts; 10 s unless set. Any duration is
    /// valid: [`Duration::MAX`] means no timeout.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout.min(LONGEST_TIMEOUT);
        self
    }

    /// Sets how long the DNS lookup of a name may take; 25 s unless set. A name that was resolved
    /// before keeps its addresses while DNS is slow or down.
    pub fn lookup_timeout(mut self, timeout: Duration) -> Self {
        self.lookup_timeout = Some(timeout.min(LONGEST_TIMEOUT));
        self
    }

    /// Sets how long making a connection may take, after the lookup; 3 s unless set.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout.min(LONGEST_TIMEOUT);
        self
    }

    /// Uses TLS with these settings, whatever the endpoints' schemes. Without this, a client uses TLS if any
    /// endpoint has `https://`, and then trusts the system's CAs.
    ///
    /// A client with TLS uses it for all connections, also to the addresses that the cluster publishes. Each
    /// node's certificate must therefore name its advertised host.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets whether requests go straight to the shards' leaders, at the addresses that the cluster
    /// publishes; they do unless set. With `false` the client connects to the given endpoints
    /// only, and these forward its requests.
    ///
    /// Through a tunnel or a NAT either works. `false` saves the second that it takes to find out
    /// that a published address drops packets.
    pub fn direct(mut self, direct: bool) -> Self {
        self.direct = direct;
        self
    }

    /// Sets the user's token, which each request then carries. Without TLS it travels in the clear.
    /// A wrong one fails the requests with [`Error::Unauthenticated`], not the connection.
    pub fn token(mut self, token: impl AsRef<str>) -> Self {
        self.token = Token::new(token.as_ref());
        self
    }

    /// Sets a function that gets each failure which a watch, a live query, a lock or a wait outlasts.
    /// It runs on the client's tasks, so it must neither block nor panic.
    pub fn on_retry(mut self, on_retry: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_retry = OnRetry(Some(Arc::new(on_retry)));
        self
    }

    /// Sets how long [`connect`](Self::connect) waits for all endpoints to name their cluster. Unless set, it
    /// waits twice as long as the first endpoint took, from 250 ms to 1 s.
    pub fn compare_timeout(mut self, timeout: Duration) -> Self {
        self.compare_timeout = Some(timeout.min(LONGEST_TIMEOUT));
        self
    }

    /// Connects to the endpoints and prefers the first of them that answers. A silent endpoint delays this
    /// by the [`compare_timeout`](Self::compare_timeout). The client stays with the cluster it meets here.
    ///
    /// # Errors
    /// [`Error::InvalidEndpoint`] if an endpoint is malformed, [`Error::InvalidArgument`] if the token or
    /// the keyspace's name is, and [`Error::Connect`] if no node answers at any of them. [`Error::Tls`] if
    /// one answers, but no handshake succeeds. [`Error::OtherCluster`] if they lead to different clusters.
    pub async fn connect(self) -> Result<RaftKVClient> {
        let endpoints = Endpoint::parse_list(&self.endpoints)?;
        self.keyspace.as_deref().map(check_name).transpose()?;
        let keyspace = self.keyspace.as_deref().map(Selection::named).unwrap_or_default();
        let token = self.token.map_err(|reason| Error::InvalidArgument {
            field: "token".to_owned(),
            message: reason.to_owned(),
        })?;
        let tls = match self.tls {
            None if endpoints.iter().any(Endpoint::is_https) => {
                Some(ClientTls::from_files(None, None)?)
            }
            tls => tls,
        };
        let mut connector = match self.pipe {
            Some(pipe) => Connector::in_process(pipe),
            None => Connector::new(tls, self.connect_timeout),
        };
        if let Some(timeout) = self.lookup_timeout {
            connector = connector.lookup_timeout(timeout);
        }
        let endpoints = endpoints.into_iter().map(Endpoint::without_scheme).collect();
        let began = Instant::now();
        let mut pool = Pool::connect(endpoints, connector, self.direct, token).await?;
        pool.on_retry = self.on_retry;
        let cluster = Cluster::connect(pool, keyspace, self.request_timeout).await;
        let usual = (2 * began.elapsed()).clamp(SHORTEST_COMPARISON, LONGEST_COMPARISON);
        cluster.compare_endpoints(self.compare_timeout.unwrap_or(usual)).await?;
        Ok(RaftKVClient { cluster: Arc::new(cluster), handles: Arc::default() })
    }
}

impl RaftKVClient {
    /// Connects to a cluster, with the defaults of [`RaftKVClient::builder`].
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    pub async fn new(endpoints: impl IntoEndpoints) -> Result<Self> {
        Self::builder().endpoints(endpoints).connect().await
    }

    /// A client of the node in this process. It opens no socket, so that node has to forward its requests.
    ///
    /// # Errors
    /// As [`ClientBuilder::connect`].
    #[doc(hidden)]
    pub async fn in_process(pipe: Arc<dyn Pipe>) -> Result<Self> {
        let builder = Self::builder().endpoints("this-node:1").direct(false);
        ClientBuilder { pipe: Some(pipe), ..builder }.connect().await
    }

    /// A builder without endpoints and with the default timeouts.
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            endpoints: Vec::new(),
            keyspace: None,
            request_timeout: DEFAULT_REQUEST_TIMEOUT,
            connect_timeout: DEFAULT_CONNECT_TIMEOUT,
            lookup_timeout: None,
            direct: true,
            token: Ok(Token::default()),
            tls: None,
            on_retry: OnRetry::default(),
            compare_timeout: None,
            pipe: None,
        }
    }

    /// A client of the keyspace with this name, over the same connections. It makes no call, and
    /// is cheap enough to be used for each request.
    ///
    /// Requests fail with [`Error::InvalidArgument`] if the name is malformed, and with
    /// [`Error::NotFound`] until the keyspace exists. A client stays with the first keyspace that
    /// it finds: once that is deleted, its requests fail with [`Error::NotFound`] even if the name
    /// is used again. After such a failure, this method gives a client of the new keyspace.
    #[must_use = "this client keeps its keyspace; use the one that is returned"]
    pub fn keyspace(&self, name: impl AsRef<str>) -> Self {
        let cluster = self.handles.get(name.as_ref(), &self.cluster);
        Self { cluster, handles: self.handles.clone() }
    }

    /// The name that the keyspace was selected by; `None` for the user's home keyspace.
    pub fn keyspace_name(&self) -> Option<&str> {
        self.cluster.keyspace.name()
    }

    /// The keyspace that this client is bound to. The cluster is asked only until it is found.
    ///
    /// # Errors
    /// [`Error::NotFound`] if it does not exist yet.
    pub async fn current_keyspace(&self) -> Result<KeyspaceInfo> {
        self.cluster.find_keyspace(self.cluster.request_timeout).await.cloned()
    }

    /// Sets a key. The write is durable on a majority when this returns the
    /// key's new version.
    pub async fn put(&self, key: impl IntoBytes, value: impl IntoBytes) -> Result<Version> {
        self.put_with(key, value, PutOptions::new()).await
    }

    /// Sets a key that expires after `ttl`, by the cluster's clock.
    pub async fn put_with_ttl(
        &self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        ttl: Duration,
    ) -> Result<Version> {
        self.put_with(key, value, PutOptions::new().ttl(ttl)).await
    }

    /// Sets a key if its version is `expected`; [`Version::ABSENT`], or 0, if it
    /// must not exist.
    ///
    /// # Errors
    /// [`Error::VersionMismatch`] if it has another version.
    pub async fn compare_and_put(
        &self,
        key: impl IntoBytes,
        expected: impl Into<Version>,
        value: impl IntoBytes,
    ) -> Result<Version> {
        self.put_with(key, value, PutOptions::new().if_version(expected)).await
    }

    /// Sets a key, with a condition or a TTL.
    ///
    /// # Errors
    /// [`Error::VersionMismatch`] if the condition does not hold. With [`PutOptions::keep_ttl`],
    /// [`Error::Conflict`] below feature level 6, or if the keyspace runs a `kv` before 0.5.3.
    pub async fn put_with(
        &self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        options: PutOptions,
    ) -> Result<Version> {
        let key = key.into_bytes();
        let put = options.request(key, value.into_bytes(), None);
        match self.cluster.run(Request::Put(put)).await {
            Ok(Reply::Put(response)) => Ok(Version(response.version)),
            Ok(_) => Err(mismatched()),
            Err(error) if options.is_comparison() => Err(error.of_comparison()),
            Err(error) => Err(error),
        }
    }

    /// The value of a key; `None` if it does not exist.
    pub async fn get(&self, key: impl IntoBytes) -> Result<Option<Bytes>> {
        let found = self.get_with_version(key).await?;
        Ok(found.map(|versioned| versioned.value))
    }

    /// The value and version of a key; `None` if it does not exist.
    pub async fn get_with_version(&self, key: impl IntoBytes) -> Result<Option<Versioned>> {
        self.read(key.into_bytes(), false).await
    }

    /// The value and version that a key had at some earlier time; `None` if it
    /// did not exist then. Any replica answers, even if the shard has no leader: the preferred
    /// endpoint's own, if it has one. A later stale read may see an earlier state.
    pub async fn get_stale(&self, key: impl IntoBytes) -> Result<Option<Versioned>> {
        self.read(key.into_bytes(), true).await
    }

    async fn read(&self, key: Bytes, stale: bool) -> Result<Option<Versioned>> {
        let get = message!(v1::GetRequest { key, consistency: consistency(stale).into() });
        match self.cluster.run(Request::Get(get)).await? {
            Reply::Get(response) => Ok(Versioned::from_response(response)),
            _ => Err(mismatched()),
        }
    }

    /// Removes a key; tells whether it existed.
    pub async fn delete(&self, key: impl IntoBytes) -> Result<bool> {
        self.delete_if(key.into_bytes(), None).await
    }

    /// Removes a key if its version is `expected`.
    ///
    /// # Errors
    /// [`Error::VersionMismatch`] if it has another version, or does not exist.
    pub async fn compare_and_delete(
        &self,
        key: impl IntoBytes,
        expected: impl Into<Version>,
    ) -> Result<()> {
        let deleted = self.delete_if(key.into_bytes(), Some(expected.into())).await;
        deleted.map(drop).map_err(Error::of_comparison)
    }

    async fn delete_if(&self, key: Bytes, expected: Option<Version>) -> Result<bool> {
        let expected_version = expected.map(|version| version.0);
        let delete = message!(v1::DeleteRequest { key, once: None, expected_version });
        match self.cluster.run(Request::Delete(delete)).await? {
            Reply::Delete(response) => Ok(response.existed),
            _ => Err(mismatched()),
        }
    }

    /// Adds to a key's numeric value, and returns the sum. The value is decimal text, so plain puts
    /// and gets work on it. A missing key counts as 0, and a key with a TTL keeps it.
    ///
    /// # Errors
    /// [`Error::Plugin`] if the value is not the text of a signed 64-bit number (code
    /// 5), or the sum overflows (code 6).
    pub async fn increment(&self, key: impl IntoBytes, delta: i64) -> Result<i64> {
        self.add(key.into_bytes(), delta, None).await
    }

    /// [`increment`](Self::increment) for a counter that expires, such as a rate limit's window. The TTL
    /// applies if this call creates the key, also after an expiry. A live key keeps its deadline, or stays
    /// without one.
    ///
    /// # Errors
    /// Also [`Error::Conflict`] below feature level 6, or if the keyspace runs a `kv` before 0.5.3.
    pub async fn increment_with_ttl(
        &self,
        key: impl IntoBytes,
        delta: i64,
        ttl: Duration,
    ) -> Result<i64> {
        self.add(key.into_bytes(), delta, Some(ttl_ms(ttl))).await
    }

    async fn add(&self, key: Bytes, delta: i64, ttl_ms: Option<u64>) -> Result<i64> {
        let increment = message!(v1::IncrementRequest { key, delta, ttl_ms });
        match self.cluster.run(Request::Increment(increment)).await? {
            Reply::Increment(response) => Ok(response.value),
            _ => Err(mismatched()),
        }
    }

    /// Begins a request whose operations all take effect or none, if all its
    /// conditions hold.
    pub fn atomic(&self) -> Atomic {
        Atomic::new(self.cluster.clone())
    }

    /// The pairs whose key starts with `prefix`, all pairs if it is empty, in
    /// byte order of their keys. Unless it is stale, a scan has all of a transaction or none of it.
    pub fn scan(&self, prefix: impl IntoBytes) -> Scan {
        Scan::new(self.cluster.clone(), prefix.into_bytes())
    }

    /// Executes many operations together. There is one result for each, in the order given;
    /// those on the same key take effect in that order, also when they are retried.
    /// There is no atomicity: some may fail while others take effect.
    ///
    /// A batch is one call, unless it writes a key after reading it, or deletes a key after
    /// writing it: such an operation waits for the result of the earlier one.
    ///
    /// # Errors
    /// The outer error means that no operation has a result; see [`Error::may_have_taken_effect`].
    pub async fn batch(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Result<Vec<Result<Outcome>>> {
        let operations: Vec<Operation> = operations.into_iter().collect();
        let comparisons: Vec<bool> = operations.iter().map(Operation::is_comparison).collect();
        let outcomes = batch::send(&self.cluster, operations).await?;
        let outcomes = outcomes.into_iter().zip(comparisons);
        Ok(outcomes
            .map(|(outcome, comparison)| match outcome {
                Err(error) if comparison => Err(error.of_comparison()),
                outcome => outcome,
            })
            .collect())
    }

    /// Runs a command of the keyspace's plugin on every replica of the shard that
    /// `key` is routed to, and gives its response.
    ///
    /// # Errors
    /// [`Error::Plugin`] if the plugin refuses or fails.
    pub async fn apply(&self, key: impl IntoBytes, command: impl IntoBytes) -> Result<Bytes> {
        self.command(key.into_bytes(), command.into_bytes(), Privilege::None).await
    }

    /// [`apply`](Self::apply) for a command that removes data: it passes the keyspace's byte quota
    /// and a nearly full disk.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] unless the user is an admin.
    pub async fn apply_making_room(
        &self,
        key: impl IntoBytes,
        command: impl IntoBytes,
    ) -> Result<Bytes> {
        self.command(key.into_bytes(), command.into_bytes(), Privilege::MakesRoom).await
    }

    pub(crate) async fn command(
        &self,
        key: Bytes,
        command: Bytes,
        privilege: Privilege,
    ) -> Result<Bytes> {
        let apply = message!(v1::ApplyRequest { key, command, once: None });
        match self.cluster.run_with(Request::Apply(apply), privilege).await? {
            Reply::Apply(response) => Ok(response.response),
            _ => Err(mismatched()),
        }
    }

    /// Runs a read-only request of the keyspace's plugin, linearizably, on the
    /// shard that `key` is routed to, and gives its response.
    ///
    /// # Errors
    /// [`Error::Plugin`] if the plugin refuses or fails.
    pub async fn query(&self, key: impl IntoBytes, request: impl IntoBytes) -> Result<Bytes> {
        self.ask(key.into_bytes(), request.into_bytes(), false).await
    }

    /// [`query`](Self::query) on some earlier state of the shard. Any replica answers, as it does
    /// for [`get_stale`](Self::get_stale).
    ///
    /// # Errors
    /// [`Error::Plugin`] if the plugin refuses or fails.
    pub async fn query_stale(&self, key: impl IntoBytes, request: impl IntoBytes) -> Result<Bytes> {
        self.ask(key.into_bytes(), request.into_bytes(), true).await
    }

    async fn ask(&self, key: Bytes, request: Bytes, stale: bool) -> Result<Bytes> {
        let query =
            message!(v1::QueryRequest { key, request, consistency: consistency(stale).into() });
        match self.cluster.run(Request::Query(query)).await? {
            Reply::Query(response) => Ok(response.response),
            _ => Err(mismatched()),
        }
    }

    /// The status of one node and its shards.
    pub async fn status(&self) -> Result<v1::StatusResponse> {
        let status = |channel, request| async move { admin(channel).status(request).await };
        let request = v1::StatusRequest::default();
        Ok(self.cluster.call(request, status).await?.answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_bytes<'a, F: Future>(_: impl FnOnce(&'a RaftKVClient) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn the_futures_of_gets_and_puts_leave_rare_paths_to_the_heap() {
        let get = future_bytes(|client| client.get("key"));
        let put = future_bytes(|client| client.put("key", "value"));
        assert!(get.max(put) <= 2304, "get: {get} bytes, put: {put} bytes");
    }
}
