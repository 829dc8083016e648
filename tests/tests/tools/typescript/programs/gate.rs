//! An endpoint that keeps each request open until the test answers it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Condvar, Mutex},
};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::MockEndpoint;

#[derive(Default)]
struct State {
    /// The paths whose attempts wait here.
    open: BTreeSet<String>,
    answered: BTreeSet<String>,
    /// Each path's idempotency keys.
    keys: BTreeMap<String, BTreeSet<String>>,
    hang_ups: u32,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn serve(&self, request: &Request) -> Option<Response> {
        let (path, key) = (&request.path, request.header("idempotency-key").unwrap());
        let mut state = self.state.lock().unwrap();
        state.keys.entry(path.clone()).or_default().insert(key.to_owned());
        if !state.answered.contains(path) {
            state.open.insert(path.clone());
        }
        let hang_ups = state.hang_ups;
        let waits = |state: &mut State| state.hang_ups == hang_ups && state.open.contains(path);
        let state = self.changed.wait_while(state, waits).unwrap();
        let status = if path.contains("refused") { 402 } else { 200 };
        state.answered.contains(path).then(|| Response::new(status))
    }
}

pub struct Gate {
    endpoint: MockEndpoint,
    shared: Arc<Shared>,
}

impl Gate {
    pub fn start() -> Self {
        let shared = Arc::<Shared>::default();
        let served = Arc::clone(&shared);
        Gate { endpoint: MockEndpoint::start(move |request| served.serve(request)), shared }
    }

    /// The nodes' file of endpoints.
    pub fn file(&self) -> String {
        self.endpoint.file("api", "timeout = '5m'")
    }

    /// The paths of the open requests, sorted.
    pub fn open(&self) -> Vec<String> {
        self.shared.state.lock().unwrap().open.iter().cloned().collect()
    }

    pub fn answer(&self, path: &str) {
        let mut state = self.shared.state.lock().unwrap();
        state.open.remove(path);
        state.answered.insert(path.to_owned());
        self.shared.changed.notify_all();
    }

    /// Ends all attempts, so that a request is open again only once the present leader has sent it.
    pub fn hang_up(&self) {
        let mut state = self.shared.state.lock().unwrap();
        state.open.clear();
        state.hang_ups += 1;
        self.shared.changed.notify_all();
    }

    pub fn assert_each_request_has_one_key(&self) {
        let keys = self.shared.state.lock().unwrap().keys.clone();
        assert_eq!(keys.iter().find(|(_, keys)| keys.len() > 1), None);
    }
}
