//! Every gRPC error has a detail, and is small enough for any client.

use raft_kv_proto::{
    message,
    v1::{
        DeleteShardRequest, IncrementRequest, PutRequest, StatusRequest, UploadPluginRequest,
        error_detail::Detail,
    },
};
use raft_kv_tests::{grpc, shared_node};
use tonic::Code;

#[tokio::test]
async fn an_error_that_quotes_a_long_name_is_shortened_and_the_connection_goes_on() {
    let node = shared_node();
    let mut admin = grpc::admin(node.channel().await);
    for shard in ["x".repeat(20_000), "é".repeat(3_000)] {
        let request = message!(DeleteShardRequest { shard });
        let status = admin.delete_shard(request).await.unwrap_err();
        assert!(matches!(grpc::detail(&status), Detail::NotFound(_)), "{status:?}");
        assert!(status.message().len() + status.details().len() < 6 << 10);
    }
    admin.status(StatusRequest::default()).await.unwrap();
}

#[tokio::test]
async fn a_plugins_refusal_is_a_failed_precondition_whatever_its_code() {
    let node = shared_node();
    let mut kv = grpc::kv(node.channel().await);
    let put = message!(PutRequest { key: "errors/text".into(), value: "v".into() });
    kv.put(put.clone()).await.unwrap();
    let mismatch =
        kv.put(message!(PutRequest { expected_version: Some(0), ..put })).await.unwrap_err();
    let increment = message!(IncrementRequest { key: "errors/text".into(), delta: 1, once: None });
    let no_number = kv.increment(increment).await.unwrap_err();
    for (status, code) in [(mismatch, 1), (no_number, 5)] {
        assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
        assert!(matches!(grpc::detail(&status), Detail::PluginError(e) if e.code == code));
    }
}

#[tokio::test]
async fn an_upload_that_is_too_long_is_told_the_limit_of_modules() {
    let node = shared_node();
    let request = message!(UploadPluginRequest { module: vec![0; 20 << 20].into() });
    let status = grpc::admin(node.channel().await).upload_plugin(request).await.unwrap_err();
    let Detail::InvalidArgument(invalid) = grpc::detail(&status) else { panic!("{status:?}") };
    assert_eq!(invalid.field, "module");
    assert_eq!(invalid.limit, "at most 16777216 bytes");
}

#[test]
fn errors_from_before_a_handler_runs_have_a_message_and_a_detail() {
    let node = shared_node();
    let headers = [("content-type", "application/grpc")];
    // The last call lacks its message.
    for (path, code) in
        [("/no.Such/Service", "12"), ("/raftkv.v1.Kv/Nothing", "12"), ("/raftkv.v1.Kv/Put", "13")]
    {
        let answer = node.http().request_with_headers("POST", path, &headers, &[]).unwrap();
        assert_eq!(answer.header("grpc-status"), Some(code), "{path}");
        assert!(answer.header("grpc-message").is_some(), "{path}");
        assert!(answer.header("grpc-status-details-bin").is_some(), "{path}");
    }
}

#[test]
fn a_get_whose_message_is_compressed_malformed_or_cut_off_is_refused() {
    let node = shared_node();
    let headers = [("content-type", "application/grpc")];
    let bodies: [&[u8]; 3] =
        [&[1, 0, 0, 0, 3, 10, 1, b'k'], &[0, 0, 0, 0, 1, 255], &[0, 0, 0, 0, 4, 10, 1, b'k']];
    for body in bodies {
        let answer =
            node.http().request_with_headers("POST", "/raftkv.v1.Kv/Get", &headers, body).unwrap();
        assert_eq!(answer.header("grpc-status"), Some("13"), "{body:?}");
        assert!(answer.header("grpc-status-details-bin").is_some(), "{body:?}");
    }
}

#[tokio::test]
async fn there_is_no_operation_0() {
    let node = shared_node();
    let request = message!(raft_kv_proto::v1::OperationRequest { id: 0, timeout_ms: 0 });
    let status = grpc::admin(node.channel().await).operation(request).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
}
