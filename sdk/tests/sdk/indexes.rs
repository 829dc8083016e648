//! Indexes on tables.

mod model;

use raft_kv_sdk::object::{Methods, Object, Sortable};
use raft_kv_sdk::prelude::*;
use raft_kv_sdk::testing::TestObjects;
use serde_json::{Value, json};

#[stored]
#[derive(Default)]
pub enum Status {
    #[default]
    Open,
    Done,
}

impl Sortable for Status {}

#[stored]
#[derive(Default)]
#[serde(default)]
pub struct Task {
    #[serde(rename = "who")]
    owner: String,
    status: Status,
    due: Option<DateTime<Utc>>,
    size: i64,
    weight: f64,
}

#[object(added)]
pub struct List {
    edits: u32,
    #[object(index(size: i64), index(weight: f64), index(due: DateTime<Utc>))]
    #[object(index(queue = (owner: String, status: Status, -size: i64)))]
    tasks: Table<u32, Task>,
}

#[methods(added)]
impl List {
    pub fn put(&mut self, tasks: Vec<Task>) {
        (0..).zip(tasks).for_each(|(id, task)| self.tasks.insert(&id, task));
    }

    pub fn remove(&mut self, ids: Vec<u32>) {
        ids.iter().for_each(|id| _ = self.tasks.remove(id));
    }

    pub fn delete(&mut self, cx: &Cx) {
        cx.delete();
    }

    pub fn orders(&self) -> [Vec<u32>; 6] {
        [
            self.tasks_by_size().iter(),
            self.tasks_by_weight().iter(),
            self.tasks_by_weight().get(0.0),
            self.tasks_by_due().iter(),
            self.tasks_by_queue().get("a"),
            self.tasks_by_queue().get(("a".to_owned(), Status::Open)),
        ]
        .map(|rows| rows.map(|(id, _)| id).collect())
    }

    pub fn below(&self, size: i64) -> (usize, Option<u32>) {
        let rows = || self.tasks_by_size().range(..size);
        (rows().count(), rows().nth_back(10).map(|(id, _)| id))
    }
}

#[object(added, name = "List")]
pub struct Unindexed {
    tasks: Table<u32, Task>,
}

#[methods(added)]
impl Unindexed {
    pub fn put(&mut self, tasks: Vec<Task>) {
        (0..).zip(tasks).for_each(|(id, task)| self.tasks.insert(&id, task));
    }
}

macro_rules! main_type {
    ($name:ident, $($options:tt)*) => {
        #[object($($options)*)]
        pub struct $name {}

        #[methods]
        impl $name {
            pub fn ping(&self) {}
        }
    };
}

main_type!(Before, with(Unindexed));
main_type!(App, with(List));
main_type!(Stepped, with(List), layout = 2, step(2, of = List, up = count, down = count, gradual));

fn count(row: &mut StoredRow) -> Result {
    row.field("edits", |edits: u32| edits + 1)
}

fn tasks(json: Value) -> Vec<Task> {
    serde_json::from_value(json).unwrap()
}

fn many(count: i64) -> Vec<Task> {
    (0..count).map(|size| Task { size, ..Task::default() }).collect()
}

fn nodes<O: Methods>(app: &mut TestObjects<O>) -> usize {
    app.stored().keys().filter(|key| key.windows(4).any(|part| part == b"\0\x01\x01\xfe")).count()
}

#[test]
fn members_are_ordered_by_their_types() {
    let mut app = TestObjects::<App>::new();
    let all = tasks(json!([
        { "who": "a", "size": i64::MAX, "weight": 0.0, "due": "2030-01-01T00:00:00.5Z" },
        { "who": "a", "size": i64::MAX - 1, "weight": -0.0, "due": "2030-01-01T00:00:00Z" },
        { "who": "a", "size": i64::MIN, "weight": -0.5, "status": "Done" },
        { "who": "a\0", "size": -1, "weight": -1e300, "due": "1960-01-01T00:00:00Z" },
    ]));
    app.of::<List>().at("a").put(all).unwrap();
    let expected = json!([[2, 3, 1, 0], [3, 2, 0, 1], [0, 1], [3, 1, 0], [2, 0, 1], [0, 1]]);
    assert_eq!(json!(app.of::<List>().at("a").orders().unwrap()), expected);

    let refusal =
        app.of::<List>().at("a").put(tasks(json!([{ "who": "a".repeat(5000) }]))).unwrap_err();
    assert!(
        refusal.name() == "too_long" && refusal.message().contains("the index queue"),
        "{refusal}"
    );
    assert_eq!(json!(app.of::<List>().at("a").orders().unwrap()), expected);
}

#[test]
fn an_index_is_built_for_every_object_and_leaves_no_rows_behind() {
    let mut app = TestObjects::<Before>::new();
    // More objects than one batch of a sweep has.
    (0..200).for_each(|key| app.of::<Unindexed>().at(&key.to_string()).put(vec![]).unwrap());
    for (key, count) in [("a", 2000), ("b", 150), ("c", 150)] {
        app.of::<Unindexed>().at(key).put(many(count)).unwrap();
    }
    let mut app = app.switch_to::<App>().unwrap();
    assert_eq!(app.of::<List>().at("a").below(1500), Ok((1500, Some(1489))));
    assert_eq!(app.of::<List>().at("c").below(1500), Ok((150, Some(139))));
    assert_eq!(app.wake_time_ms(), None);

    app.of::<List>().at("a").remove((0..2000).map(|id| id * 7 % 2000).collect()).unwrap();
    app.of::<List>().at("b").delete().unwrap();
    let mut app = app.switch_to::<Before>().unwrap();
    assert!(nodes(&mut app) > 0);
    app.of::<Unindexed>().at("c").put(vec![]).unwrap();
    app.run_for(seconds(0)).unwrap();
    assert_eq!(nodes(&mut app), 0);
}

#[test]
fn a_step_that_leaves_the_table_alone_keeps_its_index_in_use() {
    let (mut app, mut next) = (TestObjects::<App>::new(), TestObjects::<Stepped>::new());
    app.of::<List>().at("a").put(many(150)).unwrap();
    *next.stored() = app.stored().clone();
    next.migrate_layout(&Stepped::LAYOUT, 1, 2).unwrap();
    for _ in 0..4 {
        assert_eq!(next.of::<List>().at("a").below(50), Ok((50, Some(39))));
        next.wake().unwrap();
    }
    for id in 0..5 {
        next.retreat(1).unwrap();
        next.of::<List>().at("a").remove(vec![id]).unwrap();
        assert_eq!(next.of::<List>().at("a").below(50), Ok((49 - id as usize, Some(39))));
    }
}
