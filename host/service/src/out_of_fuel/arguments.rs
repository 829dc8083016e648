//! Blames the arguments for the fault of a call whose plugin cannot be expected to read them. They are judged only
//! after the fault, so a plugin that copes with them gets them.

use raft_kv_sandbox::{split_call, without_visitor};

use crate::{FailureKind, ServiceError};

/// The code of a method's error with the status 400.
const INVALID: u32 = 1_000_400;
/// The fuel of `default` suffices to read any JSON within these three, or to find that it is of the wrong type.
const READABLE_BYTES: usize = 8 << 10;
const READABLE_DEPTH: usize = 100;
/// The cost of a big integer grows with the square of its length.
const READABLE_DIGITS: usize = 1000;

/// Turns a plugin's fault into a refusal if the call has such arguments, or such a webhook's body.
pub(super) fn blame(error: &mut ServiceError, payload: &[u8]) {
    let ServiceError::Plugin { kind, .. } = error else { return };
    let (fault, limit) = match kind {
        FailureKind::Failed | FailureKind::BadCall => return,
        FailureKind::OutOfFuel => ("ran out of fuel", Some("fuel")),
        FailureKind::MemoryLimit => ("ran out of memory", Some("memory")),
        FailureKind::Panic | FailureKind::Trap | FailureKind::CallDepth => ("failed", None),
    };
    let call = without_visitor(payload);
    // A backend may act on `out_of_fuel`, such as by sending smaller batches.
    let is_outsider = call.len() < payload.len();
    let is_method = is_outsider || super::method_in(call).is_some();
    let Some((method, Some(json))) = split_call(call).filter(|_| is_method) else { return };
    let problem = match limit {
        Some(limit) if is_outsider && json.len() > READABLE_BYTES => format!(
            "of {} bytes: send less in one call, or have the keyspace's {limit} raised",
            json.len()
        ),
        _ => match extremes(json) {
            (depth, _) if depth > READABLE_DEPTH => {
                format!("that is nested {depth} deep: nest at most {READABLE_DEPTH} deep")
            }
            (_, digits) if digits > READABLE_DIGITS && limit.is_some() => {
                format!("with a number of {digits} digits: send it as a string")
            }
            _ => return,
        },
    };
    let message = format!("input_too_large: the method {method} {fault} on input {problem}");
    *error = ServiceError::Plugin { kind: FailureKind::Failed, code: INVALID, message };
}

/// The deepest nesting and the longest run of digits, outside strings.
fn extremes(json: &[u8]) -> (usize, usize) {
    let (mut open, mut digits, mut most) = (0_usize, 0, (0, 0));
    let (mut bytes, mut is_in_string) = (json.iter(), false);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' if !is_in_string => open += 1,
            b']' | b'}' if !is_in_string => open = open.saturating_sub(1),
            _ => {}
        }
        digits = if byte.is_ascii_digit() && !is_in_string { digits + 1 } else { 0 };
        most = (most.0.max(open), most.1.max(digits));
    }
    most
}
