//! Signals that a run answers.

use raft_kv_sdk::object::workflow::Workflow;
use raft_kv_sdk::object::{Methods, Pending};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

/// A tab that stores `$unit` for each euro.
macro_rules! tab {
    ($module:ident, $unit:literal, $($options:tt)*) => {
        mod $module {
            use super::*;

            #[object(name = "tab", workflows = 2, $($options)*)]
            pub struct Tab {}

            #[methods]
            impl Tab {
                pub fn open(&mut self, cx: &Cx, run: String, sum: i64) {
                    cx.start(run).count(sum);
                }

                pub fn ask(&mut self, cx: &Cx, run: String, signal: String, value: Value) -> String {
                    cx.ask(&run, &signal, value)
                }

                pub fn tell(&mut self, cx: &Cx, value: i64) {
                    cx.signal("r", "add", value);
                }

                pub fn read(&self, cx: &QueryCx, question: String) -> Result<Option<i64>> {
                    cx.run(&question).ok_or(NotFound)?.result()
                }

                #[workflow]
                async fn count(wf: Workflow, mut sum: i64) -> Result<i64> {
                    ensure!(sum % (1000 * $unit) != 999 * $unit, Conflict, "closed");
                    loop {
                        let question = wf.question::<i64>("add").await?;
                        match *question.value() {
                            -1 => question.refuse(Error::new(Invalid, "it is negative")),
                            -2 => drop(question),
                            -3 => return wf.restart(sum).await,
                            -4 => question.answer("x".repeat(256 << 10)),
                            -5 => return Err(Error::new(Internal, "a slip")),
                            -6 => {
                                wf.sleep(hours(1)).await?;
                                question.answer(sum);
                            }
                            more => {
                                sum += more;
                                question.answer(sum);
                            }
                        }
                    }
                }
            }
        }
    };
}

fn pending(work: &mut Pending) {
    work.argument("count", "sum", |euros: i64| euros * 100, |cents: i64| cents / 100);
    work.signal("add", |euros: i64| euros * 100, |cents: i64| cents / 100);
}

tab!(euros, 1,);
tab!(cents, 100, layout = 2, step(2, pending = pending));

fn tab<O: Methods>(tabs: &mut TestObjects<O>) -> euros::TabInTest<'_> {
    tabs.of::<euros::Tab>().at("t")
}

fn opened() -> TestObjects<euros::Tab> {
    let mut tabs = TestObjects::new();
    tab(&mut tabs).open("r".into(), 0).unwrap();
    tabs
}

fn ask<O: Methods>(tabs: &mut TestObjects<O>, value: i64) -> String {
    tab(tabs).ask("r".into(), "add".into(), value.into()).unwrap()
}

/// A question's result, or else the name of its error, or else its status.
fn outcome<O: Methods>(tabs: &mut TestObjects<O>, question: &str) -> Value {
    let run = tabs.of::<O>().run("t", question).unwrap();
    let parts = [&run["result"], &run["error"]["name"], &run["status"]];
    parts.into_iter().find(|part| !part.is_null()).unwrap().clone()
}

#[test]
fn each_question_gets_its_own_answer_and_the_run_goes_on() -> Result {
    let mut tabs = opened();
    for (value, expected) in [
        (2, json!(2)),
        (-1, json!("invalid")),
        (-2, json!("unanswered")),
        (-3, json!("unanswered")),
        (-4, json!("answer_too_large")),
        (3, json!(5)),
    ] {
        let question = ask(&mut tabs, value);
        tabs.deliver()?;
        assert_eq!(outcome(&mut tabs, &question), expected, "{value}");
    }
    let question = tab(&mut tabs).ask("r".into(), "add".into(), "ten".into())?;
    assert_eq!(outcome(&mut tabs, &question), "invalid_signal");
    assert_eq!(tabs.of::<euros::Tab>().runs()?.len(), 1);
    tabs.run_for(days(8))?;
    assert!(!tabs.stored().keys().any(|key| key.windows(2).any(|part| part == b"r~")));
    Ok(())
}

#[test]
fn questions_keep_their_places_among_signals_and_across_a_restart() -> Result {
    let mut tabs = opened();
    let slow = ask(&mut tabs, -6);
    let mut questions = Vec::new();
    for number in 1..=254 {
        tab(&mut tabs).tell(if number == 100 { -3 } else { 0 })?;
        questions.push(ask(&mut tabs, 1));
    }
    let last = ask(&mut tabs, 0);
    let error = tab(&mut tabs).ask("r".into(), "add".into(), 1.into()).unwrap_err();
    assert_eq!(error.name(), "too_many_signals");
    assert_eq!(outcome(&mut tabs, &last), "running");
    tabs.run_for(hours(2))?;
    for (sum, question) in (0..).zip([slow].into_iter().chain(questions)) {
        assert_eq!(tab(&mut tabs).read(question)?, Some(sum));
    }
    Ok(())
}

#[test]
fn an_open_question_says_that_its_run_is_held_or_has_ended() -> Result {
    let (mut tabs, name) = (opened(), "n".repeat(256));
    tab(&mut tabs).open(name.clone(), 0)?;
    let answered = tab(&mut tabs).ask(name.clone(), "add".into(), 1.into())?;
    assert_eq!(outcome(&mut tabs, &answered), 1);
    let unheard = tab(&mut tabs).ask(name.clone(), "typo".into(), 1.into())?;
    let error = tabs.of::<euros::Tab>().cancel("t", &unheard, true).unwrap_err();
    assert!(error.message().contains("is a question"), "{error}");
    tabs.of::<euros::Tab>().cancel("t", &name, false)?;
    assert_eq!(outcome(&mut tabs, &unheard), "unanswered");
    let error = tab(&mut tabs).ask(name, "add".into(), 1.into()).unwrap_err();
    assert_eq!(error.name(), "run_ended");

    let held = ask(&mut tabs, -5);
    assert_eq!(tabs.deliver().unwrap_err().name(), "held");
    assert_eq!(outcome(&mut tabs, &held), "held");
    tabs.of::<euros::Tab>().cancel("t", "r", true)?;
    assert_eq!(outcome(&mut tabs, &held), "unanswered");
    let error = tabs.of::<euros::Tab>().run("t", "r~0123456789abcdef").unwrap_err();
    assert_eq!(error.name(), "unknown_run");
    Ok(())
}

#[test]
fn an_answer_is_never_read_in_other_units() -> Result {
    let mut tabs = opened();
    let question = ask(&mut tabs, 7);
    let mut tabs = tabs.switch_to::<cents::Tab>()?;
    assert_eq!(outcome(&mut tabs, &question), "answer_outdated");
    assert_eq!(tab(&mut tabs).read(question.clone())?, None);
    let later = ask(&mut tabs, 100);
    assert_eq!(outcome(&mut tabs, &later), 800);
    let mut tabs = tabs.switch_to::<euros::Tab>()?;
    assert_eq!(outcome(&mut tabs, &question), 7);
    assert_eq!(outcome(&mut tabs, &later), "answer_outdated");
    Ok(())
}

#[test]
fn a_failed_run_is_resumed_with_the_values_of_a_new_layout() -> Result {
    let mut tabs = TestObjects::<euros::Tab>::new();
    tab(&mut tabs).open("r".into(), 999)?;
    let mut tabs = tabs.switch_to::<cents::Tab>()?;
    assert!(tabs.of::<cents::Tab>().retry("t", "r")?);
    let run = tabs.of::<cents::Tab>().run("t", "r")?;
    assert_eq!(json!([run["arguments"]["sum"], run["error"]["name"]]), json!([99_900, "conflict"]));
    Ok(())
}
