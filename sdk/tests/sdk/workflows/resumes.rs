//! Runs that go on after a rollback or a failure, held children, and the names of ended runs.

use std::sync::{Arc, Mutex};

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::Methods;
use raft_kv_sdk::object::workflow::{Workflow, all};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

/// A version that has, or lacks, the slip which is named by the object's key.
macro_rules! version {
    ($module:ident, $has_slip:literal) => {
        mod $module {
            use super::*;

            #[object(workflows = 2)]
            pub struct Plan {}

            fn slips(wf: Workflow, slip: &str) -> bool {
                $has_slip && wf.key() == slip
            }

            async fn post(wf: Workflow, path: &str) -> Result<Response> {
                Ok(wf.http("api").post(path, &()).await?)
            }

            async fn charge(wf: Workflow) -> Result {
                let receipt = post(wf, "/charge").await?;
                if slips(wf, "schema") {
                    receipt.json::<u32>()?;
                }
                if slips(wf, "new step") {
                    wf.to::<Plan>(wf.key()).audit().await?;
                }
                if slips(wf, "patch and wait") && wf.patched("audit") {
                    let (audit, rest) = (wf.to::<Plan>(wf.key()).audit(), wf.sleep(days(9)));
                    audit.await?;
                    rest.await?;
                }
                if slips(wf, "method") {
                    wf.keyspace("other").call::<()>("k", "typo", &()).await?;
                }
                let expected = receipt.json::<u32>().ok();
                assert_eq!(expected, None);
                post(wf, if slips(wf, "path") { "/ma il" } else { "/mail" }).await.map(drop)
            }

            #[methods]
            impl Plan {
                pub fn begin(&mut self, cx: &Cx, how: String) {
                    match &*how {
                        "renew" => cx.start("run").renew(),
                        "ship" => cx.start("run").ship(0),
                        "long" => cx.start("run").ship(70),
                        "shielded" => cx.start("run").shielded(),
                        "pair" => cx.start("run").pair(),
                        "asked" => cx.start("run").asked(),
                        "nested" => cx.start("run").nest(2),
                        _ => cx.start("run").nightly(0),
                    }
                }

                pub fn free(&mut self, cx: &Cx) -> bool {
                    cx.forget("run")
                }

                pub fn free_report(&mut self, cx: &Cx) -> bool {
                    cx.forget("report")
                }

                pub fn pay(&mut self, cx: &Cx) -> String {
                    cx.ask("run", "pay", ())
                }

                pub fn sign(&mut self, cx: &Cx) {
                    cx.signal("run", "signed", ());
                }

                #[message]
                fn audit(&mut self) -> Result {
                    Err(Internal.into())
                }

                #[workflow]
                async fn renew(wf: Workflow) -> Result {
                    if let Err(error) = charge(wf).await {
                        post(wf, "/refund").await?;
                        return Err(error);
                    }
                    Ok(())
                }

                #[workflow]
                async fn ship(wf: Workflow, parts: usize) -> Result {
                    post(wf, "/charge").await?;
                    ensure!(!slips(wf, "refusal"), Conflict, "no");
                    ensure!(!slips(wf, "bug"), Internal, "no price");
                    let paths = ["/pack"].into_iter().chain(vec!["/part"; parts]);
                    for packed in all(paths.map(|path| post(wf, path))).await {
                        packed?;
                    }
                    post(wf, "/ship").await?;
                    if wf.key() == "signed" {
                        wf.signal::<()>("signed").await?;
                    }
                    Ok(())
                }

                #[workflow]
                async fn shielded(wf: Workflow) -> Result {
                    wf.shield(async || wf.sleep(seconds(1)).await).await?;
                    wf.restart(()).await
                }

                #[workflow]
                async fn pair(wf: Workflow) -> Result {
                    let signed = wf.signal::<()>("signed");
                    let receipt = post(wf, "/charge").await?;
                    if let Some(Err(error)) = slips(wf, "seen").then(|| receipt.json::<u32>()) {
                        post(wf, "/refund").await?;
                        return Err(error);
                    }
                    Ok(signed.await?)
                }

                #[workflow]
                async fn asked(wf: Workflow) -> Result {
                    let question = wf.question::<()>("pay").await?;
                    let is_paid = post(wf, "/charge").await.is_ok();
                    question.answer(is_paid);
                    ensure!(is_paid, Conflict, "unpaid");
                    Ok(())
                }

                #[workflow]
                async fn nest(wf: Workflow, depth: u8) -> Result {
                    let child = wf.child::<Self>(wf.key(), depth);
                    Ok(if depth == 1 { child.ship(0) } else { child.nest(depth - 1) }.await?)
                }

                #[workflow]
                async fn nightly(wf: Workflow, round: u8) -> Result {
                    wf.child::<Self>("shared", "report").renew().await?;
                    if round < 2 { wf.restart(round + 1).await } else { Ok(()) }
                }
            }
        }
    };
}

version!(good, false);
version!(bad, true);

