//! Runs the calls of `POST /batch`, and streams their answers in the order in which they end.
//!
//! The batch passes the checks like any request. Its handler only parses it, and returns the [`Batch`] in the
//! extensions of its answer. Each call then goes to its own handler.
//!
//! Invariants:
//! - A call has the batch's caller and keyspace, and its route needs the role that the batch was checked for.
//! - A call counts against all limits as a request of its own. The batch has paid for the first, and for
//!   the bytes of all.
//! - Like a single answer, those of admitted calls are delivered even if the credential is revoked meanwhile.
//! - Each call is a task, so a client that reads nothing cannot stall one that holds a lock or a permit.

mod wire;

use std::{net::IpAddr, sync::Arc, time::Instant};

use axum::{
    BoxError,
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::{Extensions, HeaderValue, Request, header};
use http_body_util::BodyExt;
use raft_kv_common::{
    bounds::Bound,
    trace::{TRACEPARENT, TRACESTATE},
};
use raft_kv_service::{Answers, EndUser, ServiceError};
use raft_lite::Tenant;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::sleep,
};

use super::{
    Account, REFUSAL_DELAY,
    auth::count_refusal,
    class::Class,
    error::ApiError,
    keyspace::Selection,
    refusal::{Reason, Refusal},
    stack::{Answering, Entrance, Handlers, Visitor},
    traced, web,
};

pub(crate) use wire::{Batch, MAX_BATCH_CALLS};

/// From this length on a body is sent as it is, and keeps its share of `answer-bytes`.
const LONG_BODY_BYTES: usize = 4 << 10;

/// The outcome of a batch's checks, which holds for all of its calls.
pub(super) struct Admitted {
    entrance: Arc<Entrance>,
    from: IpAddr,
    places: Arc<Semaphore>,
    keyspace: Selection,
    extensions: Extensions,
    traceparent: Option<HeaderValue>,
    tracestate: Vec<HeaderValue>,
}

impl Admitted {
    pub(super) fn new(visitor: &Visitor, head: &Request<()>, keyspace: &Selection) -> Arc<Self> {
        Arc::new(Admitted {
            entrance: Arc::clone(&visitor.entrance),
            from: visitor.address.ip(),
            places: Arc::clone(&visitor.batched),
            keyspace: keyspace.clone(),
            extensions: head.extensions().clone(),
            traceparent: head.headers().get(TRACEPARENT).cloned(),
            tracestate: head.headers().get_all(TRACESTATE).into_iter().cloned().collect(),
        })
    }

    /// Runs the calls that the batch's handler has parsed.
    pub(super) fn around(self: Arc<Self>, parsed: Answering, handlers: impl Handlers) -> Answering {
        Box::pin(async move {
            let (mut head, body) = parsed.await?.into_parts();
            let batch = head.extensions.remove::<Batch>().zip(self.entrance.stage.member());
            let Some((Batch { calls, bytes }, member)) = batch else {
                return Ok(Response::from_parts(head, body));
            };
            // It holds a place among the caller's streams.
            drop(body);
            let Ok(places) = Arc::clone(&self.places).try_acquire_many_owned(calls.len() as u32)
            else {
                let error = ServiceError::of_bound(Bound::MaxRequests);
                return Ok(ApiError::from(error).into_response());
            };
            let answers = member.admission.answers().clone();
            let mut running = Running { calls: JoinSet::new(), long_body: None, places, answers };
            for (place, call) in calls.into_iter().enumerate() {
                running.calls.spawn(Arc::clone(&self).run((place, call), bytes, handlers.clone()));
            }
            // The head leaves with the first answers, which saves a write.
            let first = running.next_piece().await;
            let rest = stream::unfold(running, |mut running| async {
                Some((running.next_piece().await?, running))
            });
            head.headers.remove(header::CONTENT_LENGTH);
            Ok(Response::from_parts(
                head,
                Body::from_stream(stream::iter(first).chain(rest.fuse())),
            ))
        })
    }

