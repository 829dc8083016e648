//! Resume tokens: a cursor, its cluster and its keyspace, with a checksum, in URL-safe base64.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use raft_kv_engine::Position;
use raft_kv_proto::ResumeToken;
use raft_kv_storage::{Slot, SlotRange};
use raft_kv_topology::MAX_KEYSPACE_SLOTS;

use super::cursor::{Cursor, overlap};
use crate::{KeyspaceId, ServiceError};

/// Large enough for a distinct position in every slot.
const MAX_TOKEN_BYTES: usize = 24 * MAX_KEYSPACE_SLOTS as usize;

fn parse(text: &str) -> Option<ResumeToken> {
    let text = Some(text).filter(|text| text.len() <= MAX_TOKEN_BYTES)?;
    ResumeToken::from_bytes(&URL_SAFE_NO_PAD.decode(text).ok()?)
}

fn cursor_of(token: &ResumeToken, wanted: SlotRange) -> Option<Cursor> {
    let (mut cursor, mut start) = (Cursor::default(), Slot(token.first_slot));
    for &[length, index, place] in token.parts.as_chunks().0 {
        let end = Slot(start.0.checked_add(length.try_into().ok()?)?);
        if let Some(slots) = overlap(SlotRange { start, end }, wanted) {
            cursor.raise(slots, Position { index, place: place.try_into().ok()? });
        }
        start = end;
    }
    cursor.first_gap(wanted).is_none().then_some(cursor)
}

/// Writes and reads the tokens of one cluster.
pub(crate) struct Issuer(u64);

impl Issuer {
    pub(crate) fn new(cluster_id: &str) -> Self {
        Issuer(ResumeToken::cluster_of(cluster_id))
    }

    /// The token of a cursor whose slots are contiguous.
    pub(super) fn write(&self, cursor: &Cursor, keyspace: KeyspaceId) -> String {
        let first_slot = cursor.parts().next().map_or(0, |(slots, _)| slots.start.0);
        let numbers = |(slots, at): (SlotRange, Position)| {
            [(slots.end.0 - slots.start.0).into(), at.index, at.place.into()]
        };
        let parts = cursor.parts().flat_map(numbers).collect();
        let token = ResumeToken { cluster: self.0, keyspace: keyspace.0, first_slot, parts };
        URL_SAFE_NO_PAD.encode(token.to_bytes())
    }

    /// The token for the events after a state of contiguous slots, each with its shard's last shown index.
    pub(crate) fn after(
        &self,
        slots: impl Iterator<Item = (Slot, u64)>,
        keyspace: KeyspaceId,
    ) -> String {
        let mut cursor = Cursor::default();
        for (start, index) in slots {
            let next = Position { index: index.saturating_add(1), place: 0 };
            cursor.raise(SlotRange { start, end: Slot(start.0 + 1) }, next);
        }
        self.write(&cursor, keyspace)
    }

    /// A token's positions in the slots of a watch.
    pub(super) fn read(
        &self,
        text: &str,
        keyspace: KeyspaceId,
        slots: SlotRange,
    ) -> Result<Cursor, ServiceError> {
        let problem = match parse(text) {
            None => "is damaged, or is not a watch's",
            Some(token) if token.cluster != self.0 => "is from another cluster",
            Some(token) if token.keyspace != keyspace.0 => {
                "is from another keyspace, or a deleted one"
            }
            Some(token) => match cursor_of(&token, slots) {
                Some(cursor) => return Ok(cursor),
                None => "is from a watch of other keys",
            },
        };
        let message = format!(
            "the resume token {problem}: pass this watch's last token unchanged, or watch without one"
        );
        Err(ServiceError::invalid("token", "a token of this watch", &message))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::cursor::tests::{cursor, slots},
        *,
    };

    #[test]
    fn a_token_is_accepted_only_whole_and_where_it_belongs() {
        let (issuer, id, all) = (Issuer::new("a"), KeyspaceId(3), slots(4, 12));
        let mut written = cursor(&[(4, 8, 1 << 40), (8, 12, 7)]);
        written.raise(slots(9, 10), Position { index: 7, place: 2 });
        let token = issuer.write(&written, id);
        assert_eq!(issuer.read(&token, id, all), Ok(written));
        assert_eq!(issuer.read(&token, id, slots(8, 9)), Ok(cursor(&[(8, 9, 7)])));
        let mut refused = vec![
            (Issuer::new("b").read(&token, id, all), "another cluster"),
            (issuer.read(&token, KeyspaceId(4), all), "another keyspace"),
            (issuer.read(&token, id, slots(4, 13)), "other keys"),
        ];
        for at in 0..token.len() {
            let mut changed = token.clone();
            changed.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
            refused.push((issuer.read(&changed, id, all), "damaged"));
            refused.push((issuer.read(&token[..at], id, all), "damaged"));
        }
        for (result, problem) in refused {
            assert!(result.unwrap_err().to_string().contains(problem), "{problem}");
        }
    }
}
