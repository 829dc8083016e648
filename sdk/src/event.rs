//! Events that are types instead of bytes.

use crate::{Buffer, Context, Encode, Failure, MAX_TOPIC_LEN, MAX_VALUE_LEN, codes};

/// A message for watchers, sent with [`Context::emit_event`].
///
/// ```
/// # #[cfg(feature = "json")]
/// # {
/// use raft_kv_sdk::{Context, Event, Failure, Json};
///
/// #[derive(serde::Serialize)]
/// struct Sold {
///     price: u64,
/// }
///
/// impl Event for Sold {
///     type Format = Json;
/// }
///
/// fn close(context: &Context<'_>) -> Result<(), Failure> {
///     context.emit_event(context.key(), &Sold { price: 12 })
/// }
/// # }
/// ```
pub trait Event: Sized {
    /// Its encoding: `Json`, `Prost`, or a format of one's own.
    type Format: Encode<Self>;
}

impl Context<'_> {
    /// Encodes an event and [emits](Self::emit) it.
    ///
    /// # Errors
    /// [`codes::UNWRITABLE`] if it cannot be encoded; [`codes::TOO_LONG`] if it or the topic is too long.
    pub fn emit_event<E: Event>(&self, topic: impl AsRef<[u8]>, event: &E) -> Result<(), Failure> {
        let (topic, mut data) = (topic.as_ref(), Buffer::new());
        E::Format::encode(event, &mut data)
            .map_err(|problem| Failure::new(codes::UNWRITABLE, format!("an event: {problem}")))?;
        for (part, len, max) in
            [("topic", topic.len(), MAX_TOPIC_LEN), ("data", data.len(), MAX_VALUE_LEN)]
        {
            if len > max {
                let message = format!("an event's {part} has {len} bytes; the limit is {max}");
                return Err(Failure::new(codes::TOO_LONG, message));
            }
        }
        self.emit(topic, &data);
        Ok(())
    }
}
