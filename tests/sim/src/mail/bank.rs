//! The plugin: accounts that pay each other, refuse deposits, pass money on, and refund what was refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use prost::Message;
use raft_kv_topology::{
    Keyspace, ShardRecord, Slot,
    mail::{
        self, DEAD_LETTERS, DeadLetter, FOREIGN_BUCKETS, Failure, HEAD_KEY, Head, Host, Letter,
        OUTBOX, Outcome, OutcomeKind, Rows, Run, Scope, Sender,
    },
    slot_of,
};
use rand::{RngExt, rngs::SmallRng};

use super::NAMES;

/// The first byte of a module's hash is its version. Only the newest knows all methods.
pub const NEWEST: u8 = 0;
pub const WITHOUT_ORIGIN: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    pub keyspace: usize,
    key: [u8; 2],
    pub slot: Slot,
}

impl Account {
    /// `count` accounts in each keyspace. They share buckets, so a channel to another keyspace has several target slots.
    pub fn some(keyspaces: &[Keyspace], count: usize) -> Vec<Self> {
        let keys =
            (0..u16::MAX).map(u16::to_le_bytes).filter(|key| slot_of(key, FOREIGN_BUCKETS).0 < 3);
        let with_key = |key: [u8; 2]| {
            let places = keyspaces.iter().enumerate();
            places.map(move |(keyspace, it)| Account { keyspace, key, slot: it.slot_of(&key) })
        };
        keys.take(count).flat_map(with_key).collect()
    }
}

#[derive(Debug)]
pub struct Transfer {
    pub from: Account,
    pub to: Account,
    pub sum: i64,
    pub has_callback: bool,
    handler_is_new: bool,
    callback_is_new: bool,
    pub excuses: Excuses,
}

/// The events after which the guarantee promises less for a message.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Excuses {
    pub dropped: bool,
    pub discarded: bool,
    pub retried: bool,
    pub forced: bool,
    pub source_lost: bool,
    pub target_lost: bool,
}

/// The place of a transfer, from a payload or a token.
pub fn id_of(bytes: &[u8]) -> usize {
    usize::from_le_bytes(*bytes.first_chunk().unwrap())
}

pub type Letters = BTreeMap<Vec<u8>, Letter>;

/// All that a slot stores.
#[derive(Clone, Default)]
pub struct SlotData {
    rows: BTreeMap<Vec<u8>, Bytes>,
    /// These three are `rows`, decoded for the checks of each step.
    head: Head,
    pub waiting: Rc<Letters>,
    pub dead: BTreeMap<Vec<u8>, DeadLetter>,
    pub balance: i64,
    pub sent: BTreeSet<usize>,
    pub deposits: Vec<usize>,
    pub callbacks: Vec<(usize, OutcomeKind)>,
    /// The newest transfer of each pair of accounts that had its deposit, or with `true` its callback.
    newest: BTreeMap<(Account, Account, bool), usize>,
}

impl SlotData {
    pub fn head(&self) -> &Head {
        &self.head
    }

    fn check_order(&mut self, id: usize, transfer: &Transfer, is_callback: bool) {
        if transfer.excuses == Excuses::default() {
            let newest = self.newest.insert((transfer.from, transfer.to, is_callback), id);
            let call = if is_callback { "callback" } else { "handler" };
            assert!(
                newest < Some(id),
                "the {call} of {id} runs after that of {newest:?}: {transfer:?}"
            );
        }
    }
}

/// A slot while one command is applied to it.
pub struct Applier<'a> {
    pub shard: &'a ShardRecord,
    pub data: &'a mut SlotData,
    pub accounts: &'a [Account],
    pub transfers: &'a mut Vec<Transfer>,
    pub allowance: u64,
    /// The calls that the log entry still takes.
    pub room: u32,
    pub misfits: u32,
    pub rng: SmallRng,
}

