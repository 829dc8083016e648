//! Decimals and jiff's times in fields, keys and arguments.

use std::fmt::Debug;

use chrono::NaiveDate;
use jiff::civil::{self, Date};
use jiff::{SignedDuration, Timestamp};
use raft_kv_sdk::storage::{Key, KeyBytes};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use rust_decimal::Decimal;
use serde_json::{Value, json};

#[stored]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Payment {
    Card { sum: Decimal, note: String },
}

#[stored]
pub struct Booking {
    at: Timestamp,
    lasts: SignedDuration,
}

#[object]
pub struct Account {
    balance: Decimal,
    limit: Option<Decimal>,
    #[object(index(at: Timestamp))]
    bookings: Table<(Date, Decimal), Booking>,
}

#[methods]
impl Account {
    pub fn deposit(&mut self, sum: Decimal) -> Decimal {
        self.balance += sum;
        self.balance
    }

    pub fn pay(&mut self, payment: Payment) -> Decimal {
        let Payment::Card { sum, .. } = payment;
        self.deposit(-sum)
    }

    pub fn book(&mut self, day: Date, sum: Decimal, at: Timestamp) {
        self.bookings.insert(&(day, sum), Booking { at, lasts: SignedDuration::from_mins(90) });
    }

    pub fn by_time(&self) -> Vec<Decimal> {
        self.bookings_by_at().iter().map(|((_, sum), _)| sum).collect()
    }
}

fn call(accounts: &mut TestObjects<Account>, method: &str, arguments: &str) -> Result<Value> {
    accounts.set_key("ada");
    let answer = accounts.apply(format!("{method} {arguments}").as_bytes())?;
    Ok(serde_json::from_slice(&answer).unwrap())
}

#[test]
fn a_decimal_keeps_its_digits_or_is_refused() -> Result {
    let mut accounts = TestObjects::<Account>::new();
    let deposited = call(&mut accounts, "deposit", r#"{"sum":"12345678901234567.89"}"#)?;
    assert_eq!(deposited, "12345678901234567.89");
    let long = "0.12345678901234567890123456789012";
    for sum in ["12345678901234567.89", "0.1", "1", &format!("{long:?}"), r#""1.5e-28""#] {
        let payment = format!(r#"{{"payment":{{"kind":"card","sum":{sum},"note":""}}}}"#);
        for (method, arguments) in [("deposit", format!(r#"{{"sum":{sum}}}"#)), ("pay", payment)] {
            let error = call(&mut accounts, method, &arguments).unwrap_err();
            assert_eq!(error.name(), "invalid_argument", "{arguments}: {error}");
        }
    }
    let sum = "0.8900000000000000000000000000000000";
    let payment = json!({ "payment": { "kind": "card", "sum": sum, "note": long } });
    let left = call(&mut accounts, "pay", &payment.to_string())?;
    assert_eq!(left.as_str().unwrap().parse(), Ok(Decimal::from(12_345_678_901_234_567_u64)));
    Ok(())
}

#[test]
fn decimals_and_times_are_strings_in_the_interface_and_in_rows() -> Result {
    let mut accounts = TestObjects::<Account>::new();
    let (interface, decimal) =
        (accounts.interface()?, json!({ "type": "string", "format": "decimal" }));
    assert_eq!(interface["methods"][0]["arguments"][0]["schema"], decimal);
    assert_eq!(interface["methods"][0]["result"], decimal);
    assert_eq!(interface["fields"]["limit"]["type"], json!(["string", "null"]));
    assert_eq!(interface["$defs"]["Booking"]["properties"]["at"]["format"], "date-time");
    assert!(!interface.to_string().contains(r#""number""#), "{interface}");

    for (sum, at) in [("10.50", "12:00:00Z"), ("9.75", "12:00:00.5Z"), ("10.5", "11:00:00Z")] {
        let at = format!("2030-01-31T{at}").parse().unwrap();
        accounts.at("ada").book(civil::date(2030, 1, 31), sum.parse().unwrap(), at)?;
    }
    assert_eq!(json!(accounts.at("ada").by_time()?), json!(["10.5", "9.75"]));
    let rows = &accounts.show("ada")?["tables"]["bookings"]["rows"];
    assert_eq!(rows[0]["key"], json!(["2030-01-31", "9.75"]));
    assert_eq!(rows[1]["value"], json!({ "at": "2030-01-31T11:00:00Z", "lasts": "PT1H30M" }));
    Ok(())
}

fn bytes(key: &impl KeyBytes) -> Vec<u8> {
    let mut bytes = Vec::new();
    key.encode_key(&mut bytes);
    bytes
}

fn assert_ordered_and_read_back<K: Key + Ord + Debug>(keys: impl IntoIterator<Item = K>) {
    let keys = Vec::from_iter(keys.into_iter().map(|key| (bytes(&key), key)));
    for (encoded, key) in &keys {
        assert_eq!(K::decode_key(&mut &encoded[..]).as_ref(), Some(key));
        for (other_encoded, other) in &keys {
            assert_eq!(encoded.cmp(other_encoded), key.cmp(other), "{key:?} and {other:?}");
        }
    }
}

/// Numbers of either sign and of every length up to so many bits, from a fixed seed.
fn numbers(bits: u32) -> impl Iterator<Item = i128> {
    let mut state = 1_i128;
    (0..4 * bits).map(move |place| {
        state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(1);
        state >> (127 - place % bits)
    })
}

#[test]
fn keys_have_the_order_of_their_values_and_the_same_bytes_in_chrono_and_jiff() {
    let drawn = numbers(96).zip((0..=28).cycle());
    let drawn = drawn.map(|(digits, scale)| Decimal::from_i128_with_scale(digits, scale));
    let ends = [Decimal::MIN, Decimal::MAX, Decimal::ONE, Decimal::new(100, 2), -Decimal::ZERO];
    assert_ordered_and_read_back(drawn.chain(ends));

    let times = Vec::from_iter(numbers(66).map(|nanos| Timestamp::from_nanosecond(nanos).unwrap()));
    let civil = Vec::from_iter(times.iter().map(|time| jiff::tz::Offset::UTC.to_datetime(*time)));
    for (time, civil) in times.iter().zip(&civil) {
        let same: DateTime<Utc> = time.to_string().parse().unwrap();
        assert_eq!(bytes(time), bytes(&same));
        assert_eq!(NaiveDate::decode_key(&mut &bytes(&civil.date())[..]), Some(same.date_naive()));
        assert_eq!(bytes(&civil.date()), bytes(&same.date_naive()));
    }
    assert_ordered_and_read_back(times.into_iter().chain([Timestamp::MIN, Timestamp::MAX]));
    assert_ordered_and_read_back(civil);
}
