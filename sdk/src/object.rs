//! Objects: a struct is the state of one routing key, and its methods are the plugin's commands and
//! queries. Requires the feature `objects` and a cluster at feature level 3.
//!
//! ```
//! use raft_kv_sdk::prelude::*;
//! use raft_kv_sdk::testing::TestObjects;
//!
//! #[object(name = "rooms")]
//! pub struct Room {
//!     visits: u64,
//!     guests: Table<String, DateTime<Utc>>,
//! }
//!
//! #[methods]
//! impl Room {
//!     pub fn enter(&mut self, cx: &Cx, guest: String) -> Result<u64> {
//!         ensure!(!self.guests.contains(&guest), Conflict, "{guest} is here already");
//!         self.guests.insert(&guest, cx.now());
//!         cx.timer(&guest).after(minutes(5)).leave(guest.clone());
//!         self.visits += 1;
//!         Ok(self.visits)
//!     }
//!
//!     #[timer]
//!     fn leave(&mut self, guest: String) {
//!         self.guests.remove(&guest);
//!     }
//!
//!     pub fn guests(&self) -> Vec<String> {
//!         self.guests.keys().collect()
//!     }
//! }
//!
//! let mut rooms = TestObjects::<Room>::new();
//! assert_eq!(rooms.at("hall").enter("ada".into()), Ok(1));
//! assert_eq!(rooms.at("hall").enter("ada".into()).unwrap_err().kind(), Conflict);
//! rooms.run_for(minutes(5))?;
//! assert_eq!(rooms.at("hall").guests(), Ok(vec![]));
//! # Ok::<(), Error>(())
//! ```
//!
//! `docs/objects.md` is the manual, and `docs/plugin-abi.md` has the messages and the stored rows.

mod added;
mod arguments;
mod call;
mod callback;
mod cause;
mod cx;
#[cfg(feature = "decimal")]
mod decimals;
mod delete;
mod describe;
mod dynamic;
mod enums;
mod error;
mod gist;
mod index;
mod initial;
mod inspect;
mod json;
mod machine;
mod migrate;
mod nulls;
mod outcome;
mod pending;
mod post;
mod probe;
mod reply;
mod rows;
pub mod shipped;
mod table;
mod time_keys;
mod times;
mod to;
mod unconverted;
mod unknown;
mod web;
pub mod workflow;

pub use self::added::CxOf;
#[cfg(target_arch = "wasm32")]
pub(crate) use self::call::describe as describe_call;
pub use self::cx::{Cx, Now, QueryCx, Timer, days, hours, minutes, seconds};
pub use self::error::{Error, ErrorKind, Refusal, Result};
pub use self::index::{IndexIter, IndexPrefix, Sortable, TableIndex};
pub(crate) use self::index::{convert as convert_index_row, is_sweep};
#[cfg(target_arch = "wasm32")]
pub(crate) use self::initial::note_entropy;
pub use self::machine::{Methods, Object, ObjectEvent, Objects};
pub use self::migrate::StoredRow;
pub use self::pending::Pending;
pub use self::reply::Answer;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use self::rows::Address;
pub use self::table::{Edit, Iter, Table};
pub use self::to::{Endpoint, Keyspace, MessageCx, Receiver, To};
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use self::web::CALLER as WEB_CALLER;
pub use self::web::{User, WebhookRequest};
// Not in the prelude, where it would clash with a plugin's own `Outcome` from another glob import.
pub use crate::mail::Outcome;

/// Support for the macros. It may change with every release.
#[doc(hidden)]
pub mod __private {
    pub use {schemars, serde};

    pub use super::added::{AddedType, Emits};
    pub use super::arguments::has_long_number;
    pub use super::callback::{is_from_endpoint, outcome};
    pub use super::cause::note_drawn;
    pub use super::cx::{HasTimerAttribute, Scheduled};
    pub use super::describe::Description;
    #[cfg(target_arch = "wasm32")]
    pub use super::dynamic::exports;
    pub use super::dynamic::{
        CX, Dynamic, exists, insert, is_own_work, is_query, method, object_type, row, row_parts,
        row_type, scan, table, take_member, warn, write_member,
    };
    pub use super::enums::{name_members, numbered};
    pub use super::index::{
        IndexDefinition, IndexMember, IndexReader, json_members, member_value, typed_members,
    };
    pub use super::initial::{initial, require_settled, with_fixed_entropy};
    pub use super::inspect::Inspection;
    pub use super::json::{Members, Writer};
    pub use super::machine::{Call, Data, Field, Kind, Method};
    pub use super::migrate::{convert, irreversible, keep};
    pub use super::outcome::{Outcome, Returned};
    pub use super::pending::{Declare, Part, convert_pending};
    pub use super::post::{Post, fail, post, post_http};
    pub use super::reply::{Callback, NoReply, Posted, Reply, Takes, typed_outcome};
    pub use super::times::read_time;
    pub use super::to::Own;
    pub use super::unknown::{NoTable, replaced};
    pub use super::workflow::__private as workflow;
    pub use crate::timers::Scope;

    /// Facts about types.
    pub mod probe {
        pub use crate::object::probe::{Misordered, Otherwise, Probe, UnsortedNames};
    }

    /// The visitor of the running call.
    pub mod web {
        pub use crate::object::web::{User, WebhookRequest, request, user};
    }

    /// Tells `raft-kv-plugin build` to ask the module for its interface.
    pub const MARK: [u8; 1] = *b"1";
}
