//! A payment service that fails, hangs up and answers late, before or after it has taken the money.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::{MockEndpoint, chaos::ENDS_WITHIN, eventually};
use rand::{RngExt, rngs::StdRng};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(1);

/// One request.
#[derive(Clone, Debug)]
pub struct Charge {
    pub order: String,
    pub amount: i64,
    pub key: String,
    /// Whether the service accepted or declined it, even if that answer was lost.
    pub is_decided: bool,
}

/// Whether the service declines an order: the second of each cart, and every tenth from there.
pub fn declines(order: &str) -> bool {
    order.ends_with('2')
}

#[derive(PartialEq)]
enum Stall {
    None,
    NextOrder,
    Order(String),
}

struct Service {
    rng: StdRng,
    is_healed: bool,
    stall: Stall,
    orders: BTreeSet<String>,
    charges: Vec<Charge>,
}

impl Service {
    /// The status, if there is an answer, and its delay.
    fn take(&mut self, request: &Request) -> (Option<u16>, Duration) {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let order = body["order"].as_str().unwrap().to_owned();
        if self.orders.insert(order.clone()) && self.stall == Stall::NextOrder {
            self.stall = Stall::Order(order.clone());
        }
        let decision = Some(if declines(&order) { 402 } else { 200 });
        let (is_decided, status, delay) = match self.rng.random_range(0..20) {
            _ if self.stall == Stall::Order(order.clone()) => (false, Some(503), Duration::ZERO),
            _ if self.is_healed => (true, decision, Duration::ZERO),
            0 => (false, Some(503), Duration::ZERO),
            1 => (false, Some(429), Duration::ZERO),
            2 => (false, None, Duration::ZERO),
            3 => (true, Some(500), Duration::ZERO),
            4 => (true, None, Duration::ZERO),
            5 => (true, decision, 2 * TIMEOUT),
            6 => (true, decision, TIMEOUT / 2),
            _ => (true, decision, Duration::ZERO),
        };
        let key = request.header("idempotency-key").unwrap().to_owned();
        self.charges.push(Charge {
            order,
            amount: body["amount"].as_i64().unwrap(),
            key,
            is_decided,
        });
        (status, delay)
    }
}

pub struct Payments {
    endpoint: MockEndpoint,
    service: Arc<Mutex<Service>>,
}

impl Payments {
    pub fn start(rng: StdRng) -> Self {
        let (orders, charges) = Default::default();
        let service = Service { rng, is_healed: false, stall: Stall::None, orders, charges };
        let service = Arc::new(Mutex::new(service));
        let shared = service.clone();
        let endpoint = MockEndpoint::start(move |request| {
            let (status, delay) = shared.lock().unwrap().take(request);
            thread::sleep(delay);
            Some(Response::new(status?).with_body("{}"))
        });
        Payments { endpoint, service }
    }

    /// The nodes' file of endpoints.
    pub fn file(&self) -> String {
        self.endpoint.file("payments", &format!("timeout = \"{}s\"", TIMEOUT.as_secs()))
    }

    pub fn charges(&self) -> Vec<Charge> {
        self.service.lock().unwrap().charges.clone()
    }

    /// Fails all requests of the next new order until [`Self::end_stall`], and returns its key.
    pub async fn stall_next_order(&self) -> String {
        self.service.lock().unwrap().stall = Stall::NextOrder;
        eventually("another charge", ENDS_WITHIN, async || {
            match &self.service.lock().unwrap().stall {
                Stall::Order(order) => Some(order.clone()),
                Stall::None | Stall::NextOrder => None,
            }
        })
        .await
    }

    pub fn end_stall(&self) {
        self.service.lock().unwrap().stall = Stall::None;
    }

    pub fn heal(&self) {
        self.service.lock().unwrap().is_healed = true;
    }
}
