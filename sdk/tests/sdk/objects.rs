//! Objects, through the test host.

use std::collections::BTreeMap;

use raft_kv_sdk::{Random, codes, prelude::*, testing::TestObjects};
use serde_json::json;

#[object(name = "shop", events = Sold)]
struct Shop {
    #[object(default = 100)]
    stock: u32,
    rating: f64,
    prices: Table<String, u64>,
    numbers: Table<u32, u32>,
}

#[stored]
#[derive(Debug, PartialEq)]
struct Sold(String);

#[methods]
impl Shop {
    pub fn sell(&mut self, cx: &Cx, item: String, count: Option<u32>) -> Result<u32> {
        self.prices.insert(&item, 7);
        cx.timer(&item).after(minutes(1)).restock(count.unwrap_or(1));
        cx.emit(Sold(item));
        self.stock = self.stock.checked_sub(count.unwrap_or(1)).ok_or(Precondition)?;
        Ok(self.stock)
    }

    #[timer]
    fn restock(&mut self, count: u32) -> Result {
        ensure!(count != 13, Conflict, "not now");
        self.stock += count;
        Ok(())
    }

    pub fn rate(&mut self, points: f64, votes: f64) {
        self.rating = points / votes;
    }

    pub fn close(&mut self, cx: &Cx) {
        let mut price = self.prices.edit("tea");
        price.iter_mut().for_each(|price| **price = 0);
        cx.delete();
    }

    pub fn close_early(&mut self, cx: &Cx, then: u8) {
        cx.delete();
        match then {
            0 => self.prices.insert("late", 1),
            1 => self.prices.edit("tea").iter_mut().for_each(|price| **price = 0),
            _ => cx.timer("late").after(minutes(1)).restock(1),
        }
    }

    pub fn stock(&self) -> u32 {
        self.stock
    }

    pub fn tokens(&mut self, cx: &Cx) -> (Uuid, Uuid, bool) {
        // Another crate of the workspace turns on chrono's own `Utc::now`.
        (cx.uuid(), cx.uuid(), <Utc as raft_kv_sdk::object::Now>::now() == cx.now())
    }

    pub fn set(&mut self, numbers: Vec<u32>) {
        self.numbers.clear();
        numbers.iter().for_each(|number| self.numbers.insert(number, 0));
        numbers.iter().for_each(|number| *self.numbers.edit(number).expect("it was set") += number);
    }

    /// Takes rows of a range from the ends that `backs` names.
    pub fn take(&self, from: u32, to: u32, backs: Vec<bool>) -> (Vec<Option<(u32, u32)>>, usize) {
        let mut rows = self.numbers.range(from..=to);
        let taken = backs.iter().map(|back| if *back { rows.next_back() } else { rows.next() });
        (taken.collect(), self.numbers.len())
    }
}

#[object(name = "shop", layout = 3, step(2, up = to_cents, down = to_euros, gradual), step(3, up = rename))]
struct Renamed {
    units: u32,
    #[object(name = "prices")]
    cents: Table<String, u64>,
}

#[methods]
impl Renamed {
    pub fn read(&self) -> (u32, Vec<u64>) {
        (self.units, self.cents.values().collect())
    }
}

#[object(name = "shop", layout = 2, step(2, up = to_cents, down = to_euros, gradual))]
struct InCents {
    extra: u8,
    prices: Table<String, u64>,
}

#[methods]
impl InCents {
    pub fn touch(&mut self) -> (u8, Vec<u64>) {
        self.extra += 1;
        (self.extra, self.prices.values().collect())
    }
}

#[object(name = "shop")]
struct Retyped {
    prices: Table<String, String>,
}

#[methods]
impl Retyped {
    pub fn overwrite(&mut self) {
        if self.prices.get("tea").is_none() {
            self.prices.insert("tea", "free".into());
        }
    }
}

fn to_cents(row: &mut StoredRow) -> Result {
    row.table("prices", |euros: u64| euros * 100)
}

fn to_euros(row: &mut StoredRow) -> Result {
    row.table("prices", |cents: u64| cents / 100)
}

fn rename(row: &mut StoredRow) -> Result {
    row.field("stock", |stock: u32| stock * 2)?;
    row.rename_field("stock", "units")?;
    row.remove_field("rating")
}

fn with_tea() -> TestObjects<Shop> {
    let mut shops = TestObjects::<Shop>::new();
    assert_eq!(shops.at("a").sell("tea".into(), None), Ok(99));
    shops
}

