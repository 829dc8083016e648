//! A caller's trace context in a command.
//!
//! [`Command`] cannot gain a field, so the context precedes the name in `caller`: a mark, a `u16` length, the context.
//! No name begins with a mark, since those are not UTF-8. Sessions and trials do not look at that field.

use bytes::Bytes;
use raft_lite::Command;

const WITH_CALLER: u8 = 0xff;
const WITHOUT_CALLER: u8 = 0xfe;
const HEAD_BYTES: usize = 3;

/// Attaches a context to a command that has its caller, if it is to have one.
pub fn add_trace(command: &mut Command, trace: &[u8]) {
    let Ok(len) = u16::try_from(trace.len()) else { return };
    let mark = if command.caller.is_some() { WITH_CALLER } else { WITHOUT_CALLER };
    let name = command.caller.take().unwrap_or_default();
    command.caller = Some([&[mark][..], &len.to_le_bytes(), trace, &name[..]].concat().into());
}

/// The end of the context in a command's `caller`, if it has one.
#[inline]
fn trace_end(field: &[u8]) -> Option<usize> {
    let [WITH_CALLER | WITHOUT_CALLER, low, high, ..] = *field else { return None };
    Some(field.len().min(HEAD_BYTES + usize::from(u16::from_le_bytes([low, high]))))
}

/// A command's trace context, if it has one.
#[inline]
pub fn trace_in(command: &Command) -> Option<Bytes> {
    let field = command.caller.as_ref()?;
    Some(field.slice(HEAD_BYTES..trace_end(field)?))
}

#[inline]
pub(crate) fn has_caller(command: &Command) -> bool {
    command.caller.as_ref().is_some_and(|field| field.first() != Some(&WITHOUT_CALLER))
}

/// The name of a command's caller, if it has one.
#[inline]
pub fn caller_in(command: &Command) -> Option<Bytes> {
    let field = command.caller.as_ref().filter(|_| has_caller(command))?;
    Some(trace_end(field).map_or_else(|| field.clone(), |end| field.slice(end..)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check_caller;

    #[test]
    fn a_trace_leaves_the_caller_as_it_is() {
        for caller in [None, Some(Bytes::new()), Some(Bytes::from("alice"))] {
            let mut command = Command { caller: caller.clone(), ..Command::default() };
            assert_eq!((caller_in(&command), trace_in(&command)), (caller.clone(), None));
            add_trace(&mut command, b"root");
            assert_eq!(trace_in(&command), Some("root".into()));
            assert_eq!(check_caller(&command, true).is_ok(), caller.is_some());
            assert_eq!(caller_in(&command), caller);
        }
    }
}