impl Applier<'_> {
    /// False if the outbox is full.
    pub fn pay(&mut self, from: Account, to: Account, hops: u32) -> bool {
        let id = self.transfers.len();
        let (sum, has_callback) = (self.rng.random_range(1..1000), self.rng.random_bool(0.6));
        let [handler_is_new, callback_is_new] = [(); 2].map(|()| self.rng.random_bool(0.3));
        let excuses = Excuses::default();
        self.transfers.push(Transfer {
            from,
            to,
            sum,
            has_callback,
            handler_is_new,
            callback_is_new,
            excuses,
        });
        let mut letter = Letter::default();
        if from.keyspace == to.keyspace {
            letter.bucket = self.shard.keyspace.relative(to.slot);
        } else {
            (letter.to.scope, letter.to.name) = (Scope::Keyspace.into(), NAMES[to.keyspace].into());
        }
        (letter.from, letter.key) = (from.key.to_vec().into(), to.key.to_vec().into());
        (letter.payload, letter.hops) = (id.to_le_bytes().to_vec().into(), hops);
        if has_callback {
            letter.token = letter.payload.clone();
        }
        let (sender, allowance) = (self.sender(), (self.allowance, u64::MAX));
        let Ok(sent) = mail::send(self, letter, sender, allowance);
        if sent.is_ok() {
            self.data.balance -= sum;
            self.data.sent.insert(id);
        }
        sent.is_ok()
    }

    fn try_method(&mut self, is_new: bool, chance_of_refusal: f64) -> Result<(), Failure> {
        if is_new && self.shard.plugin[0] != NEWEST {
            self.misfits += 1;
            Err(Failure::refusal(1_000_404, "unknown_method: it is new".into()))
        } else if self.rng.random_bool(chance_of_refusal) {
            Err(Failure::refusal(1, "closed".into()))
        } else {
            Ok(())
        }
    }

    fn deposit(&mut self, call: &Run) -> Result<Account, Failure> {
        let id = id_of(&call.payload);
        self.try_method(self.transfers[id].handler_is_new, 0.25)?;
        let transfer @ Transfer { from, to, .. } = &self.transfers[id];
        let source = if from.keyspace == to.keyspace { "" } else { NAMES[from.keyspace] };
        assert_eq!(call.origin, mail::origin_of_message(source, &from.key));
        self.data.check_order(id, transfer, false);
        self.data.balance += transfer.sum;
        self.data.deposits.push(id);
        Ok(*to)
    }

    fn call_back(&mut self, call: &Run) -> Result<Account, Failure> {
        const TOKEN: Range<usize> = 10..10 + size_of::<usize>();
        assert!(self.takes_origin(), "a module without `origin` takes a callback for a command");
        let (token, kind) =
            (call.origin.slice(TOKEN), OutcomeKind::try_from(i32::from(call.origin[1])).unwrap());
        let id = id_of(&token);
        if kind == OutcomeKind::Done {
            let expected = mail::origin_of_callback(&token, &Outcome::done(token.clone()));
            assert_eq!(call.origin, expected, "a callback gets a wrong answer");
        }
        self.try_method(self.transfers[id].callback_is_new, 0.1)?;
        let transfer = &self.transfers[id];
        self.data.check_order(id, transfer, true);
        if kind == OutcomeKind::Refused {
            self.data.balance += transfer.sum;
        }
        self.data.callbacks.push((id, kind));
        Ok(transfer.from)
    }
}

fn set_or_remove<T>(rows: &mut BTreeMap<Vec<u8>, T>, key: &[u8], value: Option<T>) {
    match value {
        Some(value) => rows.insert(key.to_vec(), value),
        None => rows.remove(key),
    };
}

fn decoded<M: Message + Default>(value: Option<&[u8]>) -> Option<M> {
    value.map(|value| M::decode(value).unwrap())
}

impl Rows for Applier<'_> {
    type Error = Infallible;

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Infallible> {
        Ok(self.data.rows.get(key).cloned())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        set_or_remove(&mut self.data.rows, key, value.map(Bytes::copy_from_slice));
        if key == HEAD_KEY {
            self.data.head = decoded(value).unwrap_or_default();
        } else if key.starts_with(OUTBOX[0]) {
            set_or_remove(Rc::make_mut(&mut self.data.waiting), key, decoded(value));
        } else if key.starts_with(DEAD_LETTERS[0]) {
            set_or_remove(&mut self.data.dead, key, decoded(value));
        }
    }

    fn damaged(&self, error: prost::DecodeError) -> Infallible {
        panic!("a row is damaged: {error}")
    }
}

impl Host for Applier<'_> {
    fn module(&self) -> &[u8] {
        &self.shard.plugin
    }

    fn takes_origin(&self) -> bool {
        self.shard.plugin[0] != WITHOUT_ORIGIN
    }

    fn has_room(&self) -> bool {
        self.room > 0
    }

    fn sender(&self) -> Sender {
        Sender::new(self.shard.lineage.generation.0, 0, self.rng.clone().random())
    }

    fn run(&mut self, call: Run) -> Result<Result<Bytes, Failure>, Infallible> {
        self.room = self.room.checked_sub(1).expect("a call runs in a full entry");
        // The notice of a dropped callback.
        if call.origin[0] == 4 {
            return Ok(Ok(Bytes::new()));
        }
        let ran = if call.payload.is_empty() { self.call_back(&call) } else { self.deposit(&call) };
        Ok(ran.map(|account| {
            assert_eq!(call.key[..], account.key);
            if self.rng.random_bool(0.2) {
                let next = *crate::pick(&mut self.rng, self.accounts);
                assert!(self.pay(account, next, call.hops), "accepted work fails at a full outbox");
            }
            call.payload
        }))
    }
}
