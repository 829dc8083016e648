//! `raftkv.v1.Objects`.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_proto::{
    message,
    object::TYPE_METADATA,
    v1::{self, objects_server::Objects},
};
use raft_kv_service::{
    HistoryFront, ListRequest, MethodCall, ObjectFront, ServiceError, ShowRequest, WriteOptions,
};
use tonic::{
    Code, Request, Response, Status,
    metadata::{AsciiMetadataValue, MetadataMap},
};

use super::{
    call_of,
    kv::{consistency, once},
    status::status_of,
};
use crate::api::audit;

pub(super) struct ObjectsApi(pub(super) Arc<ObjectFront>, pub(super) Arc<HistoryFront>);

#[raft_kv_macros::grpc_service]
impl Objects for ObjectsApi {
    async fn call(
        &self,
        request: Request<v1::CallObjectRequest>,
    ) -> Result<Response<v1::CallObjectResponse>, Status> {
        let (call, asked) = (call_of(&request), request.into_inner());
        let method = MethodCall {
            key: asked.key.as_bytes(),
            method: &asked.method,
            arguments: asked.arguments.as_bytes(),
            consistency: consistency(asked.consistency).map_err(status_of)?,
            only_reads: false,
        };
        let result = self.0.call(method, WriteOptions { call, once: once(asked.once) }).await;
        Ok(Response::new(message!(v1::CallObjectResponse { result: json(result)? })))
    }

    async fn list(
        &self,
        request: Request<v1::ListObjectsRequest>,
    ) -> Result<Response<v1::ListObjectsResponse>, Status> {
        let of_type = OfType::of(request.metadata());
        let (call, asked) = (call_of(&request), request.into_inner());
        let list = ListRequest {
            prefix: asked.prefix.as_bytes(),
            after: asked.cursor.as_bytes(),
            limit: limit(asked.limit),
            consistency: consistency(asked.consistency).map_err(status_of)?,
        };
        let page = self.0.list_of(of_type.name().as_deref(), list, call).await.map_err(status)?;
        let cursor = page.keys.last().filter(|_| page.more).cloned().unwrap_or_default();
        of_type.answer(Ok(message!(v1::ListObjectsResponse {
            keys: Vec::from_iter(page.keys),
            cursor
        })))
    }

    async fn show(
        &self,
        request: Request<v1::ShowObjectRequest>,
    ) -> Result<Response<v1::ShowObjectResponse>, Status> {
        let of_type = OfType::of(request.metadata());
        let (call, asked) = (call_of(&request), request.into_inner());
        let show = ShowRequest {
            key: asked.key.as_bytes(),
            table: Some(&*asked.table).filter(|table| !table.is_empty()),
            cursor: &asked.cursor,
            limit: limit(asked.limit),
            consistency: consistency(asked.consistency).map_err(status_of)?,
        };
        let state = json(self.0.show_of(of_type.name().as_deref(), show, call).await);
        of_type.answer(state.map(|state| message!(v1::ShowObjectResponse { state })))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteObjectRequest>,
    ) -> Result<Response<v1::DeleteObjectResponse>, Status> {
        let in_metadata = OfType::of(request.metadata()).name();
        let (call, asked) = (call_of(&request), request.into_inner());
        // A caller who names the type as for `Show` must not delete an object of the main type.
        let of = Some(asked.object_type).filter(|name| !name.is_empty()).or(in_metadata);
        audit::describe(&format!("{:.128} {:.256}", of.as_deref().unwrap_or("object"), asked.key));
        let options = WriteOptions { call, once: once(asked.once) };
        let mut response = v1::DeleteObjectResponse::default();
        response.more =
            self.0.delete(of.as_deref(), asked.key.as_bytes(), options).await.map_err(status)?;
        Ok(Response::new(response))
    }

    async fn restore(
        &self,
        request: Request<v1::RestoreObjectRequest>,
    ) -> Result<Response<v1::RestoreObjectResponse>, Status> {
        let in_metadata = OfType::of(request.metadata()).name();
        let (call, mut asked) = (call_of(&request), request.into_inner());
        if asked.object_type.is_empty() {
            asked.object_type = in_metadata.unwrap_or_default();
        }
        let noun = if asked.object_type.is_empty() { "object" } else { asked.object_type.as_str() };
        let mode = if asked.dry_run { " (dry run)" } else { "" };
        audit::describe(&format!("{noun:.128} {:.256}{mode}", asked.key));
        let options = WriteOptions { call, once: once(asked.once.take()) };
        self.0.restore(&self.1, asked, options).await.map(Response::new).map_err(status)
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeObjectsRequest>,
    ) -> Result<Response<v1::DescribeObjectsResponse>, Status> {
        let (_, described) = self.0.describe(None, call_of(&request)).await.map_err(status)?;
        Ok(Response::new(message!(v1::DescribeObjectsResponse {
            interface: described.json.clone(),
            plugin: described.plugin.clone(),
            version: described.version.clone(),
        })))
    }
}

/// The object type in a request's metadata.
struct OfType(Option<AsciiMetadataValue>);

impl OfType {
    fn of(metadata: &MetadataMap) -> Self {
        Self(metadata.get(TYPE_METADATA).cloned())
    }

    fn name(&self) -> Option<String> {
        self.0.as_ref().map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned())
    }

    /// A response or an error that repeats the type.
    fn answer<T>(self, outcome: Result<T, Status>) -> Result<Response<T>, Status> {
        let mut response = outcome.map(Response::new);
        if let Some(name) = self.0 {
            let metadata =
                response.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
            metadata.insert(TYPE_METADATA, name);
        }
        response
    }
}

fn limit(asked: u32) -> Option<u64> {
    (asked > 0).then_some(asked.into())
}

fn json(reply: Result<Bytes, ServiceError>) -> Result<String, Status> {
    let malformed = |_| ServiceError::Internal("the plugin's answer is not UTF-8".to_owned());
    reply.and_then(|bytes| String::from_utf8(bytes.into()).map_err(malformed)).map_err(status)
}

/// A method's error gets the code of its kind, and keeps its detail.
pub(super) fn status(error: ServiceError) -> Status {
    let Some(refusal) = error.object_error() else { return status_of(error) };
    let code = match refusal.status {
        400 => Code::InvalidArgument,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        409 => Code::AlreadyExists,
        412 => Code::FailedPrecondition,
        429 => Code::ResourceExhausted,
        _ => Code::Internal,
    };
    let plain = status_of(error.clone());
    let detail = raft_kv_proto::detail_of(&plain);
    detail.map_or(plain, |detail| raft_kv_proto::status_with_detail(code, refusal.message, detail))
}
