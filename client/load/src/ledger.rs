//! The ledger plugin as the transfer workload uses it: its commands, opening the accounts, and
//! the audit that checks that money is conserved.
//!
//! Opening and auditing are not measured, and always go through the client library.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use raft_kv_client::{Error, PluginErrorKind, RaftKVClient};
use serde_json::{Value, json};

use crate::{args::Args, progress};

/// The first balance of each account. The sum for the largest `--keys` fits into a `u64`.
pub const DEPOSIT: u64 = 10_000_000_000;
/// The plugin's code for an account that is already open.
const ACCOUNT_EXISTS: u32 = 2;
/// Requests in flight while accounts are opened or read.
const IN_FLIGHT: usize = 256;
/// How often the balances are read before a wrong sum is believed. They are no snapshot, and a
/// transfer that timed out can still take effect while they are read.
const AUDIT_ATTEMPTS: usize = 3;

/// The routing key of the run's ledger. Runs with other accounts get another ledger.
pub fn name(args: &Args) -> String {
    format!("load-{}-{}", args.keys, args.seed)
}

/// The name of an account. It includes the ledger's name, because the ledgers of one slot
/// share their state in a keyspace from before ledger 0.1.4.
pub fn account_name(ledger: &str, account: u64) -> String {
    format!("{ledger}/{account}")
}

/// A transfer between two numbered accounts.
#[derive(Debug)]
pub struct Transfer {
    pub id: u64,
    pub from: u64,
    pub to: u64,
    pub amount: u64,
}

impl Transfer {
    /// The plugin's command.
    pub fn command(&self, ledger: &str) -> Bytes {
        let (id, amount) = (self.id, self.amount);
        let (from, to) = (account_name(ledger, self.from), account_name(ledger, self.to));
        format!(
            r#"{{"op":"transfer","id":"{id:x}","from":"{from}","to":"{to}","amount":{amount}}}"#
        )
        .into()
    }
}

/// Why the ledger cannot be prepared or audited.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    #[error(
        "the transfer workload requires the ledger plugin: run `raft-kv-client keyspace create \
         NAME --plugin ledger`, and add --keyspace NAME ({0})"
    )]
    OtherPlugin(String),
    #[error("cannot reach the ledger: {0}")]
    Unreachable(String),
    #[error("cannot open account {account}: {reason}")]
    Open { account: u64, reason: String },
    #[error("cannot read the balance of account {account}: {reason}")]
    Balance { account: u64, reason: String },
}

/// The sum of all balances after the run, and what it has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Audit {
    pub accounts: u64,
    pub sum: u64,
    pub deposited: u64,
}

impl Audit {
    /// Whether the transfers neither made nor lost money.
    pub fn is_conserved(self) -> bool {
        self.sum == self.deposited
    }
}

/// The run's ledger.
#[derive(Debug)]
pub struct Ledger {
    client: RaftKVClient,
    name: String,
    accounts: u64,
}

