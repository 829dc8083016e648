//! A ledger: accounts, and transfers between them that neither make nor lose money, overdraw no
//! account, and happen once however often they are sent.
//!
//! [`protocol`] has the commands and queries, which are JSON; [`Ledger`] executes them. See
//! `README.md` for the guarantees.

mod books;
mod machine;
mod paged;
pub mod protocol;

pub use machine::Ledger;

raft_kv_sdk::plugin!(raft_kv_sdk::Typed<paged::PagedLedger>, name: "ledger", migrate);
