//! Another cluster at the addresses that a routing table names, as it is behind a port forward.

use std::{fs, time::Duration};

use raft_kv_client::{Error, Operation, RaftKVClient};
use raft_kv_proto::{
    CLUSTER_METADATA, message,
    v1::{OtherCluster, PutRequest, error_detail::Detail},
};
use raft_kv_tests::{Node, NodeOptions, cli, eventually, grpc, shared_node};
use tonic::{Code, Request};

/// A cluster of two nodes whose routing table names the addresses of `others`; they themselves
/// reach each other all the same.
fn cluster_that_names(others: &[Node; 2]) -> [Node; 2] {
    let mut nodes = [1, 2].map(|number| {
        let options = NodeOptions::new().shards(4);
        options.arg("--node-id").arg(format!("node{number}")).create()
    });
    let list = format!("node1={},node2={}", others[0].address(), others[1].address());
    let addresses = [nodes[0].address(), nodes[1].address()];
    for (node, other) in nodes.iter_mut().zip(others) {
        node.add_argument("--advertise");
        node.add_argument(other.address().to_string());
        let file = node.folder().join("peers.toml");
        let peers =
            format!("[peers]\nnode1 = \"{}\"\nnode2 = \"{}\"\n", addresses[0], addresses[1]);
        fs::write(&file, peers).unwrap();
        for argument in ["--cluster", &list, "--config", file.to_str().unwrap()] {
            node.add_argument(argument);
        }
        node.launch();
    }
    nodes.iter_mut().for_each(Node::wait_until_ready);
    nodes
}

fn keys_in(node: &Node) -> usize {
    let answer = node.http().get("/kv?limit=1000").unwrap().json();
    answer["pairs"].as_array().unwrap_or_else(|| panic!("{answer}")).len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_forward_never_leads_into_the_cluster_at_the_same_addresses() {
    let others = [Node::start(), Node::start()];
    let mut nodes = cluster_that_names(&others);
    for n in 0..24 {
        let ran = cli::run(&nodes[0].endpoint(), ["put", &format!("cli {n}"), "v"]);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }
    let client = RaftKVClient::new(nodes[0].endpoint()).await.unwrap();
    for n in 0..24 {
        client.put(format!("library {n}"), "v").await.unwrap();
        assert_eq!(client.get(format!("library {n}")).await.unwrap().unwrap(), "v");
    }
    let large = vec![b'x'; 300 << 10];
    client.put("large", large).await.unwrap();
    let puts = (0..24).map(|n| Operation::put(format!("batch {n}"), "v"));
    for outcome in client.batch(puts).await.unwrap() {
        outcome.unwrap();
    }
    assert_eq!(client.scan("").collect().await.unwrap().len(), 73);
    assert_eq!(client.admin().cluster().await.unwrap().nodes.len(), 2);
    assert_eq!(others.each_ref().map(keys_in), [0, 0]);
    assert_eq!(nodes.each_ref().map(keys_in), [73, 73]);

    // Another cluster takes over the endpoint, and the client reports that promptly.
    nodes.iter_mut().for_each(Node::kill);
    let [node, _] = &mut nodes;
    fs::remove_dir_all(node.data_dir()).unwrap();
    node.remove_last_arguments(6);
    node.restart();
    let started = std::time::Instant::now();
    // A write on the connection to the killed node would be in doubt. A read finds that one broken.
    eventually("the client to reach the new cluster", Duration::from_secs(5), async || {
        matches!(client.get("lost").await, Err(Error::OtherCluster { .. })).then_some(())
    })
    .await;
    let error = client.put("lost", "v").await.unwrap_err();
    assert!(matches!(error, Error::OtherCluster { .. }), "{error:?}");
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert_eq!(keys_in(node), 0);
}

#[tokio::test]
async fn what_is_meant_for_another_cluster_is_refused_and_has_no_effect() {
    let node = shared_node();
    let own = node.status()["cluster_id"].as_str().unwrap().to_owned();
    let mut kv = grpc::kv(node.channel().await);
    let mut put = async |key: &'static str, cluster: Option<&str>| {
        let mut put = Request::new(message!(PutRequest { key: key.into() }));
        if let Some(id) = cluster {
            put.metadata_mut().insert(CLUSTER_METADATA, id.parse().unwrap());
        }
        kv.put(put).await
    };
    let refused = put("elsewhere/grpc", Some("other")).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let expected = message!(OtherCluster { cluster_id: own.clone(), node: "node1".into() });
    assert_eq!(grpc::detail(&refused), Detail::OtherCluster(expected));
    put("elsewhere/own", Some(&own)).await.unwrap();
    put("elsewhere/any", None).await.unwrap();

    // A connection may end with a refusal.
    let put = |key: &str, cluster: &str| {
        let headers = [(CLUSTER_METADATA, cluster)];
        let path = format!("/kv/elsewhere%2F{key}");
        node.http().request_with_headers("PUT", &path, &headers, b"v").unwrap()
    };
    let refused = put("http", "other");
    assert_eq!((refused.status, refused.error().0.as_str()), (421, "other_cluster"));
    assert_eq!(put("own", &own).status, 200);
    let kept = node.client().await.scan("elsewhere/").collect().await.unwrap();
    assert_eq!(kept.len(), 2, "{kept:?}");
}
