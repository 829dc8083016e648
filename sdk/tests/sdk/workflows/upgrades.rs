//! Runs that meet another version of their workflow.

use raft_kv_sdk::object::{Methods, workflow::Workflow};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

/// A version whose workflow does this with `note`, and then sleeps for a day and notes its last number.
macro_rules! version {
    ($module:ident, $last:literal, |$wf:ident, $note:ident| $first:expr) => {
        mod $module {
            use super::*;

            #[object(workflows = 2)]
            pub struct Diary {
                notes: Vec<u8>,
            }

            #[methods]
            impl Diary {
                pub fn begin(&mut self, cx: &Cx) {
                    cx.start("day").write();
                }

                #[message]
                fn note(&mut self, number: u8) -> Vec<u8> {
                    self.notes.push(number);
                    self.notes.clone()
                }

                #[workflow]
                async fn write($wf: Workflow) -> Result<Vec<u8>> {
                    let $note = |number| $wf.to::<Self>($wf.key()).note(number);
                    _ = $first;
                    $wf.sleep(days(1)).await?;
                    Ok($note($last).await?)
                }
            }
        }
    };
}

version!(first, 9, |wf, note| note(1).await);
version!(other_argument, 9, |wf, note| note(2).await);
version!(other_key, 9, |wf, _note| wf.to::<Self>("bob").note(1).await);
version!(inserted, 9, |wf, note| (note(1).await, note(2).await));
version!(failing, 9, |wf, note| note(1).await?.get(1).ok_or(NotFound)?);
version!(patched, 8, |wf, note| note(if wf.patched("two") { 2 } else { 1 }).await);
version!(guarded, 9, |wf, note| (wf.patched("more").then(|| wf.sleep(days(0))), note(1).await));
version!(timed, 9, |wf, _note| wf.signal_within::<()>("go", hours(1)).await);
version!(untimed, 9, |wf, _note| wf.signal::<()>("go").await);

#[object]
pub struct Plain {}

#[methods]
impl Plain {}

fn begun() -> TestObjects<first::Diary> {
    let mut diaries = TestObjects::<first::Diary>::new();
    diaries.at("ada").begin().unwrap();
    diaries
}

fn run<O: Methods>(diaries: &mut TestObjects<O>, key: &str) -> Value {
    diaries.of::<O>().run(key, "day").unwrap()
}

fn stops_and_resumes<O: Methods>(expected: &str) -> Result {
    let mut diaries = begun();
    diaries.deliver()?;
    let mut diaries = diaries.switch_to::<O>()?;
    let error = diaries.run_for(days(1)).unwrap_err();
    assert!(error.message().contains(expected) && diaries.outbox().is_empty(), "{error}");
    let mut diaries = diaries.switch_to::<first::Diary>()?;
    diaries.run_for(minutes(1))?;
    assert_eq!(run(&mut diaries, "ada")["result"], json!([1, 9]));
    Ok(())
}

#[test]
fn another_version_may_change_the_arguments_of_a_step_that_was_sent() -> Result {
    let mut diaries = begun().switch_to::<other_argument::Diary>()?;
    diaries.run_for(days(1))?;
    assert_eq!(run(&mut diaries, "ada")["result"], json!([1, 9]));
    Ok(())
}

#[test]
fn no_version_without_the_time_out_takes_it_for_the_signal() -> Result {
    let mut diaries = TestObjects::<timed::Diary>::new();
    diaries.at("ada").begin()?;
    let is_sealed = |row: &Vec<u8>| String::from_utf8_lossy(row).contains("SDK 0.3 or later");
    assert!(diaries.stored().values().any(is_sealed));
    let error = diaries.switch_to::<untimed::Diary>()?.run_for(hours(1)).unwrap_err();
    assert!(error.message().contains("no longer has its time-out"), "{error}");
    Ok(())
}

#[test]
fn a_version_that_lacks_a_patch_says_so() -> Result {
    let mut diaries = TestObjects::<guarded::Diary>::new();
    diaries.at("ada").begin()?;
    diaries.deliver()?;
    let error = diaries.switch_to::<first::Diary>()?.run_for(days(1)).unwrap_err();
    assert!(error.message().contains(r#"the run has taken the patch "more""#), "{error}");
    Ok(())
}

#[test]
fn a_sleeping_run_that_no_longer_replays_waits_for_a_version_that_fits() -> Result {
    stops_and_resumes::<other_key::Diary>(r#"step 1 was a call of "note", but now has"#)?;
    stops_and_resumes::<other_key::Diary>(r#"it was "ada", and is now "bob""#)?;
    stops_and_resumes::<inserted::Diary>(
        r#"run "day" of the workflow write: it is held: at sdk/"#,
    )?;
    stops_and_resumes::<inserted::Diary>(r#"step 2 was a sleep, but is now a call of "note""#)?;
    stops_and_resumes::<failing::Diary>("now ends before it, with not_found")?;
    stops_and_resumes::<Plain>("no longer exists")
}

#[test]
fn an_answer_that_meets_a_mismatch_is_kept() -> Result {
    let mut diaries = begun().switch_to::<other_key::Diary>()?;
    assert_eq!(diaries.deliver().unwrap_err().name(), "held");
    assert!(diaries.dead_letters().is_empty());
    let mut diaries = diaries.switch_to::<first::Diary>()?;
    assert!(diaries.of::<first::Diary>().retry("ada", "day")?);
    diaries.run_for(days(1))?;
    assert_eq!(run(&mut diaries, "ada")["result"], json!([1, 9]));
    assert!(!diaries.of::<first::Diary>().retry("ada", "day")?);
    Ok(())
}

#[test]
fn an_answer_that_meets_no_workflow_is_a_dead_letter_to_retry_or_drop() -> Result {
    let [mut retried, mut dropped] = [(); 2].map(|()| {
        let mut diaries = begun().switch_to::<Plain>().unwrap();
        diaries.drop_waiting().unwrap_err();
        diaries.switch_to::<first::Diary>().unwrap()
    });
    retried.retry_dead_letters()?;
    retried.run_for(days(1))?;
    assert_eq!(run(&mut retried, "ada")["result"], json!([9]));
    dropped.drop_dead_letters();
    assert_eq!(run(&mut dropped, "ada")["error"]["name"], "dropped");
    Ok(())
}

#[test]
fn a_patch_keeps_old_runs_on_the_old_code_and_can_be_removed() -> Result {
    let mut diaries = begun().switch_to::<patched::Diary>()?;
    diaries.run_for(hours(1))?;
    diaries.at("bob").begin()?;
    diaries.run_for(hours(23))?;
    assert_eq!(run(&mut diaries, "ada")["result"], json!([1, 8]));
    let mut diaries = diaries.switch_to::<other_argument::Diary>()?;
    diaries.run_for(hours(1))?;
    assert_eq!(run(&mut diaries, "bob")["result"], json!([2, 9]));
    Ok(())
}

#[test]
fn a_version_without_workflows_removes_ended_runs() -> Result {
    let mut diaries = begun();
    diaries.run_for(days(1))?;
    let mut diaries = diaries.switch_to::<Plain>()?;
    diaries.run_for(days(7))?;
    assert!(!diaries.stored().keys().any(|key| key.ends_with(b"day\0\x01")));
    Ok(())
}
