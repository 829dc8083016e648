//! The way from a stream's handler to its connection.

use prost::Message;
use tonic::Status;

/// Takes the responses of a stream.
///
/// Many streams can share a response's values, so it must be encoded only once it has room.
pub trait Sink: Send {
    /// Returns once the connection has taken the response. An error ends the stream.
    fn send(
        &mut self,
        response: impl Message + 'static,
    ) -> impl Future<Output = Result<(), Status>> + Send {
        let whole = Part::whole(&response);
        self.send_part(response, whole, ())
    }

    /// The same for a part of a response. `guard` is dropped with `fields`, before the client is waited for.
    fn send_part(
        &mut self,
        fields: impl Message + 'static,
        part: Part,
        guard: impl Send + 'static,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The place of a part in its response.
///
/// A response in several parts ends with its only list. Each part has some of the items, and the first one
/// also has all other fields.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Part {
    /// For the first part, the encoded length of the whole response.
    pub length: Option<usize>,
    /// Whether it ends the response.
    pub is_last: bool,
}

impl Part {
    pub(crate) fn whole(response: &impl Message) -> Self {
        Part { length: Some(response.encoded_len()), is_last: true }
    }
}
