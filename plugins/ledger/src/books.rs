//! The rows of a ledger.
//!
//! Each routing key has its own. Versions up to 0.1.3 kept one ledger for a whole slot, whose rows name no
//! routing key. A slot that has such rows goes on with them, for all of its routing keys.

use raft_kv_sdk::storage::{Counter, Key, KeyBytes, Map};
use raft_kv_sdk::{Context, Failure, Json, Migration, QueryContext, codes};

use crate::protocol::{Transfer, failure};

pub(crate) struct Books {
    /// The balance of each account.
    pub(crate) balances: Map<String, u64>,
    /// All transfers that were made, by their ids.
    pub(crate) transfers: Map<String, Json<Transfer>>,
    /// The sum of all first deposits.
    pub(crate) deposited: Counter,
    is_per_key: bool,
}

const OF_KEY: Books = Books {
    balances: Map::per_key("balances"),
    transfers: Map::per_key("transfers"),
    deposited: Counter::per_key("deposited"),
    is_per_key: true,
};
const OF_SLOT: Books = Books {
    balances: Map::new("balances"),
    transfers: Map::new("transfers"),
    deposited: Counter::new("deposited"),
    is_per_key: false,
};

/// The stored key of the slot's `deposited`, which exists from its first account on.
const DEPOSITED_ROW: &[u8] = b"\x02deposited\0\x01";
/// The beginning of the stored keys of the slot's `balances`.
const BALANCE_ROWS: &[u8] = b"\x01balances\0\x01";
/// The stored keys of a routing key are those of the slot, after this byte and the routing key.
const PER_KEY: &[u8] = b"\x06";
/// The versions that read only the ledger of a slot.
const BY_SLOT: [&str; 4] = ["0.1.0", "0.1.1", "0.1.2", "0.1.3"];
const MOVED_AT_ONCE: usize = 256;

impl Books {
    /// The ledger of the call's routing key.
    pub(crate) fn of(context: &QueryContext<'_>) -> Self {
        if context.get(DEPOSITED_ROW).is_some() { OF_SLOT } else { OF_KEY }
    }

    /// The beginning of the stored keys of `balances`. An audit scans them without decoding each name.
    pub(crate) fn balance_rows(&self, context: &QueryContext<'_>) -> Vec<u8> {
        let mut prefix = Vec::new();
        if self.is_per_key {
            prefix.extend(PER_KEY);
            context.key().as_slice().encode_key(&mut prefix);
        }
        prefix.extend(BALANCE_ROWS);
        prefix
    }
}

/// Makes a slot's only ledger that of the slot, for a version that reads no other.
pub(crate) fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
    if migration.is_upgrade || !BY_SLOT.contains(&migration.to_version) {
        return Ok(());
    }
    let (mut ledger, mut last) = (None, PER_KEY.to_vec());
    loop {
        let page = page_after(context, &last);
        if page.is_empty() {
            return Ok(());
        }
        for (key, value) in page {
            let mut rest = &key[PER_KEY.len()..];
            let owner = Vec::<u8>::decode_key(&mut rest)
                .ok_or_else(|| Failure::new(codes::UNREADABLE, "a stored key cannot be read"))?;
            let first: &Vec<u8> = ledger.get_or_insert_with(|| owner.clone());
            if *first != owner {
                let message = format!(
                    "the ledgers `{}` and `{}` share a slot, and {} would mix their accounts",
                    first.escape_ascii(),
                    owner.escape_ascii(),
                    migration.to_version
                );
                return Err(Failure::new(failure::SHARED_SLOT, message));
            }
            context.put(rest, &value);
            context.delete(&key);
            last = key;
        }
    }
}

fn page_after(context: &QueryContext<'_>, last: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut rows, mut page) = (context.scan().prefix(PER_KEY).after(last).rows(), Vec::new());
    while page.len() < MOVED_AT_ONCE {
        let Some(row) = rows.next_row() else { break };
        page.push((row.key.to_vec(), row.value.to_vec()));
    }
    page
}