#[test]
fn a_refusal_drops_fields_rows_timers_and_events() {
    let mut shops = TestObjects::<Shop>::new();
    let error = shops.at("a").sell("tea".into(), Some(101)).unwrap_err();
    assert_eq!((error.kind(), error.name()), (Precondition, "precondition"));
    assert_eq!(shops.at("a").stock(), Ok(100));
    assert!(shops.stored().is_empty() && shops.take_events().is_empty());
    assert_eq!(shops.show("a").unwrap_err().kind(), NotFound);
}

#[test]
fn an_object_is_shown_with_its_tables_and_timers() {
    let mut shops = with_tea();
    let timer =
        json!({"due": "2030-01-01T00:01:00Z", "method": "restock", "arguments": {"count": 1}});
    let expected = json!({"key": "a", "fields": {"stock": 99, "rating": 0.0}, "tables": {
        "prices": {"rows": [{"key": "tea", "value": 7}], "cursor": null},
        "numbers": {"rows": [], "cursor": null},
        "$timers": {"rows": [{"key": "tea", "value": timer}], "cursor": null},
    }});
    assert_eq!(shops.show("a"), Ok(expected));
    assert_eq!(shops.events(), [("a".to_owned(), Sold("tea".into()))]);
}

#[test]
fn a_timer_is_moved_by_its_name_and_one_that_fails_does_not_stop_others() {
    let mut shops = with_tea();
    shops.at("a").sell("tea".into(), Some(5)).unwrap();
    shops.at("b").sell("tea".into(), Some(13)).unwrap();
    assert!(shops.run_for(minutes(2)).unwrap_err().message().contains("not now"));
    assert_eq!((shops.at("a").stock(), shops.at("b").stock()), (Ok(99), Ok(87)));
}

#[test]
fn a_deleted_object_leaves_no_row_and_no_timer_and_its_neighbours_stay() {
    let mut shops = with_tea();
    shops.at("ab").sell("tea".into(), None).unwrap();
    for then in 0..3 {
        let error = shops.at("a").close_early(then).unwrap_err();
        assert!(error.message().contains("a write after `cx.delete()`"), "{error}");
    }
    shops.at("a").close().unwrap();
    shops.run_for(hours(1)).unwrap();
    assert_eq!(shops.show("a").unwrap_err().kind(), NotFound);
    assert_eq!(shops.show("ab").unwrap()["tables"]["prices"]["rows"][0]["value"], 7);
    shops.at("ab").close().unwrap();
    let left: Vec<_> = shops.stored().keys().collect();
    assert!(matches!(left[..], [head] if raft_kv_sdk::storage::is_timer_row(head)), "{left:?}");
}

#[test]
fn wrong_calls_are_named() {
    let mut shops = with_tea();
    for (command, expected) in [
        ("sel", "unknown_method: there is no method \"sel\"; the methods are sell, rate,"),
        ("restock {\"count\": 9}", "unknown_method"),
        ("$describe", "unknown_method"),
        ("sell", "invalid_argument: the argument \"item\" is missing"),
        ("sell {\"itme\": 1}", "sell has no argument \"itme\"; it takes item, count"),
        ("sell {\"item\": 1}", "\"item\" is wrong: invalid type: integer `1`, expected a string"),
        ("sell {\"item\": \"a\", \"item\": \"b\"}", "\"item\" is repeated"),
        ("sell [\"tea\"]", "a JSON object with the values by name"),
        ("sell {\"item\": \"a\"} x", "trailing characters"),
        (&format!("sell {{\"item\": \"{}\"}}", "x".repeat(70_000)), "too_long: "),
    ] {
        let failure = shops.apply(command.as_bytes()).unwrap_err();
        assert!(failure.message.contains(expected), "{failure}");
    }
    assert!(shops.query(b"close").unwrap_err().message.starts_with("not_a_query"));
    assert!(
        shops.query(b"$show {\"key\": \"a\"}").unwrap_err().message.starts_with("unknown_method")
    );
    shops.set_key(b"\xff");
    assert!(shops.apply(b"close").unwrap_err().message.contains("UTF-8"));
}

#[test]
fn a_value_that_could_not_be_read_back_is_not_stored() {
    let mut shops = with_tea();
    assert!(shops.at("a").rate(1.0, 0.0).unwrap_err().message().contains("finite"));
    assert_eq!(shops.at("a").stock(), Ok(99));
}

#[test]
fn a_float_stays_the_same_through_calls() {
    let (mut shops, mut random) = (with_tea(), Random::from_seed([3; 32]));
    for _ in 0..500 {
        let (points, votes) = (random.below(1 << 40) as f64, random.below(1 << 20) as f64 + 1.0);
        shops.at("a").rate(points, votes).unwrap();
        let stored = shops.stored().clone();
        shops.at("a").tokens().unwrap();
        assert_eq!(*shops.stored(), stored);
    }
}

