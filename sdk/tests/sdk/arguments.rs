//! A caller's unknown members are refused, and those of another version's work are not.

use raft_kv_sdk::object::{Objects, Outcome};
use raft_kv_sdk::testing::{TestHost, TestObjects};
use raft_kv_sdk::{Random, prelude::*};
use serde_json::{Value, json};

#[stored]
pub struct Order {
    #[serde(alias = "simulate")]
    dry_run: Option<bool>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lines: Vec<Line>,
    #[serde(default)]
    labels: std::collections::HashMap<String, u8>,
}

#[stored]
#[serde(tag = "kind")]
pub enum Line {
    Item { note: Option<String> },
    Fee { inner: Option<Box<Order>> },
}

#[object]
pub struct Till {
    taken: u32,
}

#[methods]
impl Till {
    #[timer]
    #[message]
    pub fn take(&mut self, _order: Order) {
        self.taken += 1;
    }

    #[callback]
    fn answered(&mut self, _outcome: Outcome<()>, _order: Order) {
        self.taken += 1;
    }

    pub fn taken(&self) -> u32 {
        self.taken
    }
}

/// An order in any of its spellings. The object that is made when `wrong` has counted down to 0 gets a `note` that
/// its type lacks.
fn order(random: &mut Random, depth: u32, wrong: &mut i64) -> Value {
    let spoil = |mut object: Value, wrong: &mut i64| {
        *wrong -= 1;
        if *wrong == 0 {
            object["note"] = "x".into();
        }
        object
    };
    let lines = Vec::from_iter((0..random.below(4)).map(|_| match random.below(3) {
        0 if depth > 0 => {
            let inner = order(random, depth - 1, wrong);
            spoil(json!({"kind": "Fee", "inner": inner}), wrong)
        }
        1 => json!({"kind": "Item", "note": "\"a\": {".repeat(random.below(900) as usize)}),
        _ => json!({"kind": "Item"}),
    }));
    let order = match random.below(3) {
        0 => json!({"lines": lines}),
        1 => json!({"lines": lines, "simulate": true}),
        _ => json!({"lines": lines, "dry_run": null, "labels": {"a": 1, "note": 2, "c": 3}}),
    };
    spoil(order, wrong)
}

#[test]
fn a_call_is_refused_exactly_if_an_argument_has_an_unknown_member() {
    let (mut host, mut refused) = (TestHost::<Objects<Till>>::new(), 0);
    for seed in 1..=255 {
        let mut random = Random::from_seed([seed; 32]);
        (0..8).for_each(|_| _ = random.next_u64());
        let mut wrong = 1 + random.below(4).cast_signed();
        let arguments = json!({"order": order(&mut random, 2, &mut wrong)});
        let text = match seed % 2 {
            0 => arguments.to_string(),
            _ => format!("{arguments:#}").replace("\"note\":", "\"note\" :"),
        };
        let error = host.apply(format!("take {text}").as_bytes()).err().map(|it| it.message);
        let expected = "invalid_argument: the argument \"order\" has the unknown member \"note\"";
        assert_eq!(error.as_deref(), (wrong <= 0).then_some(expected), "seed {seed}");
        refused += u32::from(error.is_some());
    }
    assert!((50..200).contains(&refused), "{refused}");
}

mod next {
    use super::*;

    #[object]
    pub struct Till {
        taken: u32,
    }

    #[methods]
    impl Till {
        pub fn plan(&mut self, cx: &Cx) {
            let order = || json!({"dry_run": false, "gift": true});
            cx.timer("later").after(days(1)).take(order());
            cx.to::<Self>(cx.key()).after(days(1)).take(order());
            cx.to::<Self>(cx.key()).reply(Self::answered, order()).take(order());
        }

        #[timer]
        #[message]
        pub fn take(&mut self, _order: Value) {}

        #[callback]
        fn answered(&mut self, _outcome: Outcome<()>, _order: Value) {}
    }
}

#[test]
fn timers_messages_and_callbacks_with_members_of_a_later_version_run_after_a_rollback() -> Result {
    let mut tills = TestObjects::<next::Till>::new();
    tills.at("a").plan()?;
    let mut tills = tills.switch_to::<Till>()?;
    tills.run_for(days(2))?;
    assert_eq!(tills.at("a").taken()?, 4);
    Ok(())
}
