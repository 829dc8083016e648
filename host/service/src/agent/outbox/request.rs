//! Checks a caller's selection, and reads and writes cursors.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use prost::Message;
use raft_kv_proto::v1::OutboxRequest;

use super::{
    DEAD, OutboxAction, PAGE_MESSAGES, WAITING,
    filter::Filter,
    search::{Place, Search},
};
use crate::ServiceError;

/// Longer than any id, destination or cursor.
const LONGEST_FIELD: usize = 256;
/// A list shows no more of a path or an error.
const LONGEST_PART: usize = 1024;

pub(super) fn cursor_of(place: &Place) -> String {
    BASE64.encode(place.encode_to_vec())
}

pub(super) fn search_of(
    action: OutboxAction,
    asked: &OutboxRequest,
    slots: u32,
) -> Result<Search, ServiceError> {
    check(action, asked)?;
    let OutboxRequest { id, state, cursor, .. } = asked;
    let from = BASE64.decode(cursor).ok().and_then(|bytes| Place::decode(&bytes[..]).ok());
    let Some(from) = from.filter(|place| place.slot < slots) else {
        return Err(invalid("cursor", "that of the previous page"));
    };
    // Healthy messages wait too, so a change of all of them must say so.
    let takes_both = state.is_empty() && (action == OutboxAction::List || !id.is_empty());
    let search = Search {
        from,
        end_slot: slots,
        number: None,
        takes_dead: state != WAITING,
        takes_waiting: state == WAITING || takes_both,
        destination: asked.destination.clone(),
        limit: if asked.limit == 0 { PAGE_MESSAGES } else { asked.limit },
        hurries: action == OutboxAction::Retry && state != DEAD,
        filter: filter_of(asked),
    };
    if id.is_empty() {
        return Ok(search);
    }
    let Some((Ok(slot), Ok(number))) =
        id.split_once('-').map(|(slot, number)| (slot.parse::<u32>(), number.parse()))
    else {
        return Err(invalid("id", "a slot and a number as the list gives them, such as 3-17"));
    };
    let end_slot = slot.saturating_add(1).min(slots);
    Ok(Search { from: Place::at(slot), end_slot, number: Some(number), ..search })
}

fn filter_of(OutboxRequest { sender, path, error, .. }: &OutboxRequest) -> Filter {
    Filter { sender: sender.clone(), path: path.clone(), error: error.clone(), ..Filter::default() }
}

fn check(action: OutboxAction, asked: &OutboxRequest) -> Result<(), ServiceError> {
    let OutboxRequest { id, state, destination, all, force, cursor, limit, .. } = asked;
    for (field, text) in [("id", id), ("destination", destination), ("cursor", cursor)] {
        if text.len() > LONGEST_FIELD {
            return Err(invalid(field, &format!("at most {LONGEST_FIELD} bytes")));
        }
    }
    let is_narrowed = !id.is_empty() || !filter_of(asked).is_empty();
    if asked.path.len().max(asked.error.len()) > LONGEST_PART {
        let field = if asked.path.len() > LONGEST_PART { "path" } else { "error" };
        Err(invalid(field, &format!("at most {LONGEST_PART} bytes")))
    } else if asked.sender.len() > 1 << 16 {
        Err(invalid("sender", "at most 65536 bytes"))
    } else if !["", WAITING, DEAD].contains(&state.as_str()) {
        Err(invalid("state", "waiting or dead"))
    } else if !destination.is_empty()
        && !matches!(destination.split_once(':'), Some(("keyspace" | "endpoint" | "turn", _)))
    {
        Err(invalid("destination", "keyspace:NAME or endpoint:NAME, or turn:WORKFLOW"))
    } else if *limit > PAGE_MESSAGES {
        Err(invalid("limit", &format!("at most {PAGE_MESSAGES}")))
    } else if action != OutboxAction::List && *all == is_narrowed {
        Err(invalid(
            "all",
            "true, unless an id, sender, path or error selects the messages; then false",
        ))
    } else if *force && (id.is_empty() || action != OutboxAction::Retry) {
        Err(invalid("force", "false, except to retry one message by its id"))
    } else {
        Ok(())
    }
}

fn invalid(field: &str, limit: &str) -> ServiceError {
    ServiceError::invalid(field, limit, &format!("`{field}` has to be {limit}"))
}
