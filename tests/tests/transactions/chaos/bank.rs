//! Transfers between keys of the key-value plugin, and consistent reads and scans of all balances.
//!
//! A key holds `i64::MIN` plus its balance, so an increment that would overdraw it fails.

use std::sync::Mutex;

use raft_kv_client::{AtomicOutcome, RaftKVClient};
use rand::{RngExt, rngs::StdRng};

const ACCOUNTS: usize = 12;
const DEPOSIT: i64 = 100;
/// The plugin's code for an increment out of range.
const OVERFLOW: u32 = 6;

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    transfers: u64,
    refusals: u64,
    audits: u64,
    scans: u64,
}

pub struct Bank {
    /// After the acknowledged transfers.
    balances: Mutex<[i64; ACCOUNTS]>,
    counts: Mutex<Counts>,
}

impl Bank {
    pub async fn open(client: &RaftKVClient) -> Self {
        for account in 0..ACCOUNTS {
            client.put(key(account), stored(DEPOSIT)).await.unwrap();
        }
        Self { balances: Mutex::new([DEPOSIT; ACCOUNTS]), counts: Mutex::default() }
    }

    /// Audits, or transfers by increments, or by plain reads and a write on condition of their versions.
    pub async fn call(&self, client: &RaftKVClient, rng: &mut StdRng) {
        let (from, amount) = (rng.random_range(0..ACCOUNTS), rng.random_range(1..DEPOSIT));
        let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let mut transfer = client.atomic();
        match rng.random_range(0..5) {
            0 => return drop(self.audit(client).await),
            1 => return self.scan(client).await,
            2 => {
                for (account, change) in [(from, -amount), (to, amount)] {
                    let found = client.get_with_version(key(account)).await.unwrap().unwrap();
                    let left @ 0.. = balance(&found.value) + change else { return };
                    transfer = transfer
                        .if_version(key(account), found.version)
                        .put(key(account), stored(left));
                }
            }
            _ => transfer = transfer.increment(key(from), -amount).increment(key(to), amount),
        }
        match transfer.send().await {
            Ok(AtomicOutcome::Held(_)) => {
                let mut balances = self.balances.lock().unwrap();
                balances[from] -= amount;
                balances[to] += amount;
                self.counts.lock().unwrap().transfers += 1;
            }
            Err(error) if error.plugin_code() != Some(OVERFLOW) => panic!("{error:?}"),
            Ok(AtomicOutcome::Failed { .. }) | Err(_) => self.counts.lock().unwrap().refusals += 1,
        }
    }

    /// Reads all balances at one moment, and checks their sum.
    pub async fn audit(&self, client: &RaftKVClient) -> Vec<i64> {
        let keys: Vec<_> = (0..ACCOUNTS).map(key).collect();
        let found = client.read_many(keys).await.unwrap();
        let balances: Vec<_> = found.iter().flatten().map(|found| balance(&found.value)).collect();
        assert_eq!(balances.iter().sum::<i64>(), DEPOSIT * ACCOUNTS as i64, "{balances:?}");
        self.counts.lock().unwrap().audits += 1;
        balances
    }

    /// Checks the sum of a scan. Its stream is not retried, so a fault can end it.
    async fn scan(&self, client: &RaftKVClient) {
        let pairs = match client.scan("account").collect().await {
            Ok(pairs) => pairs,
            Err(error) => return println!("  scan: {error}"),
        };
        let balances = Vec::from_iter(pairs.iter().map(|pair| balance(&pair.value)));
        let found = (balances.len(), balances.iter().sum());
        assert_eq!(found, (ACCOUNTS, DEPOSIT * ACCOUNTS as i64), "{balances:?}");
        self.counts.lock().unwrap().scans += 1;
    }

    /// Checks that exactly the acknowledged transfers were made.
    pub async fn check(&self, client: &RaftKVClient) -> Counts {
        let found = self.audit(client).await;
        assert_eq!(found, *self.balances.lock().unwrap());
        let counts = *self.counts.lock().unwrap();
        assert!(counts.transfers > 0 && counts.refusals > 0 && counts.audits > 2, "{counts:?}");
        assert!(counts.scans > 0, "{counts:?}");
        counts
    }
}

fn key(account: usize) -> String {
    format!("account {account}")
}

fn stored(balance: i64) -> String {
    (i64::MIN + balance).to_string()
}

fn balance(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse::<i64>().unwrap() - i64::MIN
}
