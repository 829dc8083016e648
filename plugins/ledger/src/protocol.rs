//! Commands, queries and their responses, as JSON. Amounts are whole numbers of the smallest unit,
//! such as cents; times are milliseconds since 1970-01-01 UTC.

use serde::{Deserialize, Serialize};

/// A change to the ledger. In JSON, `{"op": "open", …}` or `{"op": "transfer", …}`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Opens an account. This is how money gets into the ledger.
    Open {
        /// The account's name.
        account: String,
        /// The opening balance; 0 by default.
        #[serde(default)]
        deposit: u64,
    },
    /// Moves money from one account to another.
    Transfer {
        /// An idempotency key chosen by the caller: a retry does not repeat the transfer.
        id: String,
        /// The account to debit.
        from: String,
        /// The account to credit.
        to: String,
        /// The amount, at least 1.
        amount: u64,
    },
}

/// A transfer that was made.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Transfer {
    /// The debited account.
    pub from: String,
    /// The credited account.
    pub to: String,
    /// The amount.
    pub amount: u64,
    /// The time of the transfer.
    pub time_ms: u64,
    /// The debited account's balance afterwards.
    pub from_balance: u64,
    /// The credited account's balance afterwards.
    pub to_balance: u64,
}

/// The reply to a command.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
pub enum Reply {
    /// To `transfer`.
    Transferred {
        /// Whether this was a duplicate, which changed nothing.
        repeated: bool,
        /// The transfer as it was first executed.
        transfer: Transfer,
    },
    /// To `open`.
    Opened {
        /// The account's balance.
        balance: u64,
    },
}

/// A read of the ledger. In JSON, `{"op": "balance", …}` and so on.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Query {
    /// An account's balance.
    Balance {
        /// The account's name.
        account: String,
    },
    /// A transfer by its id.
    Transfer {
        /// The id that the caller chose.
        id: String,
    },
    /// Adds all balances up.
    Audit,
}

/// The answer to a query.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(untagged)]
pub enum Answer {
    /// To `audit`.
    Audit {
        /// How many accounts there are.
        accounts: u64,
        /// The sum of their balances.
        sum: u64,
        /// The sum of all opening balances, which must equal `sum`.
        deposited: u64,
    },
    /// To `balance`.
    Balance {
        /// The account's balance.
        balance: u64,
    },
    /// To `transfer`.
    Transfer {
        /// The transfer; `null` if none of this id was made.
        transfer: Option<Transfer>,
    },
}

/// The answer to `{"op": "audit_page", "after": …}`, which adds up the balances of up to 1,000
/// accounts, in the order of their names.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditPage {
    /// How many accounts the page has.
    pub accounts: u64,
    /// The sum of their balances.
    pub sum: u64,
    /// The sum of the opening balances of all pages.
    pub deposited: u64,
    /// The cursor for the next page; `null` at the end.
    pub after: Option<String>,
}

/// The codes that commands and queries fail with, beside those of the SDK.
pub mod failure {
    /// There is no account of this name.
    pub const NO_ACCOUNT: u32 = 1;
    /// There is an account of this name.
    pub const ACCOUNT_EXISTS: u32 = 2;
    /// The paying account holds less than the amount.
    pub const OVERDRAFT: u32 = 3;
    /// Another transfer was made under this id.
    pub const OTHER_TRANSFER: u32 = 4;
    /// A name is empty or too long, the amount is 0, or an account would pay itself.
    pub const OUT_OF_RANGE: u32 = 5;
    /// One `audit` cannot read this many accounts.
    pub const TOO_MANY_ACCOUNTS: u32 = 6;
    /// A switch to an older version would mix two ledgers of one slot.
    pub const SHARED_SLOT: u32 = 7;
}

/// The longest name of an account or id of a transfer, in bytes.
pub const MAX_NAME_LEN: usize = 1_024;
