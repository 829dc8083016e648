//! Transactions of objects, through the Rust stub and the command line.

use raft_kv_tests::{Node, cli};

use super::{Language, client, deploy_seats, stub};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn seats_of_many_shows_are_held_together_or_not_at_all() {
    let node = Node::start();
    deploy_seats(Language::Rust, &node.endpoint());
    let seats = node.client().await.keyspace("seats");
    let shard = seats.admin().keyspace("seats").await.unwrap().shards.remove(0);
    client(&node.endpoint(), &format!("shard split {shard} --into {shard},half"));
    // The stub may have a client of its own.
    let shows = stub::Objects::new(&node.client().await.keyspace("seats"));
    let hold = |show: u32| shows.calls(show.to_string()).hold("A7", "ada", None).unwrap();

    let mut transaction = seats.transaction();
    let token = transaction.add(hold(6));
    let taken = transaction.add(shows.calls("6").taken().unwrap());
    let results = transaction.commit().await.unwrap();
    assert_eq!(results.get(taken).unwrap(), ["A7"]);
    shows.at("6").confirm("A7", &results.get(token).unwrap()).await.unwrap();

    let mut transaction = seats.transaction();
    let holds = Vec::from_iter((0..10).map(|show| transaction.add(hold(show))));
    let failed = transaction.commit().await.unwrap_err();
    assert_eq!(failed.call, Some(holds[6].position()));
    assert_eq!(stub::Error::Client(failed.error).name(), Some(stub::ErrorName::Taken));
    assert_eq!(shows.untyped().keys("", "", 100).await.unwrap().keys, ["6"]);

    let transact = |last| {
        let first = r#"1 hold seat=7 who="Ada Lovelace" seconds=600"#;
        cli::run(&node.endpoint(), ["--keyspace", "seats", "transact", first, "6 sold", last])
    };
    let failed = transact("6 hold seat=A7 who=bob");
    let said =
        "error: the call at position 2 (`6 hold seat=A7 who=bob`) failed: A7 is taken (taken)";
    assert_eq!((failed.code, failed.stderr.trim()), (4, said));
    let done = transact(r#"1 guest {"seat": "7"}"#);
    assert!(done.text().ends_with("\n1\n\"Ada Lovelace\"\n"), "{}{}", done.text(), done.stderr);
}
