//! After a cancellation only clean-up begins a step, and a step can be cancelled alone.

use std::sync::{Arc, Mutex};

use raft_kv_sdk::http::Response;
use raft_kv_sdk::object::workflow::{Step, StepError, Workflow, all, race};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

fn post(wf: Workflow, path: &str) -> Step<Response> {
    wf.http("api").post(&format!("/{path}"), &())
}

fn name_of<T>(result: Result<T, StepError>) -> String {
    result.map_or_else(|error| Error::from(error).name().to_owned(), |_| "done".to_owned())
}

#[object(workflows = 2)]
pub struct Crew {}

#[methods]
impl Crew {
    pub fn begin(&mut self, cx: &Cx, shape: String) {
        cx.start("run").work(shape);
    }

    #[workflow]
    async fn work(wf: Workflow, shape: String) -> Result<String> {
        match &*shape {
            "pages" => {
                for _ in 0..3 {
                    all([post(wf, "busy"), post(wf, "busy")]).await;
                }
            }
            "workers" => {
                all([1, 2].map(|hours| Self::worker(wf, hours))).await;
            }
            "ignoring" => {
                let undoing = async {
                    _ = wf.sleep(days(1)).await;
                    wf.ignore_cancel();
                    post(wf, "undo").await
                };
                let working = async {
                    _ = wf.sleep(days(1)).await;
                    post(wf, "work").await
                };
                race(undoing, async { (working.await, std::future::pending::<()>().await) }).await;
                post(wf, "report").await?;
            }
            "race" => {
                race(Self::worker(wf, 1), wf.sleep(days(2))).await;
            }
            "undoing" => {
                if let Err(error) = post(wf, "refused").await {
                    wf.sleep(hours(1)).await?;
                    post(wf, "undo").await?;
                    return Err(error.into());
                }
            }
            "fallback" => {
                let first = post(wf, "busy").await;
                if first.is_err() {
                    // The build does not look into a macro.
                    assert!(post(wf, "work").await.is_err());
                }
            }
            "failing" => {
                if wf.sleep(days(1)).await.is_err() {
                    _ = wf.sleep(hours(1)).await;
                }
                return Err(Error::new(Conflict, "é".repeat(1000)));
            }
            "retrying" => {
                while post(wf, "refused").await.is_err() {
                    if post(wf, "refused").await.is_err() {
                        wf.sleep(days(1)).await?;
                    }
                }
            }
            "restart" => {
                drop((wf.child::<Self>("c", "child").work("worker".into()), post(wf, "busy")));
                return wf.restart("worker".to_owned()).await;
            }
            "beside" => {
                let restart = async { wf.restart::<()>("none".to_owned()).await };
                race(restart, async { post(wf, "work").await }).await;
            }
            "alone" => {
                let (request, unsent) = (post(wf, "busy"), post(wf, "work"));
                let (child, sleep) =
                    (wf.child::<Self>("c", "child").work("worker".into()), wf.sleep(days(1)));
                unsent.cancel();
                wf.sleep(seconds(1)).await?;
                request.cancel();
                child.cancel();
                sleep.cancel();
                let names = [
                    name_of(request.await),
                    name_of(unsent.await),
                    name_of(child.await),
                    name_of(sleep.await),
                ];
                post(wf, "report").await?;
                return Ok(names.join(" "));
            }
            "worker" => Self::worker(wf, 1).await?,
            _ => {}
        }
        Ok("finished".to_owned())
    }

    /// Its clean-up takes this many hours.
    async fn worker(wf: Workflow, time: u64) -> Result {
        if wf.sleep(days(1)).await.is_err() {
            wf.shield(async || {
                wf.sleep(hours(time)).await?;
                post(wf, "release").await
            })
            .await?;
        }
        post(wf, "work").await?;
        Ok(())
    }
}

struct Stage {
    crews: TestObjects<Crew>,
    requests: Arc<Mutex<String>>,
}

impl Stage {
    fn begin(shape: &str) -> Self {
        let (mut crews, requests) = (TestObjects::<Crew>::new(), Arc::<Mutex<String>>::default());
        let noted = Arc::clone(&requests);
        crews.on_http("api", move |request| {
            if request.path == "/busy" {
                return Response::new(429);
            }
            noted.lock().unwrap().push_str(&request.path);
            Response::new(if request.path == "/refused" { 400 } else { 200 })
        });
        crews.at("c").begin(shape.into()).unwrap();
        crews.deliver().unwrap();
        Self { crews, requests }
    }

    /// The run's status, error and result after three hours, and all requests that were answered.
    fn end(&mut self) -> Value {
        self.crews.run_for(hours(3)).unwrap();
        assert!(self.crews.outbox().is_empty());
        assert!(!self.crews.stored().keys().any(|key| key[0] == 0x0e));
        let run = self.crews.of::<Crew>().run("c", "run").unwrap();
        json!([run["status"], run["error"]["name"], run["result"], *self.requests.lock().unwrap()])
    }
}

#[test]
fn only_clean_up_goes_on_after_two_cancellations() -> Result {
    for (shape, expected) in [
        ("pages", json!(["cancelled", "cancelled", "finished", ""])),
        ("workers", json!(["cancelled", "cancelled", "finished", "/release/release"])),
        ("ignoring", json!(["done", null, "finished", "/undo/report"])),
        ("race", json!(["cancelled", "cancelled", "finished", "/release"])),
        ("undoing", json!(["failed", "http_error", null, "/refused/undo"])),
        ("fallback", json!(["cancelled", "cleanup_interrupted", "finished", ""])),
        ("retrying", json!(["cancelled", "cleanup_interrupted", null, "/refused/refused"])),
        ("restart", json!(["cancelled", "cancelled", null, "/release/release"])),
    ] {
        let mut stage = Stage::begin(shape);
        for _ in 0..2 {
            stage.crews.of::<Crew>().cancel("c", "run", false)?;
            stage.crews.deliver()?;
        }
        assert_eq!(stage.end(), expected, "{shape}");
    }
    Ok(())
}

#[test]
fn a_run_that_fails_tells_of_its_rejected_clean_up() -> Result {
    let mut stage = Stage::begin("failing");
    stage.crews.of::<Crew>().cancel("c", "run", false)?;
    stage.crews.deliver()?;
    assert_eq!(stage.end(), json!(["failed", "conflict", null, ""]));
    let run = stage.crews.of::<Crew>().run("c", "run").unwrap();
    let message = run["error"]["message"].as_str().unwrap();
    assert!(message.contains("é; the run was also cancelled, and step 2, in a block"), "{message}");
    Ok(())
}

#[test]
fn a_step_or_a_child_is_cancelled_alone() {
    let result = "step_cancelled step_cancelled child_cancelled step_cancelled";
    assert_eq!(Stage::begin("alone").end(), json!(["done", null, result, "/release/report"]));
}

#[test]
fn no_branch_begins_a_step_after_a_restart() {
    assert_eq!(Stage::begin("beside").end(), json!(["done", null, "finished", ""]));
}
