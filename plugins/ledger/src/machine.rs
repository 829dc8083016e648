//! Executes the commands and queries of [`protocol`](crate::protocol).
//!
//! # Invariants
//!
//! These hold for each ledger.
//!
//! - The sum of all balances is the sum of all first deposits, and fits into a `u64`. So no balance can
//!   overflow when it is paid.
//! - No balance is below 0.
//! - A transfer is stored under its id if and only if it was made. One that failed may be tried again
//!   under the same id, as its writes were dropped with it.

use raft_kv_sdk::storage::{Key, KeyBytes, Value};
use raft_kv_sdk::{Context, Failure, Json, Migrate, Migration, QueryContext, TypedMachine, codes};

use crate::books::{self, Books};
use crate::protocol::{Answer, AuditPage, Command, MAX_NAME_LEN, Query, Reply, Transfer, failure};

/// The most accounts in a page of an audit.
const PAGE_LEN: u64 = 1_000;
/// An upper bound on the fuel for adding up an account, beside a unit for every two bytes of its key.
const ACCOUNT_FUEL: u64 = 500;

/// The state machine.
pub struct Ledger;

impl TypedMachine for Ledger {
    type Format = Json;
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;

    fn apply(context: &Context<'_>, command: Command) -> Result<Reply, Failure> {
        let books = &Books::of(context);
        match command {
            Command::Open { account, deposit } => open(context, books, &account, deposit),
            Command::Transfer { id, from, to, amount } => {
                transfer(context, books, &id, Order { from, to, amount })
            }
        }
    }

    fn query(context: &QueryContext<'_>, query: Query) -> Result<Answer, Failure> {
        let books = &Books::of(context);
        match query {
            Query::Balance { account } => {
                Ok(Answer::Balance { balance: balance(context, books, &account)? })
            }
            Query::Transfer { id } => {
                check_name(&id)?;
                let stored = books.transfers.get(context, &id)?;
                Ok(Answer::Transfer { transfer: stored.map(|Json(transfer)| transfer) })
            }
            Query::Audit => audit(context, books),
        }
    }
}

impl Migrate for Ledger {
    fn migrate(context: &Context<'_>, migration: &Migration<'_>) -> Result<(), Failure> {
        books::migrate(context, migration)
    }
}

fn open(
    context: &Context<'_>,
    books: &Books,
    account: &str,
    deposit: u64,
) -> Result<Reply, Failure> {
    check_name(account)?;
    if books.balances.contains(context, account)? {
        let message = format!("there is an account `{account}`");
        return Err(Failure::new(failure::ACCOUNT_EXISTS, message));
    }
    books.deposited.add(context, deposit)?;
    books.balances.put(context, account, &deposit)?;
    Ok(Reply::Opened { balance: deposit })
}

/// A requested transfer.
struct Order {
    from: String,
    to: String,
    amount: u64,
}

impl Order {
    /// Whether `transfer` has the same accounts and amount.
    fn is_that_of(&self, transfer: &Transfer) -> bool {
        let Transfer { from, to, amount, .. } = transfer;
        (&self.from, &self.to, &self.amount) == (from, to, amount)
    }
}

fn transfer(
    context: &Context<'_>,
    books: &Books,
    id: &str,
    order: Order,
) -> Result<Reply, Failure> {
    check_name(id)?;
    if let Some(Json(transfer)) = books.transfers.get(context, id)? {
        if order.is_that_of(&transfer) {
            return Ok(Reply::Transferred { repeated: true, transfer });
        }
        let message = format!("another transfer was made under the id `{id}`");
        return Err(Failure::new(failure::OTHER_TRANSFER, message));
    }
    let transfer = pay(context, books, order)?;
    books.transfers.put(context, id, &Json(transfer.clone()))?;
    Ok(Reply::Transferred { repeated: false, transfer })
}

fn pay(
    context: &Context<'_>,
    books: &Books,
    Order { from, to, amount }: Order,
) -> Result<Transfer, Failure> {
    if amount == 0 || from == to {
        let message = "a transfer moves at least 1 from one account to another";
        return Err(Failure::new(failure::OUT_OF_RANGE, message));
    }
    let (from_before, to_before) = (balance(context, books, &from)?, balance(context, books, &to)?);
    let from_balance = from_before.checked_sub(amount).ok_or_else(|| {
        let message = format!("the account `{from}` holds {from_before}, less than {amount}");
        Failure::new(failure::OVERDRAFT, message)
    })?;
    let to_balance = to_before.checked_add(amount).expect("no balance is above the sum of all");
    books.balances.put(context, &from, &from_balance)?;
    books.balances.put(context, &to, &to_balance)?;
    Ok(Transfer { from, to, amount, time_ms: context.time_ms(), from_balance, to_balance })
}

fn balance(context: &QueryContext<'_>, books: &Books, account: &str) -> Result<u64, Failure> {
    check_name(account)?;
    let balance = books.balances.get(context, account)?;
    balance.ok_or_else(|| {
        Failure::new(failure::NO_ACCOUNT, format!("there is no account `{account}`"))
    })
}

fn audit(context: &QueryContext<'_>, books: &Books) -> Result<Answer, Failure> {
    let Total { accounts, sum, after } = add_up(context, books, "", u64::MAX)?;
    if after.is_some() {
        let message = format!(
            "the keyspace's fuel ends an audit after {accounts} accounts: use `audit_page`"
        );
        return Err(Failure::new(failure::TOO_MANY_ACCOUNTS, message));
    }
    Ok(Answer::Audit { accounts, sum, deposited: books.deposited.get(context)? })
}

pub(crate) fn audit_page(
    context: &QueryContext<'_>,
    after: Option<&str>,
) -> Result<AuditPage, Failure> {
    after.map(check_name).transpose()?;
    let books = &Books::of(context);
    let Total { accounts, sum, after } =
        add_up(context, books, after.unwrap_or_default(), PAGE_LEN)?;
    Ok(AuditPage { accounts, sum, deposited: books.deposited.get(context)?, after })
}

#[derive(Default)]
struct Total {
    accounts: u64,
    sum: u64,
    /// The last account that was added, if more follow.
    after: Option<String>,
}

/// Adds up the accounts after a name, as far as `most` and the fuel allow.
fn add_up(
    context: &QueryContext<'_>,
    books: &Books,
    after: &str,
    most: u64,
) -> Result<Total, Failure> {
    let unreadable = || Failure::new(codes::UNREADABLE, "a stored account cannot be read");
    let prefix = books.balance_rows(context);
    let mut start = prefix.clone();
    after.encode_key(&mut start);
    let mut rows = context.scan().prefix(&prefix).after(&start).rows();
    let (mut total, mut fuel) = (Total::default(), context.fuel_limit() / 10 * 9);
    while let Some(row) = rows.next_row() {
        total.accounts += 1;
        total.sum += u64::decode_value(row.value).map_err(|_| unreadable())?;
        fuel = fuel.saturating_sub(ACCOUNT_FUEL + row.key.len() as u64 / 2);
        if total.accounts == most || fuel == 0 {
            let name = String::decode_key(&mut &row.key[prefix.len()..]).ok_or_else(unreadable)?;
            total.after = rows.next_row().map(|_| name);
            break;
        }
    }
    Ok(total)
}

fn check_name(name: &str) -> Result<(), Failure> {
    if (1..=MAX_NAME_LEN).contains(&name.len()) {
        return Ok(());
    }
    let message = format!("a name has {} bytes, must have 1 to {MAX_NAME_LEN}", name.len());
    Err(Failure::new(failure::OUT_OF_RANGE, message))
}
