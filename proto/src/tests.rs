//! A server that was written before its service gained methods.

use tonic::{Code, Request, Response, Result, codegen::tokio_stream};

use crate::v1::{self, admin_server::Admin};

struct Older;

#[tonic::async_trait]
impl Admin for Older {
    type ReadShardStream = tokio_stream::Empty<Result<v1::ReadShardResponse>>;

    async fn read_shard(
        &self,
        _: Request<v1::ReadShardRequest>,
    ) -> Result<Response<Self::ReadShardStream>> {
        Ok(Response::new(tokio_stream::empty()))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>> {
        Ok(Response::new(v1::StatusResponse::default()))
    }
}

#[tokio::test]
async fn a_server_answers_unimplemented_for_the_methods_that_it_lacks() {
    assert!(Older.status(Request::new(v1::StatusRequest::default())).await.is_ok());
    let refused = Older.grant(Request::new(v1::GrantRequest::default())).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);
}
