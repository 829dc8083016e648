//! Checks the mail rows of a backup before they enter a log: a row that apply cannot decode stops all replicas.

use prost::Message;

use super::{DeadLetter, HEAD_KEY, Head, Letter, Scope, dead_key, letter_key, rows::Mark};

/// Whether a keyspace with this number of slots can hold a row.
pub fn is_restorable(key: &[u8], value: &[u8], slots: u32) -> bool {
    let fits = |letter: &Letter| letter.to.scope() != Scope::Own || letter.bucket < slots;
    match key {
        HEAD_KEY => Head::decode(value).is_ok(),
        [b'm', ..] => Mark::decode(value).is_ok(),
        [b'd', ..] => DeadLetter::decode(value)
            .is_ok_and(|dead| fits(&dead.letter) && key == dead_key(dead.letter.number)),
        _ => Letter::decode(value).is_ok_and(|letter| {
            fits(&letter) && key == letter_key(&letter.channel(), letter.number)
        }),
    }
}
