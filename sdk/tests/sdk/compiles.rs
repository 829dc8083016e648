//! Sound code that the macros must not refuse.

#![forbid(unused_imports)]
#![allow(dead_code, reason = "the cases are only compiled")]

use raft_kv_sdk::{object::Sortable, prelude::*};

#[stored]
#[derive(PartialEq, PartialOrd)]
pub enum Priority {
    Low,
    High,
}

#[stored]
#[derive(PartialEq, PartialOrd)]
pub enum Numbered {
    #[serde(rename = "1-low")]
    Low,
    #[serde(alias = "High", rename = "2-high")]
    High,
}

#[stored]
pub enum Unordered {
    Open,
    Closed,
}

impl Sortable for Priority {}
impl Sortable for Numbered {}
impl Sortable for Unordered {}

#[object(added)]
#[derive(Default)]
pub struct Sound {
    #[object(index(self: Numbered))]
    numbered: Table<u8, Numbered>,
    #[object(index(self: Unordered))]
    unordered: Table<u8, Unordered>,
    #[allow(deprecated)]
    #[object(index(self: Priority))]
    intended: Table<u8, Priority>,
}

#[methods(added)]
impl Sound {
    const LEN: usize = 2;

    pub fn pair(&self) -> [u8; Self::LEN] {
        [1, 2]
    }

    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        "text".into()
    }
}
