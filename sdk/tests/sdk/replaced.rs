//! Only a value that was read from a row or a field keeps the members of another version.

use std::collections::BTreeMap;

use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};

#[stored]
#[derive(Clone, Default)]
struct Seat {
    who: String,
    price: u32,
}

#[object(name = "hall")]
struct Older {
    seats: Table<u8, Seat>,
    best: Seat,
    notes: BTreeMap<u8, Seat>,
}

#[methods]
impl Older {
    fn find(&self, place: u8) -> Result<Seat> {
        Ok(self.seats.get(&place).ok_or(NotFound)?)
    }

    pub fn write_row(&mut self, how: String, place: u8) -> Result {
        let (who, other) = ("bob".to_owned(), place + 1);
        match &*how {
            "new" => self.seats.insert(&place, Seat { who, price: 5 }),
            "new after a look" => {
                let old = self.find(place)?;
                self.seats.insert(&place, Seat { who, price: old.price });
            }
            "of another row" => {
                let seat = self.find(other)?;
                self.seats.insert(&place, Seat { who, ..seat });
            }
            "shadowed" => {
                let seat = self.find(place)?;
                let seat = Seat { who, price: seat.price };
                self.seats.insert(&place, seat);
            }
            "assigned" => {
                let mut seat = self.find(place)?;
                seat = Seat { who, price: seat.price };
                self.seats.insert(&place, seat);
            }
            "edit" => self.seats.edit(&place).ok_or(NotFound)?.who = who,
            "copy" => {
                let mut seat = self.seats.get(&place).unwrap_or_default();
                seat.who = who;
                self.seats.insert(&place, seat);
            }
            "update" => {
                if let Some(seat) = self.seats.get(&place) {
                    self.seats.insert(&place, Seat { who, ..seat });
                }
            }
            "helper" => self.seats.insert(&place, Seat { who, ..self.find(place)? }),
            "loop" => {
                for (key, mut seat) in self.seats.iter().collect::<Vec<_>>() {
                    seat.who.clone_from(&who);
                    self.seats.insert(&key, seat);
                }
            }
            _ => {
                let note = self.notes.get(&place).ok_or(NotFound)?.clone();
                self.notes.insert(place, note);
            }
        }
        Ok(())
    }

    pub fn write_field(&mut self, how: String, given: Seat) {
        match &*how {
            "new" => self.best = Seat { who: given.who, price: self.best.price },
            "given" => self.best = given,
            "edit" => self.best.who = given.who,
            "update" => self.best = Seat { who: given.who, ..self.best.clone() },
            _ => {
                let mut seat = std::mem::take(&mut self.best);
                seat.who = given.who;
                self.best = seat;
            }
        }
    }
}

#[object(name = "hall")]
struct Newer {
    seats: Table<u8, Value>,
    best: Value,
}

#[methods]
impl Newer {
    pub fn book(&mut self) {
        self.best = json!({"who": "ada", "price": 5, "card": "4242"});
        (0..2).for_each(|place| self.seats.insert(&place, self.best.clone()));
    }

    pub fn both(&self) -> [Value; 2] {
        [self.seats.get(&0).unwrap(), self.best.clone()]
    }
}

/// The row and the field after a rollback, a write and the next upgrade.
fn after(write: impl FnOnce(OlderInTest<'_>)) -> [Value; 2] {
    let mut newer = TestObjects::<Newer>::new();
    newer.at("a").book().unwrap();
    let mut older = newer.switch_to::<Older>().unwrap();
    write(older.at("a"));
    older.switch_to::<Newer>().unwrap().at("a").both().unwrap()
}

fn expected(has_card: bool) -> Value {
    let mut seat = json!({"who": "bob", "price": 5});
    if has_card {
        seat["card"] = "4242".into();
    }
    seat
}

#[test]
fn a_replaced_row_keeps_nothing_and_an_edited_one_all() {
    let replacing = ["new", "new after a look", "of another row", "shadowed", "assigned"];
    for how in replacing.into_iter().chain(["edit", "copy", "update", "helper", "loop"]) {
        let [row, _] = after(|mut hall| hall.write_row(how.into(), 0).unwrap());
        assert_eq!(row, expected(!replacing.contains(&how)), "{how}");
    }
}

#[test]
fn a_replaced_field_keeps_nothing_and_an_edited_one_all() {
    for (how, has_card) in
        [("new", false), ("given", false), ("edit", true), ("update", true), ("taken", true)]
    {
        let given = Seat { who: "bob".into(), price: 5 };
        let [_, field] = after(|mut hall| hall.write_field(how.into(), given).unwrap());
        assert_eq!(field, expected(has_card), "{how}");
    }
}
