//! A step converts a child's result wherever it is: in the child, on its way, and in its parent.

use raft_kv_sdk::object::{Methods, Pending, workflow::Workflow};
use raft_kv_sdk::{Random, prelude::*, testing::TestObjects};

/// An order that stores `$unit` for each euro. Its own type has no step.
macro_rules! shop {
    ($module:ident, $unit:literal, $($options:tt)*) => {
        mod $module {
            use super::*;

            #[object(name = "shop", with(Pricer), workflows = 2, $($options)*)]
            pub struct Order {}

            #[methods]
            impl Order {
                pub fn place(&mut self, cx: &Cx, children: usize, lines: usize, cents: i64) {
                    cx.start("r").checkout(children, lines, cents);
                }

                pub fn touch(&mut self) {}

                pub fn approve(&mut self, cx: &Cx) {
                    cx.signal("r", "approved", ());
                }

                pub fn cents(&self, cx: &QueryCx) -> Result<Option<i64>> {
                    cx.run("r").ok_or(NotFound)?.result()
                }

                #[workflow]
                async fn checkout(wf: Workflow, children: usize, lines: usize, cents: i64) -> Result<i64> {
                    let mut sum = 0;
                    for child in 0..children {
                        let prices = wf.child::<Pricer>(wf.key(), child).quote(lines, cents).await?;
                        sum += prices.iter().sum::<i64>();
                    }
                    wf.signal::<()>("approved").await?;
                    Ok(sum * (100 / $unit))
                }
            }

            #[object(added)]
            pub struct Pricer {}

            #[methods(added)]
            impl Pricer {
                #[workflow]
                async fn quote(wf: Workflow, lines: usize, cents: i64) -> Result<Vec<i64>> {
                    wf.sleep(seconds(1)).await?;
                    Ok(vec![cents / (100 / $unit); lines])
                }
            }
        }
    };
}

fn pending(work: &mut Pending) {
    work.result(
        "quote",
        |sums: Vec<i64>| Vec::from_iter(sums.iter().map(|sum| sum * 10)),
        |sums| sums.iter().map(|sum| sum / 10).collect(),
    );
}

shop!(euros, 1,);
shop!(dimes, 10, layout = 2, step(2, of = Pricer, pending = pending));
shop!(
    cents,
    100,
    layout = 3,
    step(2, of = Pricer, pending = pending),
    step(3, of = Pricer, pending = pending, gradual)
);

/// All versions have the same public methods.
fn order<'a, O: Methods>(shop: &'a mut TestObjects<O>, key: &str) -> euros::OrderInTest<'a> {
    shop.of::<euros::Order>().at(key)
}

/// Ends the children's sleeps, and leaves their results under way.
fn wake<O: Methods>(shop: &mut TestObjects<O>) {
    shop.advance_ms(1000);
    while shop.wake_time_ms().is_some_and(|due_ms| due_ms <= shop.time_ms()) {
        shop.wake().unwrap();
    }
    // Runs take their turns after a command.
    order(shop, "other").touch().unwrap();
}

/// The children and the lines of each order. The last has pages, and long results.
const SIZES: [(usize, usize); 3] = [(1, 1), (3, 2), (20, 800)];

fn walk<O: Methods>(mut shop: TestObjects<O>, random: &mut Random, rounds: u32) -> Vec<i64> {
    let mut draw = |end: u64| random.next_u64() % end;
    shop.run_for(seconds([0, 0, 1, 12][draw(4) as usize])).unwrap();
    if draw(2) == 0 {
        wake(&mut shop);
    }
    if rounds > 0 {
        return match draw(3) {
            0 => walk(shop.switch_to::<euros::Order>().unwrap(), random, rounds - 1),
            1 => walk(shop.switch_to::<dimes::Order>().unwrap(), random, rounds - 1),
            _ => walk(shop.switch_to::<cents::Order>().unwrap(), random, rounds - 1),
        };
    }
    let keys = Vec::from_iter((0..SIZES.len()).map(|key| key.to_string()));
    keys.iter().for_each(|key| order(&mut shop, key).approve().unwrap());
    shop.run_for(minutes(2)).unwrap();
    keys.iter().map(|key| order(&mut shop, key).cents().unwrap().unwrap()).collect()
}

#[test]
fn a_parent_adds_up_the_same_sum_through_any_order_of_upgrades_and_rollbacks() {
    for seed in 0..12 {
        let mut shop = TestObjects::<euros::Order>::new();
        for (key, (children, lines)) in SIZES.into_iter().enumerate() {
            order(&mut shop, &key.to_string()).place(children, lines, 700).unwrap();
        }
        let sums = walk(shop, &mut Random::from_seed([seed; 32]), 8);
        assert_eq!(
            sums,
            SIZES.map(|(children, lines)| (children * lines * 700) as i64),
            "seed {seed}"
        );
    }
}

#[test]
fn a_result_that_an_older_layout_cannot_hold_waits_for_its_own() {
    let mut shop = TestObjects::<cents::Order>::new();
    order(&mut shop, "a").place(1, 1, 37).unwrap();
    order(&mut shop, "a").approve().unwrap();
    shop.deliver().unwrap();
    wake(&mut shop);
    let payload = String::from_utf8_lossy(&shop.outbox()[0].payload).into_owned();
    assert!(payload.starts_with("$layout 3 $ended"), "{payload}");
    let mut shop = shop.switch_to::<dimes::Order>().unwrap();
    assert!(shop.deliver().unwrap_err().message().contains("$layout"));
    let mut shop = shop.switch_to::<cents::Order>().unwrap();
    shop.retry_dead_letters().unwrap();
    shop.deliver().unwrap();
    assert_eq!(order(&mut shop, "a").cents(), Ok(Some(37)));
}
