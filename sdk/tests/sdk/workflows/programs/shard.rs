//! A shard whose test chooses when each turn is taken, when its decision is stored, and on which instance.

use std::collections::BTreeMap;

use raft_kv_sdk::mail::Message;
use raft_kv_sdk::native::{self, Host, append_row};
use raft_kv_sdk::object::Objects;
use raft_kv_sdk::{Failure, Level, Place, ScanRange};

use super::Player;

#[derive(Clone)]
pub struct Letter {
    pub key: Vec<u8>,
    pub payload: Vec<u8>,
    pub from: Vec<u8>,
    pub token: Vec<u8>,
    pub cause: Vec<u8>,
}

impl Letter {
    pub fn is_turn(&self) -> bool {
        String::from_utf8_lossy(&self.token).contains("/4294967295/")
    }
}

#[derive(Clone, Default)]
pub struct Shard {
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    pub sent: Vec<Letter>,
    pub wake_ms: Option<u64>,
    pub time_ms: u64,
    /// Bounds the steps of a decision.
    pub fuel: u64,
    /// Whether a start takes its run's first turn along, as on a node at feature level 6.
    pub takes_first_turns: bool,
    /// The token for which the running command has asked that.
    first_turn: Option<Vec<u8>>,
    index: u64,
    key: Vec<u8>,
    origin: Option<Vec<u8>>,
    scanned: Vec<u8>,
}

impl Shard {
    pub fn new(fuel: u64) -> Self {
        Shard { fuel, time_ms: 1, ..Shard::default() }
    }

    /// A copy that goes on later, with other entropy.
    pub fn restored(&self, later_ms: u64) -> Self {
        Shard { time_ms: self.time_ms + later_ms, index: self.index + (1 << 32), ..self.clone() }
    }

    fn run(
        &mut self,
        key: &[u8],
        origin: Option<Vec<u8>>,
        command: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        (self.key, self.origin, self.index) = (key.into(), origin, self.index + 1);
        native::apply::<Objects<Player>>(self, command).map(|response| response.into_vec())
    }

    pub fn call(&mut self, command: &str) -> String {
        let response = self.run(b"p", None, command.as_bytes()).unwrap();
        if let Some(token) = self.first_turn.take() {
            let len = (token.len() as u32).to_le_bytes();
            let origin = [&[3, 1, 0, 0, 0, 0][..], &len[..], &token[..]].concat();
            self.run(b"p", Some(origin), b"").unwrap();
        }
        String::from_utf8(response).unwrap()
    }

    pub fn handle(&mut self, letter: &Letter) -> Result<Vec<u8>, Failure> {
        self.run(&letter.key, Some([&[1, 0], &letter.from[..]].concat()), &letter.payload)
    }

    pub fn call_back(&mut self, letter: &Letter, result: Result<Vec<u8>, Failure>) {
        let (kind, code, data) = match result {
            Ok(answer) => (0, 0, answer),
            Err(Failure { code, message }) => (2, code, message.into()),
        };
        let len = (letter.token.len() as u32).to_le_bytes();
        let origin = [&[3, kind], &code.to_le_bytes()[..], &len, &letter.token, &data].concat();
        let news = self.run(&letter.from, Some(origin), b"").unwrap();
        let is_step = String::from_utf8_lossy(&letter.token).contains("/w");
        assert_eq!(String::from_utf8_lossy(&news), if is_step { "" } else { "null" });
    }

    pub fn wake(&mut self) {
        let Some(time_ms) = self.wake_ms.take() else { return };
        (self.time_ms, self.index) = (self.time_ms.max(time_ms), self.index + 1);
        (self.key, self.origin) = (Vec::new(), None);
        native::wake::<Objects<Player>>(self, b"").unwrap();
    }

    pub fn inspect(&mut self, query: &[u8]) -> Vec<u8> {
        (self.key, self.origin) = (Vec::new(), None);
        native::query::<Objects<Player>>(self, query).unwrap().into_vec()
    }

    /// The decision, if the run needs one.
    pub fn turn(&mut self, letter: &Letter, mut mode: u8, nonce: u64) -> Option<Vec<u8>> {
        loop {
            let request = [b"$turn ", &[mode][..], &nonce.to_be_bytes(), &letter.payload].concat();
            match &self.inspect(&request)[6..] {
                b"m" => mode = b'm',
                b"n" => return None,
                [b'd', _, decision @ ..] => return Some(decision.into()),
                fault => panic!("{}", String::from_utf8_lossy(fault)),
            }
        }
    }
}

impl Host for Shard {
    fn place(&self) -> Place {
        Place { log_index: self.index, time_ms: self.time_ms, slot: 0, position: 0 }
    }

    fn seed(&self) -> [u8; 32] {
        *[self.index.to_le_bytes(); 4].as_flattened().first_chunk().unwrap()
    }

    fn key(&self) -> &[u8] {
        &self.key
    }

    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool {
        self.rows.get(key).inspect(|row| value.extend_from_slice(row)).is_some()
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.rows.insert(key.into(), value.into());
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    /// The SDK has one scan open at a time here, and none in reverse.
    fn scan_open(&mut self, range: &ScanRange<'_>) -> u32 {
        let rows = self.rows.range(range.start.to_vec()..);
        let within = rows.take_while(|(key, _)| range.end.is_none_or(|end| &key[..] < end));
        self.scanned.clear();
        within.for_each(|(key, value)| append_row(&mut self.scanned, key, value));
        0
    }

    fn scan_next(&mut self, _: u32, _: usize, rows: &mut Vec<u8>) {
        rows.append(&mut self.scanned);
    }

    fn scan_close(&mut self, _: u32) {}

    fn fuel_limit(&self) -> u64 {
        self.fuel
    }

    fn wake_at(&mut self, time_ms: u64) {
        self.wake_ms = Some(self.wake_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
    }

    fn send_message_for(&mut self, cause: &[u8], message: &Message<'_>) -> u32 {
        let [key, payload, from, token] =
            [message.key, message.payload, message.from, message.token].map(Vec::from);
        self.sent.push(Letter { key, payload, from, token, cause: cause.into() });
        0
    }

    fn takes_first_turn(&mut self, token: &[u8]) -> bool {
        self.first_turn = self.takes_first_turns.then(|| token.to_vec());
        self.takes_first_turns
    }

    fn message_origin(&self) -> Option<&[u8]> {
        self.origin.as_deref()
    }

    fn log(&mut self, _: Level, _: &str) {}
}
