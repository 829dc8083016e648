//! Lets a handler answer before it has read the body. The rest is then drained in the background, because
//! many clients listen only once they have sent it, and the connection stays usable.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::{Body, BodyDataStream, HttpBody};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::runtime::Handle;

use super::{Arriving, Sequel};
use crate::ingress::refusal::discard;

/// An admitted body is drained up to this length, as long as it keeps its pace.
const DRAINED_BYTES: usize = 256 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The client waits for `100 Continue`, which the first read sends.
    Withheld,
    Coming,
    /// The handler has dropped the body, which needs no more room.
    Draining,
    /// The body exceeded the budget or arrived too slowly. Further bytes are dropped.
    Refused,
    Ended,
}

/// The rest of a body. None only while it is dropped.
pub(super) struct Unread(pub(super) Option<(Arriving, BodyDataStream)>);

impl Drop for Unread {
    fn drop(&mut self) {
        let Some((mut arriving, mut body)) = self.0.take() else { return };
        let is_grpc_stream = arriving.messages.is_some() && arriving.sequel == Sequel::Watched;
        // The body keeps its place among `max-requests`, which bounds these tasks.
        if is_grpc_stream || arriving.place.is_none() {
            return;
        }
        match arriving.progress {
            Progress::Withheld | Progress::Ended => return,
            Progress::Coming => arriving.progress = Progress::Draining,
            Progress::Draining | Progress::Refused => {}
        }
        arriving.release();
        let Ok(runtime) = Handle::try_current() else { return };
        runtime.spawn(async move {
            // Once it has answered, hyper ends a body of a declared length only with the next request.
            while arriving.progress == Progress::Draining
                && arriving.come <= DRAINED_BYTES
                && !body.is_end_stream()
            {
                arriving.receive(&mut body).await;
            }
            if arriving.progress == Progress::Refused {
                discard(Body::new(body)).await;
            }
        });
    }
}

/// A body that tells its declared length, so that a handler can refuse it unread.
pub(super) struct Declared {
    pub(super) body: Body,
    /// Bytes that were declared and have not come.
    pub(super) missing: u64,
}

impl HttpBody for Declared {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context).map_ok(|frame| {
            let length = frame.data_ref().map_or(0, Bytes::len);
            self.missing = self.missing.saturating_sub(length as u64);
            frame
        })
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        hint.set_lower(self.missing);
        hint
    }
}
