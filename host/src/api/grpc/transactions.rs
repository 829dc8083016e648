//! `raftkv.v1.Transactions`.

use std::sync::Arc;

use raft_kv_proto::{
    CALL_METADATA,
    v1::{self, transaction_call::Action as Proto, transactions_server},
};
use raft_kv_service::{Action, NamedCall, ObjectFront, ServiceError, Transactions, WriteOptions};
use tonic::{Request, Response, Status};

use super::{call_of, kv::once, objects, status::status_of};

type Answer = Result<Response<v1::TransactResponse>, Status>;

pub(super) struct TransactionsApi(pub(super) Arc<ObjectFront>);

#[raft_kv_macros::grpc_service]
impl transactions_server::Transactions for TransactionsApi {
    async fn transact(&self, request: Request<v1::TransactRequest>) -> Answer {
        // A program must not come to rely on a request that an older node would run without its condition.
        if let Some(place) =
            request.get_ref().calls.iter().position(|call| call.expect_exact.is_some())
        {
            let message = "`expect_exact` requires the method TransactExact";
            return Err(in_call(
                place,
                status_of(ServiceError::invalid("expect_exact", "absent", message)),
            ));
        }
        self.run(request).await
    }

    async fn transact_exact(&self, request: Request<v1::TransactRequest>) -> Answer {
        self.run(request).await
    }
}

impl TransactionsApi {
    async fn run(&self, request: Request<v1::TransactRequest>) -> Answer {
        let (call, asked) = (call_of(&request), request.into_inner());
        let calls = calls_of(asked.calls)?;
        let results = self.0.transact(&calls, WriteOptions { call, once: once(asked.once) }).await;
        let mut response = v1::TransactResponse::default();
        response.results = results.map_err(|failed| match failed.call {
            Some(place) if calls.get(place).and_then(NamedCall::method).is_some() => {
                in_call(place, objects::status(failed.error))
            }
            Some(place) => in_call(place, status_of(failed.error)),
            None => status_of(failed.error),
        })?;
        Ok(Response::new(response))
    }
}

fn calls_of(asked: Vec<v1::TransactionCall>) -> Result<Vec<NamedCall>, Status> {
    Transactions::check_size(asked.len(), 0).map_err(status_of)?;
    let calls = asked.into_iter().enumerate().map(|(place, call)| {
        let action = match (call.action, call.arguments.is_empty()) {
            (Some(Proto::Method(name)), _) => Action::Method(name, call.arguments.into()),
            (Some(Proto::Command(command)), true) => Action::Command(command),
            (Some(Proto::Query(query)), true) => Action::Query(query),
            _ => {
                let limit = "`method` with its `arguments`, `command` or `query`";
                let error = ServiceError::invalid("calls", limit, &format!("a call has {limit}"));
                return Err(in_call(place, status_of(error)));
            }
        };
        Ok(NamedCall::new(call.key, action, call.expect).expecting_exactly(call.expect_exact))
    });
    calls.collect()
}

fn in_call(place: usize, mut status: Status) -> Status {
    status.metadata_mut().insert(CALL_METADATA, place.into());
    status
}
