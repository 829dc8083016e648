//! The HTTP services that plugins can call, by the names that this node's operator gave them.
//!
//! A [`Turn`] makes one attempt. Grants, back-off and the outcome's delivery are the courier's.
//!
//! *Architecture invariant:* no error, metric or log line of the node has an endpoint's headers.

mod answer;
mod counters;
mod doubts;
mod endpoint;
mod places;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use raft_kv_sdk::http::Request;
use raft_kv_topology::mail::{Letter, Outcome};

use super::KeyspaceId;
use doubts::Doubts;
pub use endpoint::Endpoint;
use places::{Place, Places};

/// The most calls that a node makes at once.
const MAX_CALLS: usize = 256;
/// Of those, the ones that a keyspace with a hanging endpoint leaves to others.
const RESERVED_CALLS: usize = 32;

/// A node's endpoints. By default it has none.
pub struct Endpoints {
    by_name: Mutex<BTreeMap<String, Entry>>,
    places: Arc<Places>,
    doubts: Arc<Doubts>,
}

#[derive(Clone)]
struct Entry {
    endpoint: Arc<Endpoint>,
    /// They outlast a reload, so that running calls still count.
    places: Arc<Places>,
}

impl Default for Endpoints {
    fn default() -> Self {
        counters::register();
        let places = Arc::new(Places::with_reserve(MAX_CALLS, RESERVED_CALLS));
        Self { by_name: Mutex::default(), places, doubts: Arc::default() }
    }
}

impl Endpoints {
    /// Puts these in force. Running attempts end under their old settings.
    pub fn replace(&self, endpoints: Vec<Endpoint>) {
        let mut by_name = self.by_name.lock();
        let mut old = std::mem::take(&mut *by_name);
        for endpoint in endpoints {
            let places = old.remove(&endpoint.name).map(|old| old.places).unwrap_or_default();
            places.resize(endpoint.concurrency);
            counters::add(&endpoint.name);
            by_name.insert(endpoint.name.clone(), Entry { endpoint: Arc::new(endpoint), places });
        }
        counters::STALE.set(0);
    }

    /// Reports that newer settings were refused, until the next [`replace`](Self::replace).
    pub fn mark_stale(&self) {
        counters::STALE.set(1);
    }

    /// Whether this node has an endpoint of this name.
    pub fn has(&self, name: &str) -> bool {
        self.by_name.lock().contains_key(name)
    }

    /// Waits until both the endpoint and the node have room for a call.
    pub(crate) async fn turn(&self, keyspace: KeyspaceId, name: &str) -> Result<Turn, String> {
        // In this order, the calls that wait for a slow endpoint hold up no other endpoint.
        let at_endpoint = self.entry(name)?.places.take(keyspace).await;
        let at_node = Arc::clone(&self.places).take(keyspace).await;
        // A reload may have changed or removed it meanwhile.
        let endpoint = self.entry(name)?.endpoint;
        let doubts = Arc::clone(&self.doubts);
        Ok(Turn { endpoint, doubts, _places: [at_node, at_endpoint] })
    }

    fn entry(&self, name: &str) -> Result<Entry, String> {
        self.by_name.lock().get(name).cloned().ok_or_else(|| {
            counters::count_missing();
            format!(
                "the shard's leader has no endpoint {name}: add it to the --endpoints-file of \
                 every node"
            )
        })
    }
}

/// The right to one attempt.
pub(crate) struct Turn {
    endpoint: Arc<Endpoint>,
    doubts: Arc<Doubts>,
    _places: [Place; 2],
}

impl Turn {
    /// `trying_for` is the time since this leader's first attempt. If the letter `is_inherited`,
    /// another leader may have made attempts. An error says why the call has to be repeated.
    pub(crate) async fn call(
        self,
        letter: &Letter,
        trying_for: Duration,
        is_inherited: bool,
    ) -> Result<Outcome, String> {
        let result = self.attempt(letter, trying_for, is_inherited).await;
        counters::count(&self.endpoint.name, result.as_ref().ok());
        result.map_err(|what| format!("the endpoint {} {what}", self.endpoint.name))
    }

    async fn attempt(
        &self,
        letter: &Letter,
        trying_for: Duration,
        is_inherited: bool,
    ) -> Result<Outcome, String> {
        let (endpoint, key) = (&*self.endpoint, hex::encode(&letter.idempotency_key));
        let request = Request::decode(&letter.key, &letter.payload);
        let request = match request.and_then(|request| endpoint.request(request, &key)) {
            Ok(request) => request,
            Err(reason) => return Ok(answer::invalid_request(&reason)),
        };
        let client = endpoint.client()?;
        let mut attempt = self.doubts.begin(&key);
        let answer = async { answer::read(client.execute(request).await?, endpoint).await }.await;
        attempt.is_conclusive = match &answer {
            Ok(answer) => !doubts::INCONCLUSIVE.contains(&answer.response.status),
            Err(error) => error.is_connect(),
        };
        drop(attempt);
        let answer = answer.map_err(|error| endpoint.explain(error))?;
        let status = answer.response.status;
        if answer.response.is_retried() || endpoint.retry_statuses.contains(&status) {
            let advice = if status == 401 { ": check its headers" } else { "" };
            return Err(format!("answered with status {status}{advice}"));
        }
        if (400..500).contains(&status) {
            let doubt = self.doubts.age(&key).or(is_inherited.then_some(trying_for));
            let is_early = trying_for < 2 * endpoint.timeout;
            if let Some(result) = doubts::judge(&answer.response, doubt, is_early) {
                return result;
            }
        }
        Ok(answer.into_outcome())
    }
}
