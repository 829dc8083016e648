//! Runs that have spilled into pages.

use raft_kv_sdk::object::workflow::{Workflow, all};
use raft_kv_sdk::object::{Methods, Pending};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

macro_rules! till {
    ($module:ident, $($options:tt)*) => {
        mod $module {
            use super::*;

            #[object(workflows = 2, $($options)*)]
            pub struct Till {}

            #[methods]
            impl Till {
                pub fn read(&mut self, cx: &Cx, count: usize, bytes: usize, together: bool) {
                    cx.start("run").reading(count, bytes, together);
                }

                pub fn open(&mut self, cx: &Cx, rounds: u32) {
                    cx.start("run").summing(rounds, Vec::new());
                }

                pub fn pay(&mut self, cx: &Cx, sums: Vec<u64>) {
                    sums.into_iter().for_each(|sum| _ = cx.signal("run", "paid", sum));
                }

                pub fn remove(&mut self, cx: &Cx) {
                    cx.delete();
                }

                #[message]
                fn text(&mut self, bytes: usize) -> String {
                    "x".repeat(bytes)
                }

                #[workflow]
                async fn reading(wf: Workflow, count: usize, bytes: usize, together: bool) -> Result<usize> {
                    let read = async |key: usize| wf.to::<Self>(key).text(bytes).await.map(|text| text.len());
                    let mut lengths = all((0..count).filter(|_| together).map(&read)).await;
                    while lengths.len() < count {
                        lengths.push(read(0).await);
                    }
                    wf.sleep(days(1)).await?;
                    Ok(lengths.into_iter().sum::<Result<_, _>>()?)
                }

                /// Each round takes 40 sums, and then rests.
                #[workflow]
                async fn summing(wf: Workflow, rounds: u32, mut totals: Vec<u64>) -> Result<Vec<u64>> {
                    let mut total = 0;
                    for _ in 0..40 {
                        total += wf.signal_within::<u64>("paid", hours(1)).await?.unwrap_or(7);
                    }
                    wf.sleep(days(1)).await?;
                    totals.push(total);
                    if rounds > 1 { wf.restart((rounds - 1, totals)).await } else { Ok(totals) }
                }
            }
        }
    };
}

till!(euros,);
till!(cents, layout = 2, step(2, pending = to_cents));

fn to_cents(pending: &mut Pending) {
    pending.signal("paid", |euros: u64| euros * 100, |cents: u64| cents / 100);
}

fn run<O: Methods>(tills: &mut TestObjects<O>) -> Value {
    tills.of::<O>().run("t", "run").unwrap()
}

fn pages<O: Methods>(tills: &mut TestObjects<O>) -> usize {
    tills.stored().keys().filter(|key| key[0] == 0x0c).count()
}

fn journal_bytes<O: Methods>(tills: &mut TestObjects<O>) -> usize {
    tills.stored().iter().filter(|(key, _)| key[0] == 6).map(|(_, row)| row.len()).max().unwrap()
}

#[test]
fn long_and_wide_runs_keep_a_short_row_and_leave_nothing() -> Result {
    for (count, bytes, together) in [(500, 5_000, false), (600, 10, true), (3, (2 << 20) - 2, true)]
    {
        let mut tills = TestObjects::<euros::Till>::new();
        tills.at("t").read(count, bytes, together)?;
        tills.deliver()?;
        assert!(journal_bytes(&mut tills) < 1024);
        tills.run_for(days(1))?;
        let run = run(&mut tills);
        assert_eq!(run["result"], count * bytes);
        assert_eq!(run["steps"].as_array().unwrap().len(), 200.min(count + 1));
        assert_eq!(run["step_count"], json!((count > 200).then_some(count + 1)));
        tills.run_for(days(7))?;
        assert_eq!(pages(&mut tills), 0);
    }
    Ok(())
}

#[test]
fn deleting_the_object_sweeps_its_pages_and_spares_those_of_a_successor() -> Result {
    let mut tills = TestObjects::<euros::Till>::new();
    tills.at("t").read(1_100, 1, true)?;
    tills.at("t").remove()?;
    tills.at("t").read(40, 1, true)?;
    tills.run_for(days(1))?;
    assert_eq!((run(&mut tills)["result"].take(), pages(&mut tills)), (json!(40), 42));
    Ok(())
}

#[test]
fn taken_and_kept_signals_pass_restarts_and_a_step_between_layouts() -> Result {
    let mut tills = TestObjects::<euros::Till>::new();
    tills.at("t").open(4)?;
    tills.at("t").pay(vec![1; 150])?;
    let mut tills = tills.switch_to::<cents::Till>()?;
    tills.run_for(days(5))?;
    assert_eq!(run(&mut tills)["result"], json!([4000, 4000, 4000, 3070]));
    tills.run_for(days(7))?;
    assert_eq!(pages(&mut tills), 0);
    Ok(())
}

#[test]
fn a_run_keeps_ten_thousand_signals() -> Result {
    let mut tills = TestObjects::<euros::Till>::new();
    tills.at("t").open(1)?;
    tills.at("t").pay(vec![1; 40])?;
    tills.at("t").pay(vec![1; 10_000])?;
    assert_eq!(tills.at("t").pay(vec![1]).unwrap_err().name(), "too_many_signals");
    Ok(())
}
