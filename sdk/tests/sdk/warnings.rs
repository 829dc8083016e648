//! The macros' warnings. This file does not compile if one is missing, or is given for sound code.

#![deny(deprecated, unfulfilled_lint_expectations)]
#![forbid(unused_imports)]
#![allow(dead_code, reason = "the cases are only compiled")]

use std::sync::{Mutex, atomic::AtomicU64, atomic::Ordering::Relaxed};

use raft_kv_sdk::{object::Sortable, prelude::*};

type Id = u64;
type Worded<T> = std::result::Result<T, String>;

static NEXT: AtomicU64 = AtomicU64::new(1);
static SEEN: Mutex<Vec<u8>> = Mutex::new(Vec::new());

#[stored]
pub struct Order {
    price: u64,
    qty: u64,
}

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

macro_rules! cases {
    ($level:ident: $($name:ident { $($methods:tt)* })*) => {
        $(#[$level(deprecated)]
        mod $name {
            use super::*;

            #[object(added)]
            pub struct Desk {
                last: Id,
                small: u32,
                #[object(index(price: u64))]
                orders: Table<u64, Order>,
            }

            impl Desk {
                fn drafts_by_price(&mut self) -> Vec<Order> {
                    Vec::new()
                }
            }

            #[methods(added)]
            impl Desk {
                $($methods)*
            }
        })*
    };
}

cases! {
    expect:
    alias { pub fn f(&mut self) -> Worded<u8> { Ok(1) } }
    index_next { pub fn f(&mut self) -> u64 {
        let (_, mut order) = self.orders_by_price().iter().next().unwrap();
        order.qty -= 3;
        order.qty
    } }
    index_range { pub fn f(&mut self) {
        for (_, mut order) in self.orders_by_price().range(..=9).collect::<Vec<_>>() {
            order.qty -= 3;
            self.last = order.qty;
        }
    } }
    index_top { pub fn f(&mut self) { let mut best = self.orders_by_price().top(1); best[0].1.qty -= 3; } }
    index_pop { pub fn f(&mut self) { self.orders_by_price().top(1).pop().unwrap().1.qty -= 3; } }
    index_get { pub fn f(&mut self) -> u64 {
        let index = self.orders_by_price();
        let mut order = index.get(5).map(|(_, order)| order).next().unwrap();
        order.qty -= 3;
        order.qty
    } }
    index_helper {
        fn best(&self) -> Order { self.orders_by_price().iter().next().unwrap().1 }
        pub fn f(&mut self) -> u64 { let mut order = self.best(); order.qty -= 3; order.qty }
    }
    atomic { pub fn f(&mut self) -> u64 { NEXT.fetch_add(1, Relaxed) } }
    mutex { pub fn f(&self) { SEEN.lock().unwrap().push(1); } }
    argument { pub fn f(&self, id: Id) -> usize { let id = id as usize; id % 1000 } }
    field { pub fn f(&self) -> isize { self.last as isize } }
    variable { pub fn f(&self) -> usize { let sum: u64 = self.last + 1; sum as usize } }
    literal { pub fn f(&self) -> usize { 5_000_000_123_u64 as usize % 1000 } }
}

cases! {
    deny:
    sound {
        pub fn stored(&mut self) {
            for (id, mut order) in self.orders_by_price().top(3) {
                order.qty -= 3;
                self.orders.insert(&id, order);
            }
        }
        pub fn key(&mut self) -> u64 {
            let mut id = self.orders_by_price().iter().map(|(id, _)| id).next().unwrap();
            id += 1;
            id
        }
        pub fn no_index(&mut self) { self.drafts_by_price()[0].qty += 1; }
        pub fn text(&self) -> std::borrow::Cow<'_, str> { "text".into() }
        const LEN: usize = 2;
        pub fn pair(&self) -> [u8; Self::LEN] { [1, 2] }
        pub fn read(&self) -> u64 { NEXT.load(Relaxed) }
        pub fn narrow(&self, id: Id, by: u32) -> usize {
            let (reduced, id) = ((id % 1000) as usize, id as u8);
            reduced + id as usize + by as usize + self.small as usize
        }
        #[allow(deprecated)]
        pub fn intended(&self, id: Id) -> usize { id as usize }
    }
}

#[expect(deprecated)]
mod own_default {
    #[super::object(added)]
    pub struct Fees {
        percent: u64,
    }

    impl Default for Fees {
        fn default() -> Self {
            Self { percent: 25 }
        }
    }
}

#[expect(deprecated)]
mod misordered {
    use super::*;

    #[object(added)]
    pub struct Jobs {
        #[object(index(self: Priority))]
        jobs: Table<u8, Priority>,
    }
}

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