impl Ledger {
    /// Checks with a query that the cluster runs the ledger plugin, so that no other plugin is
    /// sent its commands.
    ///
    /// # Errors
    /// If it runs another plugin or does not answer.
    pub async fn find(client: RaftKVClient, args: &Args) -> Result<Self, LedgerError> {
        let name = name(args);
        let query = Bytes::from_static(br#"{"op":"transfer","id":"none"}"#);
        match client.query(name.clone(), query).await {
            Ok(answer) if field(&answer, "transfer").is_some() => {
                Ok(Self { client, name, accounts: args.keys as u64 })
            }
            Ok(_) => Err(LedgerError::OtherPlugin("a query got another answer".to_owned())),
            Err(error @ Error::Plugin { .. }) => Err(LedgerError::OtherPlugin(error.to_string())),
            Err(error) => Err(LedgerError::Unreachable(error.to_string())),
        }
    }

    /// Opens the accounts that an earlier run has not opened.
    ///
    /// # Errors
    /// If one cannot be opened.
    pub async fn open_accounts(&self) -> Result<(), LedgerError> {
        let bar = progress::counter("opening", self.accounts);
        stream::iter(0..self.accounts)
            .map(|account| self.open(account))
            .buffer_unordered(IN_FLIGHT)
            .inspect_ok(|_| bar.inc(1))
            .try_collect()
            .await
    }

    async fn open(&self, account: u64) -> Result<(), LedgerError> {
        let name = account_name(&self.name, account);
        let command = json!({ "op": "open", "account": name, "deposit": DEPOSIT });
        match self.client.apply(self.name.clone(), Bytes::from(command.to_string())).await {
            Ok(_)
            | Err(Error::Plugin { kind: PluginErrorKind::Failed, code: ACCOUNT_EXISTS, .. }) => {
                Ok(())
            }
            Err(error) => Err(LedgerError::Open { account, reason: error.to_string() }),
        }
    }

    /// Adds all balances up. It reads them one by one, because the plugin's own audit is a single
    /// query, whose fuel limits the number of accounts.
    ///
    /// # Errors
    /// If a balance cannot be read.
    pub async fn audit(&self) -> Result<Audit, LedgerError> {
        audit_of(self.accounts, |account| self.balance(account)).await
    }

    async fn balance(&self, account: u64) -> Result<u64, LedgerError> {
        let failed = |reason: String| LedgerError::Balance { account, reason };
        let query = json!({ "op": "balance", "account": account_name(&self.name, account) });
        let answer = self.client.query(self.name.clone(), Bytes::from(query.to_string())).await;
        let answer = answer.map_err(|error| failed(error.to_string()))?;
        let balance = field(&answer, "balance").and_then(|balance| balance.as_u64());
        balance.ok_or_else(|| failed("the answer has no balance".to_owned()))
    }
}

/// A field of an answer, if that is a JSON object.
fn field(answer: &[u8], name: &str) -> Option<Value> {
    serde_json::from_slice::<Value>(answer).ok()?.get(name).cloned()
}

/// Adds up the balances that `balance` reads.
pub async fn audit_of<F>(accounts: u64, balance: impl Fn(u64) -> F) -> Result<Audit, LedgerError>
where
    F: Future<Output = Result<u64, LedgerError>>,
{
    let mut audit = Audit { accounts, sum: 0, deposited: accounts * DEPOSIT };
    for _ in 0..AUDIT_ATTEMPTS {
        let bar = progress::counter("auditing", accounts);
        let mut balances = stream::iter(0..accounts).map(&balance).buffer_unordered(IN_FLIGHT);
        audit.sum = 0;
        while let Some(held) = balances.next().await {
            audit.sum = audit.sum.saturating_add(held?);
            bar.inc(1);
        }
        if audit.is_conserved() {
            break;
        }
    }
    Ok(audit)
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::ready};

    use super::*;

    #[test]
    fn a_transfer_is_the_plugins_json() {
        let command = Transfer { id: 255, from: 1, to: 20, amount: 7 }.command("l");
        let expected =
            json!({"op": "transfer", "id": "ff", "from": "l/1", "to": "l/20", "amount": 7});
        assert_eq!(serde_json::from_slice::<Value>(&command).unwrap(), expected);
    }

    #[tokio::test]
    async fn the_audit_finds_one_lost_unit() {
        let balance = |account: u64| ready(Ok(DEPOSIT - u64::from(account == 999)));
        let audit = audit_of(1000, balance).await.unwrap();
        assert!(!audit.is_conserved());
        assert_eq!((audit.sum, audit.deposited), (1000 * DEPOSIT - 1, 1000 * DEPOSIT));
    }

    #[tokio::test]
    async fn a_transfer_during_the_audit_is_no_loss() {
        // Account 1 pays account 0 after the first read.
        let reads = Cell::new(0_u32);
        let balance = |account: u64| {
            let paid = if reads.replace(reads.get() + 1) == 0 { 0 } else { 5 };
            ready(Ok(if account == 0 { DEPOSIT + paid } else { DEPOSIT - paid }))
        };
        assert!(audit_of(2, balance).await.unwrap().is_conserved());
        assert_eq!(reads.get(), 4);
    }
}
