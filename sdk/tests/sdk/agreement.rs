//! The test host ends the shared table of cases as a node does, and lets a test choose orders and times.

#[path = "../../../tests/fixtures/calls.rs"]
mod calls;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::Outcome;
use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};

#[stored]
#[derive(Default)]
pub struct Terms {
    endpoint: Option<String>,
    path: Option<String>,
    attempts: Option<u32>,
    timeout: Option<u64>,
    deadline: Option<u64>,
}

/// The twin of `tests/tests/tools/typescript/agreement/probe.ts`.
#[object(workflows = 2)]
pub struct Probe {
    notes: Vec<String>,
}

fn shown(kind: &str, response: Option<Response>) -> String {
    let Some(Response { status, headers, body, .. }) = response else { return kind.into() };
    let size = match body.len() {
        size @ ..4096 => size.to_string(),
        size => format!("{}k", size / 1024),
    };
    let names = headers.into_iter().map(|(name, _)| name);
    let names = names.filter(|name| name.starts_with("x-") || name == "set-cookie");
    names.fold(format!("{kind} {status} {size}"), |note, name| format!("{note} {name}"))
}

#[methods]
impl Probe {
    pub fn begin(&mut self, cx: &Cx, how: String, terms: Terms) {
        let post = |endpoint: &str, path: &str| {
            let mut call = cx.http(endpoint);
            if let Some(attempts) = terms.attempts {
                call = call.attempts(attempts);
            }
            if let Some(ms) = terms.timeout {
                call = call.timeout(Duration::from_millis(ms));
            }
            if let Some(ms) = terms.deadline {
                call = call.deadline(Duration::from_millis(ms));
            }
            call.reply(Self::answered, ()).post(&format!("/{}{path}", cx.key()), &1);
        };
        match &*how {
            "both" => ["/0", "/1"].into_iter().for_each(|path| post("api", path)),
            "many" => (0..17).for_each(|number| post(&format!("e{number}"), "/")),
            "race" => cx.start("run").racing(),
            "read" => cx.start("run").reading(),
            "ticks" => cx.start("run").ticking(),
            _ => post(
                terms.endpoint.as_deref().unwrap_or("api"),
                terms.path.as_deref().unwrap_or("/"),
            ),
        }
    }

    #[callback]
    fn answered(&mut self, cx: &Cx, outcome: Outcome<Response>) {
        self.notes.push(match outcome {
            Outcome::Done(response) => shown("done", response),
            Outcome::Refused(refused) => match refused.response() {
                None => refused.error().name().to_owned(),
                response => shown("refused", response),
            },
            _ => shown("unknown", cx.last_response()),
        });
    }

    #[workflow]
    async fn racing(wf: Workflow) -> Result {
        let step = wf.to::<Probe>(wf.key()).note("step".into());
        let note = match race(step, wf.sleep(seconds(50))).await {
            Winner::First(step) => step.map(|()| "won")?,
            Winner::Second(sleep) => sleep.map(|()| "lost")?,
        };
        Ok(wf.to::<Probe>(wf.key()).note(note.into()).await?)
    }

    #[workflow]
    async fn reading(wf: Workflow) -> Result {
        let probe = || wf.to::<Probe>(wf.key());
        let response = wf.http("api").get(&format!("/{}/", wf.key())).await.ok();
        probe().note(shown(if response.is_some() { "done" } else { "unknown" }, response)).await?;
        Ok(probe().note(probe().text(300_000).await?.len().to_string()).await?)
    }

    #[message]
    fn text(&mut self, length: usize) -> String {
        "x".repeat(length)
    }

    #[workflow]
    async fn ticking(wf: Workflow) -> Result {
        for _ in 0..4 {
            wf.sleep(Duration::from_millis(500)).await?;
            wf.to::<Probe>(wf.key()).note("tick".into()).await?;
        }
        Ok(())
    }

    pub fn tell(&mut self, cx: &Cx, key: String, text: String) {
        cx.to::<Probe>(key).reply(Self::told, text.clone()).note(text);
    }

    #[callback]
    fn told(&mut self, _outcome: Outcome<()>, text: String) {
        self.notes.push(text);
    }

    #[message]
    fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    pub fn noted(&self) -> Vec<String> {
        self.notes.clone()
    }
}

#[test]
fn the_table_of_cases_ends_as_on_a_node() -> Result {
    let service = Arc::new(Mutex::new(calls::Service::new()));
    for (place, case) in calls::cases().into_iter().enumerate() {
        let mut probes = TestObjects::<Probe>::new();
        for endpoint in ["api", "trusted", "hasty"] {
            let service = Arc::clone(&service);
            probes.on_http(endpoint, move |request| {
                let (response, delay) = service.lock().unwrap().answer(request);
                response.with_delay(delay)
            });
        }
        let trusted = probes.endpoint_settings("trusted");
        (trusted.trust_503, trusted.retry_statuses) = (true, vec![423]);
        probes.endpoint_settings("hasty").timeout = seconds(2);
        let (key, terms) = (place.to_string(), serde_json::from_value(case.terms).unwrap());
        let error = probes.at(&key).begin(case.how, terms).err();
        assert_eq!(error.as_ref().map(Error::name), case.error.as_deref(), "{}", case.name);
        probes.run_for(minutes(1))?;
        assert_eq!(probes.at(&key).noted()?, case.notes, "{}", case.name);
    }
    service.lock().unwrap().check();
    Ok(())
}

#[test]
fn time_limits_count_from_the_first_attempt() -> Result {
    for (status, limit, note) in
        [(409, seconds(20), "refused 409 0"), (429, days(1), "unknown 429 0")]
    {
        let mut probes = TestObjects::<Probe>::new();
        probes.at("a").begin("request".into(), Terms::default())?;
        probes.run_for(hours(25))?;
        probes.on_http("api", move |_| Response::new(status));
        probes.run_for(limit - seconds(1))?;
        assert!(probes.at("a").noted()?.is_empty(), "{status}");
        probes.run_for(seconds(30))?;
        assert_eq!(probes.at("a").noted()?, [note]);
    }
    Ok(())
}

#[test]
fn a_delivery_skips_the_nodes_pause_but_not_the_services() -> Result {
    for (advice, notes) in [("0", 1), ("5", 0)] {
        let mut probes = TestObjects::<Probe>::new();
        probes.on_http("api", move |_| Response::new(429).with_header("retry-after", advice));
        probes.at("a").begin("request".into(), Terms::default())?;
        probes.deliver()?;
        probes.on_http("api", |_| Response::new(200));
        probes.deliver()?;
        assert_eq!(probes.at("a").noted()?.len(), notes);
        probes.run_for(seconds(5))?;
        assert_eq!(probes.at("a").noted()?, ["done 200 0"]);
    }
    Ok(())
}

#[test]
fn a_test_chooses_the_order_of_answers_but_for_one_pair_of_keys() -> Result {
    let mut probes = TestObjects::<Probe>::new();
    for (key, text) in [("x", "1"), ("x", "2"), ("y", "3")] {
        probes.at("a").tell(key.into(), text.into())?;
    }
    probes.deliver_only(|sent| !sent.payload.contains(&b'1'))?;
    assert_eq!(probes.at("a").noted()?, ["3"]);
    probes.deliver()?;
    assert_eq!(probes.at("a").noted()?, ["3", "1", "2"]);
    Ok(())
}
