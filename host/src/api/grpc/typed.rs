//! The services of plugins, `raftkv.ks.KEYSPACE.TYPE`. A call is that of `Objects.Call` in another encoding.

use std::{future::poll_fn, sync::Arc};

use axum::{extract::Request, response::Response};
use bytes::Bytes;
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_interface::generate::protobuf::{BadRequest, keyspace_of};
use raft_kv_proto::{
    MAX_MESSAGE_ITEMS, status_with_detail,
    v1::{self, error_detail::Detail},
};
use raft_kv_service::{Answers, CallOptions, MethodCall, ServiceError, WriteOptions};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{
    call_of,
    framing::{Messages, unary_response},
    kv::{consistency, once},
    objects::status,
    status::unknown_method,
    watch::refusal,
};
use crate::{
    api::{Parts, idempotency},
    ingress::PREFIX_BYTES,
};

/// A longer message is translated on a helper thread.
const SHORT_BYTES: usize = 16 << 10;

pub(super) async fn serve(parts: Arc<Parts>, request: Request) -> Response {
    call(&parts, request).await.map_or_else(refusal, unary_response)
}

async fn call(parts: &Parts, request: Request) -> Result<Bytes, Status> {
    let (head, body) = request.into_parts();
    let (_, path) = keyspace_of(&head.uri.path()[1..]).ok_or_else(unknown_method)?;
    let token = idempotency::key_in(&head.headers).map_err(status)?.map(str::to_owned);
    let metadata = MetadataMap::from_headers(head.headers);
    let call = call_of(&tonic::Request::from_parts(metadata, head.extensions, ()));

    let mut messages = Messages::<()>::new(body, parts.admission.limits().message_bytes());
    let message = poll_fn(|context| messages.poll_bytes(context)).await;
    let message = message.ok_or_else(|| Status::invalid_argument("the call has no message"))??;
    drop(messages);
    // The key and the options have this message's numbers.
    let asked = v1::CallObjectRequest::decode(&message[..]).map_err(|_| malformed())?;
    let key = asked.key.as_bytes();

    let schema = parts.objects.grpc_schema(key, call).await.map_err(status)?;
    let rpc = path.split_once('/').and_then(|(service, name)| schema.rpc(service, name));
    let rpc = Arc::clone(rpc.ok_or_else(|| {
        let advice = "reflection lists the ones it has";
        Status::unimplemented(format!("the plugin has no method {path:.300}: {advice}"))
    })?);
    drop(head.uri);

    let (length, most) = (message.len(), parts.admission.limits().command_bytes());
    let read = {
        let (schema, rpc) = (Arc::clone(&schema), Arc::clone(&rpc));
        move || schema.arguments(&rpc, &message, most, MAX_MESSAGE_ITEMS)
    };
    let arguments = translate(parts, call, length, read).await.map_err(status)?;
    let arguments = arguments.map_err(|fault| bad_request(fault, most))?;

    let of_token = |token: String| parts.router.once_of_token(call.keyspace, key, token.as_bytes());
    let once = once(asked.once).map(Ok).or_else(|| token.map(of_token));
    let options = WriteOptions { call, once: once.transpose().map_err(status)? };
    let method = MethodCall {
        key,
        method: rpc.method(),
        arguments: &arguments,
        consistency: consistency(asked.consistency).map_err(status)?,
        only_reads: false,
    };
    let result = parts.objects.call(method, options).await.map_err(|error| match error {
        ServiceError::InvalidArgument { field, .. }
            if field == "sequence" && asked.once.is_none() =>
        {
            let message =
                "the idempotency-key was used for another write of this key: nothing was done";
            status(ServiceError::invalid("idempotency-key", "one for each write", message))
        }
        error => status(error),
    })?;
    drop(arguments);

    let (length, is_query, answers) =
        (result.len(), rpc.is_query(), parts.admission.answers().clone());
    let write = move || {
        let mut frame = Vec::with_capacity(length + 32);
        frame.extend([0; PREFIX_BYTES]);
        schema.response(&rpc, &result, &mut frame)?;
        let length = u32::try_from(frame.len() - PREFIX_BYTES).expect("it is far below 4 GiB");
        frame[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(Answers::keep_room_during(|| {
            drop(result);
            answers.hold(frame.into_boxed_slice().into())
        }))
    };
    match translate(parts, call, length, write).await {
        Ok(frame) => frame.map_err(|problem: String| unfit_result(&problem, is_query)),
        Err(error) if is_query => Err(status(error)),
        // Any other error would say that the command had no effect.
        Err(error) => Err(status(ServiceError::OutcomeUnknown { reason: error.to_string() })),
    }
}

async fn translate<T: Send + 'static>(
    parts: &Parts,
    call: CallOptions,
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServiceError> {
    if bytes <= SHORT_BYTES { Ok(work()) } else { Box::pin(parts.objects.aside(call, work)).await }
}

/// With the code that gRPC prescribes.
fn malformed() -> Status {
    Status::internal("the message is not valid Protobuf")
}

fn bad_request(fault: BadRequest, most_bytes: usize) -> Status {
    let beyond = |bound: Bound, limit: String| {
        let message = bound.refusal(&format!("the arguments are too large: send {limit}"));
        ServiceError::invalid("arguments", &limit, &message)
    };
    status(match fault {
        BadRequest::TooLong => {
            beyond(Bound::ValueBytes, format!("at most {most_bytes} bytes, counted as JSON"))
        }
        BadRequest::TooManyItems => {
            beyond(Bound::MessageItems, format!("at most {MAX_MESSAGE_ITEMS} fields and items"))
        }
        BadRequest::Field(message) => ServiceError::invalid("arguments", "the method's", &message),
        _ => return malformed(),
    })
}

fn unfit_result(problem: &str, is_query: bool) -> Status {
    let text =
        format!("the result cannot be sent as protobuf: {problem}; Objects.Call gives it as JSON");
    if is_query {
        return Status::internal(text);
    }
    let detail = Detail::AnswerNotKept(v1::AnswerNotKept::default());
    status_with_detail(Code::DataLoss, format!("the command took effect, but {text}"), detail)
}