    async fn run(
        self: Arc<Self>,
        (place, mut call): (usize, Request<Bytes>),
        batch_bytes: usize,
        mut handlers: impl Handlers,
    ) -> Result<Answered, BoxError> {
        let class = Class::of(&call);
        let _held = match self.check(class, batch_bytes, place == 0) {
            Ok(held) => held,
            Err(refusal) => {
                sleep(REFUSAL_DELAY).await;
                return Ok((place, whole(refusal.into_response(class)).await?));
            }
        };
        call.extensions_mut().clone_from(&self.extensions);
        if let Some(parent) = &self.traceparent
            && !call.headers().contains_key(TRACEPARENT)
        {
            call.headers_mut().insert(TRACEPARENT, parent.clone());
            call.headers_mut().remove(TRACESTATE);
            for state in &self.tracestate {
                call.headers_mut().append(TRACESTATE, state.clone());
            }
        }
        let member = self.entrance.stage.member();
        let select = |call| self.keyspace.clone().serve(class, member, call, &mut handlers);
        let answering = traced::serve(class, call.map(Body::from), select);
        let answer = whole(answering.await?).await?;
        if let Some(account) = self.extensions.get::<Arc<Account>>() {
            account.charge(answer.body().len(), Instant::now());
        }
        Ok((place, answer))
    }

    /// Admits a call, and gives the places that it holds while it runs.
    fn check(
        &self,
        class: Class,
        batch_bytes: usize,
        is_paid: bool,
    ) -> Result<impl Send + use<>, Refusal> {
        let account = self.extensions.get::<Arc<Account>>();
        let stream = account.map(|account| account.open_stream()).transpose()?;
        if let Some(account) = account.filter(|_| !is_paid) {
            account.admit_call(batch_bytes, Instant::now())?;
        }
        if self.extensions.get::<Arc<EndUser>>().is_some() {
            web::check_route(class).inspect_err(count_refusal)?;
        }
        if !class.fits_batch {
            return Err(Refusal::new(Reason::Json(ApiError::bad_request(
                "a batch takes only /kv/KEY, /kv-atomic, /apply, /query without a wait, \
                 /objects/KEY/METHOD and /transact, all without /ks/NAME: send this call alone",
            ))));
        }
        Ok((stream, self.entrance.room.check(class, self.from, || Tenant::DEFAULT)?))
    }
}

/// A call's position and its answer.
type Answered = (usize, Response<Bytes>);

async fn whole(answer: Response) -> Result<Response<Bytes>, axum::Error> {
    let (head, body) = answer.into_parts();
    Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
}

/// The calls whose answers are unsent. Dropping it gives them up.
struct Running {
    calls: JoinSet<Result<Answered, BoxError>>,
    /// It follows the line that ended the last piece.
    long_body: Option<Bytes>,
    /// One of the connection's places for each call.
    places: OwnedSemaphorePermit,
    answers: Answers,
}

impl Running {
    /// Waits for an answer, and adds the others that are ready.
    async fn next_piece(&mut self) -> Option<Result<Bytes, BoxError>> {
        if let Some(body) = self.long_body.take() {
            return Some(Ok(body));
        }
        let (mut next, mut piece) = (Some(self.calls.join_next().await?), BytesMut::new());
        while let Some(ended) = next {
            let (place, answer) = match ended.map_err(BoxError::from).and_then(|ran| ran) {
                Ok(answered) => answered,
                Err(error) => return Some(Err(error)),
            };
            drop(self.places.split(1));
            wire::write_line(&mut piece, place, &answer);
            if answer.body().len() >= LONG_BODY_BYTES {
                self.long_body = Some(answer.into_body());
                break;
            }
            piece.extend_from_slice(answer.body());
            next = self.calls.try_join_next();
        }
        Some(Ok(self.answers.hold(piece.freeze())))
    }
}
