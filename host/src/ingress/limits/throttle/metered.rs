//! Bodies whose bytes are charged to a caller.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use super::account::{Account, Place};

/// The body of a request or of an answer. The frames of an answer after its first wait while the
/// caller is in debt: a scan is one request, however much it returns.
pub(super) struct Metered {
    body: Body,
    /// None if its bytes are not counted.
    account: Option<Arc<Account>>,
    /// The request keeps its place among the caller's streams until both its body and its answer have ended.
    _stream: Arc<Place>,
    is_answer: bool,
    has_begun: bool,
    delayed: Option<(Pin<Box<Sleep>>, Frame<Bytes>)>,
}

impl Metered {
    pub(super) fn request(body: Body, account: Option<Arc<Account>>, stream: Arc<Place>) -> Self {
        Metered {
            body,
            account,
            _stream: stream,
            is_answer: false,
            has_begun: false,
            delayed: None,
        }
    }

    pub(super) fn answer(body: Body, account: Option<Arc<Account>>, stream: Arc<Place>) -> Self {
        Metered { is_answer: true, ..Metered::request(body, account, stream) }
    }
}

impl HttpBody for Metered {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        loop {
            if let Some((delay, _)) = &mut this.delayed {
                ready!(delay.as_mut().poll(context));
                return Poll::Ready(this.delayed.take().map(|(_, frame)| Ok(frame)));
            }
            let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            let (Some(account), Some(data)) = (&this.account, frame.data_ref()) else {
                return Poll::Ready(Some(Ok(frame)));
            };
            let debt = account.charge(data.len(), Instant::now());
            let may_wait = mem::replace(&mut this.has_begun, true) && this.is_answer;
            match debt.filter(|_| may_wait) {
                Some(debt) => this.delayed = Some((Box::pin(sleep(debt)), frame)),
                None => return Poll::Ready(Some(Ok(frame))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.delayed.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.delayed.is_some() { SizeHint::new() } else { self.body.size_hint() }
    }
}