#[test]
fn a_row_of_another_type_fails_the_call_and_is_not_overwritten() {
    let mut shops = with_tea().switch_to::<Retyped>().unwrap();
    shops.set_key("a");
    let stored = shops.stored().clone();
    assert_eq!(shops.apply(b"overwrite").unwrap_err().code, codes::UNREADABLE);
    assert_eq!(*shops.stored(), stored);
    assert_eq!(shops.query(b"$check").unwrap_err().code, codes::UNREADABLE);
}

#[test]
fn uuids_differ_and_are_the_same_in_each_run() {
    let (first, second, has_log_time) = with_tea().at("a").tokens().unwrap();
    assert!(first != second && first.get_version_num() == 4 && has_log_time);
    assert_eq!(with_tea().at("a").tokens().unwrap().0, first);
}

#[test]
fn a_range_is_read_from_both_ends_like_a_sorted_map() {
    let (mut shops, mut random) = (with_tea(), Random::from_seed([1; 32]));
    for _ in 0..100 {
        let numbers: Vec<_> = (0..random.below(80)).map(|_| random.below(600) as u32).collect();
        let mut model = BTreeMap::new();
        numbers.iter().for_each(|number| *model.entry(*number).or_insert(0) += number);
        shops.at("a").set(numbers).unwrap();
        let (from, to) = (random.below(300) as u32, 255 + random.below(300) as u32);
        let backs: Vec<_> = (0..90).map(|_| random.below(3) == 0).collect();
        let mut rows = model
            .iter()
            .map(|(key, value)| (*key, *value))
            .filter(|(key, _)| (from..=to).contains(key));
        let expected =
            backs.iter().map(|back| if *back { rows.next_back() } else { rows.next() }).collect();
        assert_eq!(shops.at("a").take(from, to, backs), Ok((expected, model.len())));
    }
}

#[test]
fn steps_run_up_and_down_and_each_version_keeps_the_fields_of_the_other() {
    let mut newer = with_tea().switch_to::<InCents>().unwrap();
    assert_eq!(newer.at("a").touch(), Ok((1, vec![700])));
    let mut older = newer.switch_to::<Shop>().unwrap();
    older.run_for(minutes(1)).unwrap();
    assert_eq!(older.at("a").stock(), Ok(100));
    assert_eq!(older.switch_to::<InCents>().unwrap().at("a").touch(), Ok((2, vec![700])));
}

#[test]
fn a_step_without_a_way_down_refuses_a_rollback() {
    let mut newest = with_tea().switch_to::<Renamed>().unwrap();
    assert_eq!(newest.interface().unwrap()["irreversible"], json!([3]));
    assert_eq!(newest.at("a").read(), Ok((198, vec![700])));
    assert_eq!(newest.show("a").unwrap()["fields"], json!({"units": 198}));
    assert!(newest.switch_to::<Shop>().err().unwrap().message().contains("no `down`"));
}

#[stored]
#[serde(tag = "type")]
enum Auction {
    Open { bids: BTreeMap<u32, u64> },
}

#[object(name = "awkward")]
struct Awkward {
    state: Option<Auction>,
    states: Table<[u8; 2], Auction>,
}

#[methods]
impl Awkward {
    pub fn store(&mut self, place: String) {
        let open = |bids: &[_]| Auction::Open { bids: bids.iter().copied().collect() };
        match &*place {
            "field" => self.state = Some(open(&[(1, 2)])),
            "row" => self.states.insert(b"ab", open(&[(1, 2)])),
            _ => self.states.insert(&b"ab"[..], open(&[])),
        }
    }
}

#[test]
fn a_type_or_key_that_does_not_survive_storage_is_refused_when_it_is_written() {
    let mut objects = TestObjects::<Awkward>::new();
    for (place, expected) in
        [("field", "integer keys"), ("row", "integer keys"), ("key", "another type")]
    {
        let error = objects.at("a").store(place.into()).unwrap_err();
        assert!(error.message().contains(expected) && objects.stored().is_empty(), "{error}");
    }
}

#[object(name = "shop", layout = 2, step(2, up = misspelt))]
struct Misspelt {
    #[allow(dead_code, reason = "it has no methods")]
    prices: Table<String, u64>,
}

#[methods]
impl Misspelt {}

fn misspelt(row: &mut StoredRow) -> Result {
    row.table("price", |euros: u64| euros * 100)
}

#[test]
fn a_step_that_names_no_table_of_the_object_is_refused() {
    let error = with_tea().switch_to::<Misspelt>().err().unwrap();
    assert!(
        error.message().ends_with("`up` of step 2, key \"a\": the object has no table \"price\""),
        "{error}"
    );
}