/// The status of each path that does not get 200, and the paths that the API has accepted.
type Api = Arc<Mutex<(Value, String)>>;

fn plans<O: Methods>(statuses: Value) -> (TestObjects<O>, Api) {
    let (mut plans, api) = (TestObjects::<O>::new(), Api::new((statuses, String::new()).into()));
    let shared = Arc::clone(&api);
    plans.on_http("api", move |request| {
        let (statuses, accepted) = &mut *shared.lock().unwrap();
        let status = statuses[&request.path].as_u64().unwrap_or(200) as u16;
        accepted.extend((status == 200).then_some(&*request.path));
        Response::new(status)
    });
    let unknown = raft_kv_sdk::Failure::new(1_000_404, "unknown_method: there is no such method");
    plans.on_keyspace("other", move |_| Err(unknown.clone()));
    (plans, api)
}

fn run<O: Methods>(plans: &mut TestObjects<O>, key: &str) -> Value {
    plans.of::<O>().run(key, "run").unwrap()
}

fn accepted(api: &Api) -> String {
    api.lock().unwrap().1.clone()
}

fn resume<O: Methods>(plans: &mut TestObjects<O>, key: &str) -> Result<Value> {
    assert_eq!(run(plans, key)["status"], "failed");
    assert!(plans.of::<O>().retry(key, "run")?);
    plans.deliver()?;
    Ok(run(plans, key))
}

#[test]
fn a_slip_undoes_nothing_and_its_run_finishes_after_a_rollback() -> Result {
    for (slip, cause) in [
        ("schema", "body cannot be read"),
        ("path", "cannot be sent: invalid_request"),
        ("new step", r#"a call of "audit", failed"#),
        ("patch and wait", r#"a call of "audit", failed"#),
        ("method", "unknown_method"),
    ] {
        let (mut plans, api) = plans::<bad::Plan>(json!({}));
        plans.at(slip).begin("renew".into())?;
        let error = plans.deliver().unwrap_err();
        assert!(error.name() == "held" && error.message().contains(cause), "{error}");
        plans.run_for(hours(1))?;
        let mut plans = plans.switch_to::<good::Plan>()?;
        plans.run_for(minutes(10))?;
        assert_eq!(run(&mut plans, slip)["status"], "done", "{slip}");
        assert_eq!(accepted(&api), "/charge/mail");
        assert_eq!(run(&mut plans, slip)["steps"].as_array().map(Vec::len), Some(2), "{slip}");
    }
    Ok(())
}

#[test]
fn a_slip_in_code_that_has_run_before_undoes_nothing() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({}));
    plans.at("seen").begin("pair".into())?;
    plans.deliver()?;
    let mut plans = plans.switch_to::<bad::Plan>()?;
    let error = plans.at("seen").sign().and_then(|()| plans.deliver()).unwrap_err();
    assert!(error.name() == "held" && error.message().contains("body cannot be read"), "{error}");
    let mut plans = plans.switch_to::<good::Plan>()?;
    plans.run_for(minutes(10))?;
    assert_eq!(run(&mut plans, "seen")["status"], "done");
    assert_eq!(accepted(&api), "/charge");
    Ok(())
}

#[test]
fn a_step_whose_refusal_has_answered_a_question_is_not_sent_again() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({ "/charge": 402 }));
    plans.at("a").begin("asked".into())?;
    plans.at("a").pay()?;
    plans.deliver()?;
    api.lock().unwrap().0 = json!({});
    assert_eq!(resume(&mut plans, "a")?["error"]["name"], "conflict");
    assert_eq!(accepted(&api), "");
    Ok(())
}

#[test]
fn a_resumed_run_repeats_only_its_refused_step_and_keeps_its_signals() -> Result {
    for (how, parts) in [("ship", 0), ("long", 70)] {
        let (mut plans, api) = plans::<good::Plan>(json!({ "/pack": 400 }));
        plans.at("signed").begin(how.into())?;
        plans.at("signed").sign()?;
        plans.deliver()?;
        assert_eq!(resume(&mut plans, "signed")?["error"]["name"], "http_error");
        api.lock().unwrap().0 = json!({});
        let resumed = resume(&mut plans, "signed")?;
        assert_eq!(json!([resumed["status"], resumed["error"]]), json!(["done", null]));
        assert_eq!(accepted(&api), format!("/charge{}/pack/ship", "/part".repeat(parts)));
    }
    Ok(())
}

#[test]
fn a_run_that_a_version_has_failed_is_resumed_by_another() -> Result {
    let (mut plans, api) = plans::<bad::Plan>(json!({}));
    plans.at("refusal").begin("ship".into())?;
    plans.deliver()?;
    assert_eq!(resume(&mut plans, "refusal")?["error"]["name"], "conflict");
    let mut plans = plans.switch_to::<good::Plan>()?;
    assert_eq!(resume(&mut plans, "refusal")?["status"], "done");
    assert_eq!(accepted(&api), "/charge/pack/ship");
    Ok(())
}

