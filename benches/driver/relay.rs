//! The plugin of the scenario `messages`, for 16 slots in two shards. It stores each command under its key, and
//! answers as to a put. With the configuration `message` it also sends the command to the other shard.

use raft_kv_sdk::{
    Context, Failure, QueryContext, Response, StateMachine,
    mail::{Destination, Message},
};

/// A routing tag for each slot.
const TAGS: &[u8; 16] = b"zjusvrhgewdcmkia";

struct Relay;

impl StateMachine for Relay {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        let key = context.key();
        context.put(&key, command);
        if context.config().as_slice() == b"message" && context.origin().is_none() {
            let other_shard = &TAGS[if context.slot() < 8 { 8 } else { 0 }..];
            let tag = other_shard[usize::from(key[key.len() - 1]) % 8];
            let target = [&[b'{', tag, b'}'], key.as_slice()].concat();
            context.send(Message::new(Destination::Own, &target, command))?;
        } else if command == b"probe" {
            context.emit(b"arrived", b"");
        }
        Ok(context.log_index().to_le_bytes().to_vec().into())
    }

    fn query(_: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
        Ok(Vec::new().into())
    }
}

raft_kv_sdk::plugin!(Relay, name: "relay");
raft_kv_sdk::manifest!(protocol: "kv");
