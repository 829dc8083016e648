//! Attributes connections to callers, for the per-caller connection limit.
//!
//! Only a request shows its caller, so a connection counts for a caller from that caller's first request
//! on it. A proxy's connection counts for each of its users. A connection that counts for no caller after a
//! few seconds counts for its address, and is closed if that has too many.

use std::{
    collections::HashMap,
    convert::Infallible,
    future::pending,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::response::Response;
use parking_lot::Mutex;
use raft_kv_service::ServiceError;
use tokio::time::sleep;

use super::{
    Answering,
    account::{Account, Place},
    table::Accounts,
};

/// Time for a connection to identify its caller. A health probe finishes sooner.
const GRACE: Duration = Duration::from_secs(3);

/// See the module.
pub(crate) struct Connection {
    accounts: Arc<Accounts>,
    address: IpAddr,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Keyed by user name; `None` stands for the address.
    callers: HashMap<Option<&'static str>, (Arc<Account>, Place)>,
    /// Its permit from the address's connection limit, while it has no caller.
    idle: Option<Place>,
    /// Peer calls that were not refused.
    node_calls: u64,
}

impl Connection {
    pub(super) fn new(accounts: Arc<Accounts>, address: IpAddr) -> Self {
        Connection { accounts, address, state: Mutex::default() }
    }

    /// The account of a user, or else of the connection's address.
    ///
    /// # Errors
    /// If the connection would be one too many for that caller.
    pub(super) fn account_of(
        &self,
        user: Option<&'static str>,
    ) -> Result<Arc<Account>, ServiceError> {
        let mut state = self.state.lock();
        if let Some((account, _)) = state.callers.get(&user) {
            return Ok(Arc::clone(account));
        }
        state.idle = None;
        let account = match user {
            Some(name) => self.accounts.of_user(name, Instant::now()),
            None => self.accounts.of_address(self.address, Instant::now()),
        };
        state.callers.insert(user, (Arc::clone(&account), account.open_connection()?));
        Ok(account)
    }

    /// Serves a peer call. Unless it is refused, the connection is exempt from the limit.
    pub(super) async fn serve_node(
        self: Arc<Self>,
        answer: Answering,
    ) -> Result<Response, Infallible> {
        let mut call = NodeCall::begin(&self);
        let answer = answer.await?;
        // A call that fails has its status in the headers.
        call.is_served =
            answer.status().is_success() && !answer.headers().contains_key("grpc-status");
        Ok(answer)
    }

    /// Whether the connection may stay open. Takes one of its address's permits if needed.
    pub(super) fn may_stay(&self) -> bool {
        let mut state = self.state.lock();
        if state.node_calls > 0 || !state.callers.is_empty() || state.idle.is_some() {
            return true;
        }
        state.idle = self.accounts.of_address(self.address, Instant::now()).open_connection().ok();
        state.idle.is_some()
    }
}

/// Counts among a connection's `node_calls` while it runs, and afterwards if it was served.
struct NodeCall<'a> {
    connection: &'a Connection,
    is_served: bool,
}

impl<'a> NodeCall<'a> {
    fn begin(connection: &'a Connection) -> Self {
        connection.state.lock().node_calls += 1;
        NodeCall { connection, is_served: false }
    }
}

impl Drop for NodeCall<'_> {
    fn drop(&mut self) {
        let mut state = self.connection.state.lock();
        match self.is_served {
            true => state.idle = None,
            false => state.node_calls -= 1,
        }
    }
}

/// A connection as the server holds it; empty if no limit is set.
#[derive(Default)]
pub(crate) struct Watched(pub(super) Option<Arc<Connection>>);

impl Watched {
    /// Resolves when the connection is to be closed, because its address has too many.
    pub(crate) async fn is_surplus(&self) {
        let Some(connection) = &self.0 else { return pending().await };
        loop {
            sleep(GRACE).await;
            if !connection.may_stay() {
                return;
            }
        }
    }
}
