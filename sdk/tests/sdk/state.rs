//! An object's edits are stored or refused, and a version keeps the members of another.

use std::collections::HashMap;

use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

#[stored]
#[derive(Clone, Default)]
#[serde(default)]
struct Order {
    #[serde(alias = "remark", skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<Line>,
    #[serde(skip_serializing_if = "HashMap::is_empty")]
    gifts: HashMap<String, Line>,
}

#[stored]
#[derive(Clone)]
struct Line {
    sku: String,
    n: u32,
}

#[object(name = "shop")]
struct Older {
    last: Order,
    orders: Table<u8, Order>,
    archive: Table<u8, Order>,
}

#[methods]
impl Older {
    pub fn store(&mut self, order: Order) {
        match self.orders.get(&0) {
            Some(_) => self.orders.edit(&0).unwrap().clone_from(&order),
            None => self.orders.insert(&0, order.clone()),
        }
        self.last.clone_from(&order);
    }

    pub fn swap(&mut self) {
        std::mem::swap(&mut self.orders, &mut self.archive);
    }

    pub fn arm(&mut self, cx: &Cx) {
        ["a", "b"].into_iter().for_each(|name| cx.timer(name).after(seconds(0)).ring());
    }

    #[timer]
    fn ring(&mut self, cx: &Cx) {
        info!(cx, "ring");
    }
}

#[object(name = "shop")]
struct Newer {
    last: Value,
    orders: Table<u8, Value>,
    #[object(default = Uuid::new_v4())]
    invite: Uuid,
    #[object(default = <Utc as raft_kv_sdk::object::Now>::now())]
    since: DateTime<Utc>,
}

#[methods]
impl Newer {
    pub fn store(&mut self, order: Value) {
        self.orders.insert(&0, order.clone());
        self.last = order;
    }

    pub fn both(&self) -> Value {
        json!([self.last, self.orders.get(&0)])
    }

    pub fn link(&self) -> String {
        format!("/{}", self.code())
    }

    fn code(&self) -> Uuid {
        self.invite
    }

    pub fn since(&self) -> DateTime<Utc> {
        self.since
    }
}

#[test]
fn an_older_version_keeps_unknown_members_in_fields_and_rows() {
    let line = |sku: &str, n: u32| json!({"sku": sku, "n": n});
    let full = |sku: &str, n: u32| json!({"sku": sku, "n": n, "tax": sku});
    let lines = |new, kept| {
        [json!([full("a", 1), full("b", 2)]), new, kept].map(|lines| json!({"lines": lines}))
    };
    for [stored, new, kept] in [
        [json!({"note": "a", "to": [1]}), json!({"note": "b"}), json!({"note": "b", "to": [1]})],
        [json!({"note": "a", "to": 1}), json!({}), json!({"to": 1})],
        [json!({"remark": "a", "to": 1}), json!({}), json!({"to": 1})],
        [json!({"remark": "a"}), json!({"note": "b"}), json!({"note": "b"})],
        [
            json!({"gifts": {"x": full("a", 1), "y": full("b", 1)}}),
            json!({"gifts": {"y": line("b", 2), "z": line("c", 1)}}),
            json!({"gifts": {"y": full("b", 2), "z": line("c", 1)}}),
        ],
        lines(json!([line("b", 2), line("c", 1)]), json!([full("b", 2), line("c", 1)])),
        lines(json!([line("b", 1), line("a", 2)]), json!([full("b", 1), full("a", 2)])),
        lines(json!([line("a", 1), line("c", 3)]), json!([full("a", 1), line("c", 3)])),
        lines(json!([line("z", 1)]), json!([line("z", 1)])),
        [
            json!({"lines": [{"for": "b", "sku": "a", "n": 1}, {"for": "a", "sku": "b", "n": 1}]}),
            json!({"lines": [line("a", 1)]}),
            json!({"lines": [{"for": "b", "sku": "a", "n": 1}]}),
        ],
    ] {
        let mut newer = TestObjects::<Newer>::new();
        newer.at("a").store(stored).unwrap();
        let mut older = newer.switch_to::<Older>().unwrap();
        older.at("a").store(serde_json::from_value(new).unwrap()).unwrap();
        assert_eq!(older.switch_to::<Newer>().unwrap().at("a").both(), Ok(json!([kept, kept])));
    }
}

#[test]
fn a_random_or_timed_initial_value_is_refused_until_a_command_stores_it() {
    let mut older = TestObjects::<Older>::new();
    older.at("a").store(Order::default()).unwrap();
    let mut newer = older.switch_to::<Newer>().unwrap();
    assert!(newer.at("a").link().unwrap_err().message().contains("the field invite starts as"));
    assert!(newer.at("a").since().unwrap_err().message().contains("the field since starts as"));
    assert!(newer.at("a").both().is_ok() && newer.at("absent").since().is_ok());
    newer.at("a").store(json!({})).unwrap();
    assert_eq!(newer.at("a").link().unwrap(), newer.at("a").link().unwrap());
}

#[test]
fn swapped_tables_fail_the_call() {
    let error = TestObjects::<Older>::new().at("a").swap().unwrap_err();
    assert!(error.message().contains("orders and archive cannot be swapped"), "{error}");
}

#[test]
fn each_timer_has_a_wake_of_its_own() {
    let mut older = TestObjects::<Older>::new();
    older.at("a").arm().unwrap();
    older.wake().unwrap();
    assert_eq!(older.logs().len(), 1);
}

#[test]
fn an_argument_loses_no_digit_or_member_silently() {
    let (mut older, mut newer) = (TestObjects::<Older>::new(), TestObjects::<Newer>::new());
    older.set_key("a");
    let failure = older.apply(br#"store {"order": {"remark": "a", "lines": [], "gitfs": {}}}"#);
    assert!(failure.unwrap_err().message.contains("the unknown member \"gitfs\""));
    newer.set_key("a");
    newer.apply(br#"store {"order": [1234567890123456789, 100000000000000000000]}"#).unwrap();
    let failure = newer.apply(br#"store {"order": [123456789012345678901]}"#).unwrap_err();
    assert!(failure.message.contains("would round 123456789012345678901"), "{failure}");
}