#[test]
fn a_resumed_run_finishes_its_clean_up_and_does_not_go_on_behind_it() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({ "/mail": 400, "/refund": 400 }));
    plans.at("a").begin("renew".into())?;
    plans.deliver()?;
    api.lock().unwrap().0 = json!({});
    for _ in 0..2 {
        assert_eq!(resume(&mut plans, "a")?["status"], "failed");
        assert_eq!(accepted(&api), "/charge/refund");
    }
    Ok(())
}

#[test]
fn a_step_with_an_unknown_outcome_is_not_sent_again() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({ "/pack": 500 }));
    plans.at("a").begin("ship".into())?;
    plans.deliver()?;
    plans.drop_waiting()?;
    api.lock().unwrap().0 = json!({});
    assert_eq!(resume(&mut plans, "a")?["error"]["name"], "outcome_unknown");
    assert_eq!(accepted(&api), "/charge");
    Ok(())
}

#[test]
fn a_failed_child_is_resumed_through_its_parent() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({ "/pack": 400 }));
    plans.at("a").begin("nested".into())?;
    plans.deliver()?;
    api.lock().unwrap().0 = json!({});
    let error = plans.of::<good::Plan>().retry("a", "2").unwrap_err();
    assert!(error.name() == "cannot_resume" && error.message().contains(r#""run" of "a""#));
    assert_eq!(resume(&mut plans, "a")?["status"], "done");
    assert_eq!(accepted(&api), "/charge/pack/ship");
    Ok(())
}

#[test]
fn a_run_shows_that_its_grandchild_is_held_for_as_long_as_that_lasts() -> Result {
    let (mut plans, _) = plans::<bad::Plan>(json!({ "/ship": 429 }));
    plans.at("bug").begin("nested".into())?;
    plans.deliver().unwrap_err();
    let error = run(&mut plans, "bug")["error"].take();
    let message = error["message"].as_str().unwrap_or_default();
    assert!(error["name"] == "held" && message.starts_with(r#"its child "2""#), "{error}");
    assert!(message.contains(r#"its child "1""#) && message.contains("no price"), "{error}");
    let mut plans = plans.switch_to::<good::Plan>()?;
    plans.run_for(minutes(1))?;
    let runs = plans.of::<good::Plan>().runs()?;
    let states = runs.iter().map(|run| json!([run["status"], run["error"]]));
    assert_eq!(Vec::from_iter(states), vec![json!(["running", null]); 3]);
    Ok(())
}

#[test]
fn only_its_own_parent_reuses_the_name_of_an_ended_child() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({}));
    for (key, status) in [("a", "done"), ("b", "failed")] {
        plans.at(key).begin("nightly".into())?;
        plans.deliver()?;
        assert_eq!(run(&mut plans, key)["status"], status);
        assert_eq!(accepted(&api), "/charge/mail".repeat(3));
    }
    assert_eq!(run(&mut plans, "b")["error"]["name"], "run_exists");
    Ok(())
}

#[test]
fn a_child_whose_start_was_refused_begins_when_its_parent_is_resumed() -> Result {
    let (mut plans, api) = plans::<good::Plan>(json!({}));
    for key in ["a", "b"] {
        plans.at(key).begin("nightly".into())?;
        plans.deliver()?;
    }
    assert_eq!(resume(&mut plans, "b")?["error"]["name"], "run_exists");
    assert!(plans.at("shared").free_report()?);
    assert_eq!(resume(&mut plans, "b")?["status"], "done");
    assert_eq!(accepted(&api), "/charge/mail".repeat(6));
    Ok(())
}

#[test]
fn a_cancellation_ends_a_loop_of_restarts_whose_steps_are_all_shielded() -> Result {
    let (mut plans, _) = plans::<good::Plan>(json!({}));
    plans.at("a").begin("shielded".into())?;
    plans.run_for(seconds(5))?;
    plans.of::<good::Plan>().cancel("a", "run", false)?;
    plans.run_for(seconds(3))?;
    let run = run(&mut plans, "a");
    assert_eq!(json!([run["status"], run["error"]["name"]]), json!(["cancelled", "cancelled"]));
    Ok(())
}

#[test]
fn a_name_is_taken_until_its_ended_run_is_forgotten() -> Result {
    let (mut plans, _) = plans::<good::Plan>(json!({}));
    assert!(!plans.at("a").free()?);
    for _ in 0..2 {
        plans.at("a").begin("long".into())?;
        assert!(!plans.at("a").free()?);
        plans.deliver()?;
        assert_eq!(run(&mut plans, "a")["status"], "done");
        assert_eq!(plans.at("a").begin("long".into()).unwrap_err().name(), "run_exists");
        assert!(plans.at("a").free()?);
    }
    plans.run_for(seconds(1))?;
    let is_of_run = |key: &Vec<u8>| matches!(key[0], 6 | 0x0b..=0x0e);
    assert!(!plans.stored().keys().any(is_of_run));
    Ok(())
}
