//! Ordinary Rust that must not give wrong data silently.

use raft_kv_sdk::object::workflow::Workflow;
use raft_kv_sdk::prelude::*;
use raft_kv_sdk::testing::TestObjects;

type Worded<T> = std::result::Result<T, String>;

#[stored]
#[derive(Default)]
pub struct Terms {
    caps: Vec<Option<f32>>,
    note: Option<Option<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    patch: Option<Option<u8>>,
}

fn present<'a, D: serde::Deserializer<'a>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
    serde::Deserialize::deserialize(from).map(Some)
}

#[object(events = Terms, with(Clerk), workflows = 2)]
pub struct Desk {
    cash: i64,
    terms: Terms,
    rows: Table<u8, Terms>,
}

#[methods]
impl Desk {
    pub fn add(&mut self, sum: i64) -> Worded<i64> {
        self.cash += sum;
        self.solvent()
    }

    pub fn solvent(&self) -> Worded<i64> {
        if self.cash > 0 { Ok(self.cash) } else { Err("too poor".into()) }
    }

    pub fn begin(&mut self, cx: &Cx) {
        cx.start("run").refuse();
    }

    #[workflow]
    async fn refuse(_wf: Workflow) -> Worded<()> {
        Err("too late".into())
    }

    pub fn pass(&mut self, cx: &Cx, value: String, place: String) -> Option<Terms> {
        let terms = match &*value {
            "none" => Terms { note: Some(None), ..Terms::default() },
            "patch" => Terms { patch: Some(None), ..Terms::default() },
            float => Terms { caps: vec![None, float.parse().ok()], ..Terms::default() },
        };
        self.cash += 1;
        match &*place {
            "field" => self.terms = terms,
            "row" => self.rows.insert(&1, terms),
            "timer" => cx.timer("later").after(days(1)).take(terms),
            "message" => cx.to::<Self>("other").take(terms),
            "event" => cx.emit(terms),
            "keyspace" => cx.keyspace("other").call("key", "take", &terms),
            "body" => cx.http("bank").post("/terms", &terms),
            _ => return Some(terms),
        }
        None
    }

    #[timer]
    #[message]
    fn take(&mut self, terms: Terms) {
        self.terms = terms;
    }

    pub fn mean(&self) -> f64 {
        self.cash as f64 / self.rows.len() as f64
    }

    pub fn haunt(&mut self, cx: &Cx) {
        self.cash -= 1;
        cx.to::<Ghost>("key").go();
    }
}

#[object(added)]
pub struct Clerk {}

#[methods(added)]
impl Clerk {
    pub fn plan(&mut self, cx: &Cx) {
        cx.timer("haunt").after(seconds(1)).haunt();
    }

    #[timer]
    pub fn haunt(&mut self, cx: &Cx) {
        cx.to::<Ghost>("key").after(days(1)).go();
    }
}

#[object(added)]
pub struct Ghost {}

#[methods(added)]
impl Ghost {
    #[message]
    fn go(&mut self) {}
}

const STORED: [&str; 4] = ["field", "row", "timer", "message"];
const SENT: [&str; 4] = ["event", "keyspace", "body", "result"];

#[test]
fn an_error_behind_an_alias_changes_nothing() {
    let mut desks = TestObjects::<Desk>::new();
    assert_eq!(desks.at("a").solvent(), Err(Error::new(Precondition, "too poor")));
    assert_eq!(desks.at("a").add(10), Ok(Ok(10)));
    assert_eq!(desks.at("a").add(-50), Err(Error::new(Precondition, "too poor")));
    assert!(desks.transact(|tx| Ok((tx.at("a").add(5)?, tx.at("b").add(-5)?))).is_err());
    assert!(desks.transact(|tx| Ok((tx.at("a").add(5)?, tx.at("b").solvent()?))).is_err());
    assert_eq!(desks.at("a").solvent(), Ok(Ok(10)));
}

#[test]
fn an_error_behind_an_alias_fails_a_run() {
    let mut desks = TestObjects::<Desk>::new();
    desks.at("a").begin().unwrap();
    assert_eq!(desks.of::<Desk>().run("a", "run").unwrap()["status"], "failed");
}

