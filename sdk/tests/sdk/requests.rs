//! The keys and limits of requests.

use std::sync::{Arc, Mutex};

use raft_kv_sdk::http::{Request, Response};
use raft_kv_sdk::object::Outcome;
use raft_kv_sdk::object::workflow::{StepError, Workflow};
use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[object(workflows = 2)]
pub struct Order {
    end: String,
}

#[methods]
impl Order {
    pub fn pay(&mut self, cx: &Cx, attempts: u32, seconds: u64) {
        let request = cx.http("pay").idempotency_key(cx.key()).attempts(attempts);
        request.deadline(self::seconds(seconds)).reply(Self::paid, ()).post("/charges", &1);
    }

    #[callback]
    fn paid(&mut self, cx: &Cx, outcome: Outcome<Response>) -> Result {
        self.end = match outcome {
            Outcome::Done(answer) => format!("done {}", answer.unwrap().json::<u64>()?),
            Outcome::Refused(refused) => match refused.response() {
                Some(response) => format!("refused {}", response.status),
                None => refused.error().name().to_owned(),
            },
            _ => format!("unknown {}", cx.last_response().unwrap().status),
        };
        Ok(())
    }

    pub fn end(&self) -> String {
        self.end.clone()
    }

    pub fn begin(&mut self, cx: &Cx) {
        cx.start("run").charge();
    }

    #[workflow]
    async fn charge(wf: Workflow) -> Result<u16> {
        let mut charge = wf.http("pay").attempts(3).post("/charges", &1);
        assert!(matches!((&mut charge).await, Err(StepError::Unknown(_))));
        wf.sleep(seconds(1)).await?;
        Ok(charge.last_response().unwrap().status)
    }
}

fn orders(response: Response) -> (TestObjects<Order>, Arc<Mutex<Vec<Request>>>) {
    let (mut orders, seen) = (TestObjects::<Order>::new(), Arc::<Mutex<Vec<_>>>::default());
    let requests = Arc::clone(&seen);
    orders.on_http("pay", move |request| {
        requests.lock().unwrap().push(request.clone());
        response.clone()
    });
    (orders, seen)
}

#[test]
fn a_request_ends_at_its_limits_with_the_last_response() {
    let status = Response::new;
    for (response, (attempts, deadline), end, made) in [
        (status(200).with_body("\u{feff}9007199254740993"), (1, 60), "done 9007199254740993", 1),
        (status(503), (3, 60), "unknown 503", 3),
        (status(500), (3, 60), "unknown 500", 3),
        (status(429), (99, 25), "refused 429", 3),
        (status(200), (3, 0), "gave_up", 0),
        (status(500).with_header("Stripe-Should-Retry", "false"), (9, 60), "unknown 500", 1),
        (status(400).with_header("X-Should-Retry", "true"), (2, 60), "refused 400", 2),
        (status(403).with_header("Retry-After", "1"), (2, 60), "refused 403", 2),
        (status(301), (2, 60), "unknown 301", 1),
    ] {
        let (mut orders, seen) = orders(response);
        orders.at("o1").pay(attempts, deadline).unwrap();
        for _ in 0..9 {
            orders.deliver().unwrap();
            orders.advance_ms(10_000);
        }
        let seen = seen.lock().unwrap();
        assert_eq!((&*orders.at("o1").end().unwrap(), seen.len()), (end, made));
        for request in seen.iter() {
            assert_eq!((request.header("idempotency-key"), request.headers.len()), (Some("o1"), 2));
        }
    }
}

#[test]
fn a_wrong_key_or_limit_is_refused_at_once() {
    let (mut orders, _) = orders(Response::new(200));
    for (key, attempts, words) in
        [("o1", 0, "attempts"), ("a\nb", 1, "line break"), (" ", 1, "empty")]
    {
        let error = orders.at(key).pay(attempts, 1).unwrap_err();
        assert!(error.name() == "invalid_request" && error.message().contains(words), "{error}");
    }
}

#[test]
fn a_workflow_keeps_the_last_response_for_its_replays() {
    let (mut orders, _) = orders(Response::new(502));
    orders.at("o1").begin().unwrap();
    (0..3).for_each(|_| orders.run_for(seconds(1)).unwrap());
    assert_eq!(orders.of::<Order>().run("o1", "run").unwrap()["result"], 502);
}

#[test]
fn a_forced_cancellation_ends_only_its_own_runs_requests() {
    let (mut orders, seen) = orders(Response::new(429));
    orders.at("o1").begin().unwrap();
    orders.at("o1").pay(1, 60).unwrap();
    orders.of::<Order>().cancel("o1", "run", true).unwrap();
    orders.deliver().unwrap();
    assert_eq!((seen.lock().unwrap().len(), orders.outbox().len()), (1, 0));
    assert_eq!(orders.at("o1").end().unwrap(), "refused 429");
}
