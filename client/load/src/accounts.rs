//! Accounts as plain keys, for the workloads that transfer by transactions.
//!
//! A key holds `i64::MIN` plus its balance, as decimal text. So an increment that would overdraw an
//! account is out of range, and aborts its transaction.

use bytes::Bytes;

use crate::{
    args::Args,
    cluster::Cluster,
    ledger::{self, Audit, DEPOSIT, LedgerError},
};

/// A transfer between two keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payment {
    pub from: Bytes,
    pub to: Bytes,
    pub amount: u64,
}

impl Payment {
    /// The new values of payer and payee; `None` if one is no account, or the funds do not suffice.
    pub fn settle(&self, from: &[u8], to: &[u8]) -> Option<[Bytes; 2]> {
        Some(
            [balance(from)?.checked_sub(self.amount)?, balance(to)?.checked_add(self.amount)?]
                .map(value),
        )
    }
}

/// The value of a new account.
pub fn opening_value() -> Bytes {
    value(DEPOSIT)
}

fn value(balance: u64) -> Bytes {
    i64::MIN.wrapping_add_unsigned(balance).to_string().into()
}

fn balance(value: &[u8]) -> Option<u64> {
    Some(str::from_utf8(value).ok()?.parse::<i64>().ok()?.abs_diff(i64::MIN))
}

/// Adds all balances up.
///
/// # Errors
/// If a balance cannot be read.
pub async fn audit(args: &Args, cluster: &Cluster) -> Result<Audit, LedgerError> {
    let name = &ledger::name(args);
    let read = |account: u64| async move {
        let key = ledger::account_name(name, account).into();
        let found = cluster.any_connection(account as usize).value(key).await;
        found
            .and_then(|value| {
                balance(&value).ok_or_else(|| "its key is missing or holds no number".to_owned())
            })
            .map_err(|reason| LedgerError::Balance { account, reason })
    };
    ledger::audit_of(args.keys as u64, read).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payment_may_empty_an_account_but_not_overdraw_it() {
        let payment = Payment { from: "a".into(), to: "b".into(), amount: 5 };
        let emptied = [i64::MIN, i64::MIN + 6].map(|number| Bytes::from(number.to_string()));
        assert_eq!(payment.settle(&value(5), &value(1)), Some(emptied));
        assert_eq!(payment.settle(&value(4), &value(1)), None);
        assert_eq!(payment.settle(&value(5), b""), None);
    }
}
