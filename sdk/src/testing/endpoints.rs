//! Gives a test host's requests to the mocks of endpoints, by the rules that a node runs.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::{EndpointSettings, Sent, TestHost};
use crate::StateMachine;
use crate::http::calls::{Answer, End, Exchange, Step};
use crate::http::{Request, Response};
use crate::mail::Outcome;

/// Carries a mock's delay in milliseconds. No real header begins with `$`.
const DELAY: &str = "$delay";

/// The mutex keeps a test host `Sync`.
type Mock = Mutex<Box<dyn FnMut(&Request) -> Response + Send>>;

#[derive(Default)]
pub(super) struct Endpoint {
    mock: Option<Mock>,
    settings: EndpointSettings,
}

/// The progress of a message that is a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Call {
    exchange: Option<Box<Exchange>>,
    due_ms: Option<u64>,
    /// Set with an unknown outcome.
    pub(super) last_response: Option<Response>,
}

impl Response {
    /// In a mock: the response arrives once the test has let this time pass. The attempt gets no response if its
    /// timeout is over by then.
    #[must_use]
    pub fn with_delay(self, delay: Duration) -> Self {
        self.with_header(DELAY, delay.as_millis().min(u64::MAX.into()).to_string())
    }
}

impl<M: StateMachine> TestHost<M> {
    /// Sets the mock of an endpoint. Its requests have an `idempotency-key`. Its responses are bounded, retried and
    /// turned into outcomes as on a node, and can [take time](Response::with_delay).
    pub fn on_http(
        &mut self,
        endpoint: &str,
        mock: impl FnMut(&Request) -> Response + Send + 'static,
    ) {
        self.mocks.endpoints.entry(endpoint.into()).or_default().mock =
            Some(Mutex::new(Box::new(mock)));
    }

    /// The settings that an operator would give an endpoint: `host.endpoint_settings("pay").trust_503 = true`.
    pub fn endpoint_settings(&mut self, endpoint: &str) -> &mut EndpointSettings {
        &mut self.mocks.endpoints.entry(endpoint.into()).or_default().settings
    }

    /// The next time at which a request is retried, answered or given up.
    pub(super) fn next_call_ms(&self) -> Option<u64> {
        let times = self.outbox.waiting.iter().filter_map(|sent| sent.call.due_ms);
        times.filter(|due_ms| *due_ms > self.time_ms).min()
    }

    #[cfg(not(feature = "objects"))]
    fn is_recalled(&self, _: &Sent) -> bool {
        false
    }

    /// Makes at most one attempt. `None` if the request keeps waiting.
    pub(super) fn call(&mut self, sent: &mut Sent, is_hurried: bool) -> Option<Outcome> {
        let (is_recalled, is_step, now_ms) = (self.is_recalled(sent), sent.is_step(), self.time_ms);
        let exchange = match &mut sent.call.exchange {
            Some(exchange) => exchange,
            none => {
                let request = match Request::decode(&sent.key, &sent.payload) {
                    Ok(request) => (request, sent.place.time_ms),
                    Err(problem) => return Some(End::invalid(&problem).outcome),
                };
                let key = |own: Option<_>| own.unwrap_or_else(|| format!("{:032x}", sent.number));
                none.insert(Box::new(Exchange::new(&sent.to.1, request, true, key)))
            }
        };
        if is_recalled {
            exchange.recall();
        }
        let step = match self.mocks.endpoints.get_mut(&sent.to.1) {
            Some(Endpoint { mock: Some(mock), settings }) => {
                match exchange.poll(Some(settings), now_ms, is_hurried) {
                    Step::Ask => exchange.answer(ask(mock, exchange, is_step), settings, now_ms),
                    step => step,
                }
            }
            _ => exchange.poll(None, now_ms, is_hurried),
        };
        match step {
            Step::Ask => unreachable!("the mock has answered, or there is none"),
            Step::Wait(due_ms) => {
                sent.call.due_ms = due_ms;
                None
            }
            Step::End(End { outcome, response }) => {
                let last_response = response.and_then(|data| Response::decode(&data).ok());
                sent.call = Call { last_response, ..Call::default() };
                Some(outcome)
            }
        }
    }
}

fn ask(mock: &mut Mock, exchange: &Exchange, is_step: bool) -> (Answer, Duration) {
    let request = exchange.request();
    let mut response = mock.get_mut().unwrap_or_else(PoisonError::into_inner)(request);
    let delay_ms = response.header(DELAY).and_then(|ms| ms.parse().ok()).unwrap_or(0);
    response.headers.retain(|(name, _)| name != DELAY);
    let mut answer = Answer::of_mock(&request.method, response, is_step);
    if exchange.decodes() {
        answer.decode(|_, _| {
            panic!("a node decodes gzip, and a test host cannot: let the mock give the plain body")
        });
    }
    (answer, Duration::from_millis(delay_ms))
}