#[test]
fn a_value_that_json_would_lose_fails_the_call() {
    let mut desks = TestObjects::<Desk>::new();
    let mut refused = |value: &str, place: &str, expected: &str| {
        let error = desks.at("a").pass(value.into(), place.into()).err().expect(place);
        assert!(error.message().contains(expected), "{place}: {error}");
    };
    for place in STORED.into_iter().chain(SENT) {
        refused("inf", place, "caps: inf");
        refused("-inf", place, "caps: -inf");
    }
    for place in STORED {
        refused("none", place, "`Some(None)`");
    }
    assert!(desks.at("a").mean().unwrap_err().message().contains("NaN"));
    assert_eq!(desks.at("a").solvent(), Err(Error::new(Precondition, "too poor")));
}

#[test]
fn an_option_of_nan_and_a_nested_option_that_reads_back_are_accepted() {
    let mut desks = TestObjects::<Desk>::new();
    for place in STORED.into_iter().chain(SENT) {
        for value in ["1.5", "NaN", "patch"] {
            assert!(desks.at("a").pass(value.into(), place.into()).is_ok(), "{value}, {place}");
        }
    }
}

#[test]
fn a_message_to_a_type_that_the_plugin_lacks_fails_its_sender() {
    let mut desks = TestObjects::<Desk>::new();
    desks.at("a").add(10).unwrap().unwrap();
    desks.of::<Clerk>().at("a").plan().unwrap();
    // Tested alone, a type knows nothing of the others.
    TestObjects::<Clerk>::new().at("a").haunt().unwrap();
    let by_timer = desks.run_for(seconds(1));
    for result in [by_timer, desks.at("a").haunt(), desks.of::<Clerk>().at("a").haunt()] {
        assert!(result.unwrap_err().message().contains("`with(..)`"));
    }
    assert_eq!(desks.at("a").solvent(), Ok(Ok(10)));
}

type Answer<T> = Result<T>;

#[stored]
#[derive(Debug, PartialEq)]
pub struct MatchResult(u128);

#[object(added)]
pub struct Game {
    goals: u128,
}

macro_rules! game {
    ($cx:ty, $goals:ty, $answer:ty) => {
        #[methods(added)]
        impl Game {
            #[message]
            pub fn score(&mut self, _cx: $cx, goals: $goals) -> $answer {
                self.goals += 1;
                self.goals = goals.ok_or(Conflict)?;
                Ok(self.result())
            }

            pub fn result(&self) -> MatchResult {
                MatchResult(self.goals)
            }
        }
    };
}

game!(&Cx, Option<u128>, Answer<MatchResult>);

#[test]
fn the_spelling_of_a_type_does_not_matter() {
    let (mut games, goals) = (TestObjects::<Game>::new(), u128::MAX - 1);
    assert_eq!(games.at("a").score(Some(goals)), Ok(MatchResult(goals)));
    assert_eq!(games.at("a").score(None), Err(Conflict.into()));
    assert_eq!(games.at("a").result(), Ok(MatchResult(goals)));
}

macro_rules! notes {
    ($name:ident, $note:expr) => {
        #[object(name = "notes", workflows = 2)]
        pub struct $name {}

        #[methods]
        impl $name {
            pub fn begin(&mut self, cx: &Cx) {
                cx.start("run").pass();
            }

            #[message]
            fn take(&mut self, _note: Option<Option<u8>>) {}

            #[workflow]
            async fn pass(wf: Workflow) -> Result {
                Ok(wf.to::<Self>("other").take($note).await?)
            }
        }
    };
}

mod sent {
    use raft_kv_sdk::{object::workflow::Workflow, prelude::*};
    notes!(Notes, None);
}

mod rebuilt {
    use raft_kv_sdk::{object::workflow::Workflow, prelude::*};
    notes!(Notes, Some(None));
}

#[test]
fn a_step_that_was_sent_with_a_null_still_replays() {
    let mut notes = TestObjects::<sent::Notes>::new();
    notes.at("a").begin().unwrap();
    let mut notes = notes.switch_to::<rebuilt::Notes>().unwrap();
    notes.deliver().unwrap();
    assert_eq!(notes.of::<rebuilt::Notes>().run("a", "run").unwrap()["status"], "done");
    notes.at("b").begin().unwrap();
    let error = &notes.of::<rebuilt::Notes>().run("b", "run").unwrap()["error"];
    assert!(error["name"] == "held" && error.to_string().contains("`Some(None)`"), "{error}");
}
