//! The watchers that follow a phase of puts.

use bytes::Bytes;
use clap::ValueEnum;

use super::{Args, Target, at_most};
use crate::{keys, phase::Phase, watchers::STAMP_BYTES};

const MAX_WATCHERS: usize = 100_000;
/// Keys end in hexadecimal digits, so a prefix covers a power of this.
const RADIX: usize = 16;

/// How many watchers there are, and which keys they follow.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Watching {
    /// Follow the puts with this many watches, and report their events; requires --ops put.
    #[arg(long, value_name = "N", default_value = "0", value_parser = watchers)]
    pub watchers: usize,

    /// The keys that each watcher follows.
    #[arg(long = "watch", value_name = "KEYS", value_enum, default_value_t, requires = "watchers")]
    pub scope: Scope,
}

/// The keys of one watcher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Scope {
    /// All keys.
    #[default]
    All,
    /// Its own share; --keys has to be --watchers times a power of 16.
    Own,
    /// A prefix of its own that is never written.
    Idle,
}

impl Scope {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Own => "own",
            Self::Idle => "idle",
        }
    }
}

impl Watching {
    pub(super) fn check(&self, args: &Args) -> Result<(), String> {
        if self.watchers == 0 {
            return Ok(());
        }
        let covered = self.watchers * RADIX.pow(self.free_digits(args.keys));
        if args.target == Target::Nats {
            Err("--watchers requires RaftKV or etcd".to_owned())
        } else if args.batch.is_some() || args.ops.iter().any(|phase| *phase != Phase::Put) {
            Err("--watchers requires --ops put, without --batch".to_owned())
        } else if args.value_size() < STAMP_BYTES {
            Err(format!("--watchers requires --value-size {STAMP_BYTES} or more, for a timestamp"))
        } else if self.scope == Scope::Own && covered != args.keys {
            Err(format!(
                "--watch own requires --keys to be --watchers times a power of 16, such as {covered}"
            ))
        } else {
            Ok(())
        }
    }

    /// The prefix that a watcher follows, if there are `key_count` keys.
    pub fn prefix(&self, watcher: usize, key_count: usize) -> Bytes {
        match self.scope {
            Scope::All => Bytes::from_static(keys::KEY_PREFIX),
            Scope::Own => {
                let first = keys::key((key_count / self.watchers * watcher) as u64);
                first.slice(..first.len() - self.free_digits(key_count) as usize)
            }
            Scope::Idle => format!("idle-{watcher}/").into(),
        }
    }

    /// The number of watchers that see each put.
    pub fn fan_out(&self) -> u64 {
        match self.scope {
            Scope::All => self.watchers as u64,
            Scope::Own => 1,
            Scope::Idle => 0,
        }
    }

    /// The digits in which the keys of one watcher's share differ.
    fn free_digits(&self, key_count: usize) -> u32 {
        (key_count / self.watchers).max(1).ilog(RADIX)
    }
}

fn watchers(text: &str) -> Result<usize, String> {
    at_most(text, 0, MAX_WATCHERS)
}
