//! The interface has the names of an enum's numbers, and the types of signals.

use std::collections::BTreeMap;

use raft_kv_sdk::object::{Methods, workflow::Workflow};
use raft_kv_sdk::{prelude::*, testing::TestObjects};
use serde_json::{Value, json};
use serde_repr::{Deserialize_repr, Serialize_repr};

fn interface<O: Methods>() -> Result<Value> {
    TestObjects::<O>::new().interface()
}

#[stored]
#[derive(Serialize_repr, Deserialize_repr)]
#[repr(u8)]
enum Status {
    New,
    Paid,
}

#[stored]
#[derive(Serialize_repr, Deserialize_repr, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
enum Size {
    Small = -1,
    Large = 7,
}

#[stored]
#[derive(Clone)]
#[serde(into = "u8", from = "u8")]
enum Door {
    Open,
    Shut,
}

impl From<Door> for u8 {
    fn from(door: Door) -> Self {
        10 + door as u8
    }
}

impl From<u8> for Door {
    fn from(number: u8) -> Self {
        if number == 10 { Self::Open } else { Self::Shut }
    }
}

#[stored]
enum Way {
    #[serde(rename = "l")]
    Left,
    Right,
}

#[object(workflows = 2)]
struct Named {
    counts: BTreeMap<Size, u32>,
    doors: Table<u8, (Door, Way)>,
}

#[methods]
impl Named {
    #[workflow]
    async fn wait(wf: Workflow) -> Result {
        let () = wf.signal("go").await?;
        wf.signal_within::<()>("soon", days(1)).await?;
        let _status: Status = wf.signal("status").await?;
        drop::<String>(wf.signal("inferred").await?);
        Ok(())
    }
}

#[test]
fn an_enum_whose_json_is_not_its_names_has_them_in_its_schema() {
    let interface = interface::<Named>().unwrap();
    for (name, members, is_counted) in [
        ("Status", json!({"New": 0, "Paid": 1}), true),
        ("Size", json!({"Small": -1, "Large": 7}), false),
        ("Door", json!({"Open": 10, "Shut": 11}), true),
        ("Way", json!({"Left": "l", "Right": "Right"}), false),
    ] {
        let schema = &interface["$defs"][name];
        assert_eq!(schema["x-raftkv-names"], members);
        assert_eq!(schema["x-raftkv-counted"] == true, is_counted, "{name}");
    }
    assert_eq!(interface["$defs"]["Status"]["enum"], json!([0, 1]));
}

#[test]
fn a_signal_has_the_type_that_is_written_for_it() {
    let signals = &interface::<Named>().unwrap()["signals"];
    let schema = |name: &str| signals[name]["anyOf"][0].clone();
    assert_eq!([schema("go"), schema("soon")], [(); 2].map(|()| json!({"type": "null"})));
    assert_eq!(
        [schema("status"), schema("inferred")],
        [json!({"$ref": "#/$defs/Status"}), json!(true)]
    );
}

macro_rules! unnamed {
    ($module:ident, $schema:ident) => {
        mod $module {
            use super::*;

            #[derive(Serialize_repr, Deserialize_repr, schemars::$schema)]
            #[repr(u8)]
            pub enum Stage {
                New,
            }

            #[stored]
            pub struct Order {
                id: u64,
                stages: Vec<Option<Stage>>,
            }

            #[object]
            pub struct Shop {
                orders: Table<u8, Order>,
            }

            #[methods]
            impl Shop {}
        }
    };
}

unnamed!(as_numbers, JsonSchema_repr);
unnamed!(as_strings, JsonSchema);

#[test]
fn numbers_without_names_get_no_interface() {
    for answer in [interface::<as_numbers::Shop>(), interface::<as_strings::Shop>()] {
        assert!(answer.unwrap_err().message().contains("the enum Stage is stored as numbers"));
    }
}
