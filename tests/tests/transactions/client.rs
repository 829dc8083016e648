//! The Rust client and the command line. Their calls of objects are in the suite `tools`.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use raft_kv_client::{Call, Error, RaftKVClient};
use raft_kv_tests::{Node, cli};
use serde_json::json;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};

use crate::fixture::{create_keyspace, key_in, run};

const FREE: &str = r#"{"holder":null}"#;

/// A key in each of two shards.
fn two_keys(prefix: &str) -> [String; 2] {
    [key_in(14, prefix), key_in(1, prefix)]
}

fn number(value: &Option<Bytes>) -> i64 {
    value.as_ref().map_or(0, |value| str::from_utf8(value).unwrap().parse().unwrap())
}

async fn values(client: &RaftKVClient, keys: &[String]) -> Vec<Option<Bytes>> {
    let found = client.read_many(keys).await.unwrap();
    found.into_iter().map(|found| Some(found?.value)).collect()
}

fn transfer(values: &mut [Option<Bytes>]) -> Result<(), Error> {
    let (from, to) = (number(&values[0]), number(&values[1]));
    assert_eq!(from + to, 0, "a read has seen a part of a transfer");
    values.clone_from_slice(&[from - 1, to + 1].map(|sum| Some(sum.to_string().into())));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_over_two_shards_lose_no_write() {
    let node = Node::start();
    create_keyspace(&node, "bank", "kv", 2);
    let (client, keys) = (node.client().await.keyspace("bank"), two_keys("account"));
    let transfers = (0..8).map(|_| {
        let (client, keys) = (client.clone(), keys.clone());
        tokio::spawn(async move { client.update(&keys, transfer).await.unwrap() })
    });
    join_all(transfers).await.into_iter().for_each(Result::unwrap);
    assert_eq!(values(&client, &keys).await, [Some("-8".into()), Some("8".into())]);
    let [ada, bob] = &keys;
    let listed = run(&node, &format!("--keyspace bank get-many {bob} none {ada}"));
    assert_eq!(listed, format!("{bob}\t8\nnone\n{ada}\t-8\n"));

    let twice = client.update([ada, ada], transfer).await;
    assert!(matches!(twice, Err(Error::InvalidArgument { .. })), "{twice:?}");
    let refuse = |values: &mut [Option<Bytes>]| {
        values.fill(None);
        Err::<(), Box<dyn std::error::Error>>("no funds".into())
    };
    assert_eq!(client.update(&keys, refuse).await.unwrap_err().to_string(), "no funds");

    client.put_with_ttl(ada, "old", Duration::from_secs(600)).await.unwrap();
    let shift = |values: &mut [Option<Bytes>]| {
        values[0] = values[1].take();
        Ok::<_, Error>(())
    };
    client.update(&keys, shift).await.unwrap();
    assert_eq!(values(&client, &keys).await, [Some("8".into()), None]);
    assert!(client.get_with_version(ada).await.unwrap().unwrap().ttl.is_some());

    // A key that was absent, and is only read, appears before the write.
    let mut runs = 0;
    let copy = |values: &mut [Option<Bytes>]| {
        runs += 1;
        if runs == 1 {
            run(&node, &format!("--keyspace bank put {bob} 3"));
        }
        values[0] = values[1].clone();
        Ok::<_, Error>(runs)
    };
    assert_eq!(client.update(&keys, copy).await.unwrap(), 2);
    assert_eq!(values(&client, &keys).await, [Some("3".into()), Some("3".into())]);
}

fn holder(lock: &str) -> String {
    format!(r#"{{"op": "holder", "lock": "{lock}"}}"#)
}

fn acquisition(lock: &str) -> String {
    format!(r#"{{"op": "acquire", "lock": "{lock}", "owner": "ada", "ttl_ms": 600000}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_any_plugin_take_effect_together_and_once() {
    let node = Node::start();
    create_keyspace(&node, "locks", "lock", 2);
    let (client, [high, low]) = (node.client().await.keyspace("locks"), two_keys("door"));
    let acquire = |key: &String| Call::command(key, acquisition(key));
    for (rest, position, said) in [
        (vec![Call::command(&low, "nonsense")], Some(1), "refused the command"),
        (vec![acquire(&low), Call::query(&low, holder(&low)).expecting(FREE)], Some(2), "`expect`"),
        (
            vec![client.keyspace("default").objects().prepare("k", "m", "")],
            Some(1),
            "keyspace default",
        ),
        (vec![Call::query(&low, holder(&low)); 128], None, "129 calls"),
        (vec![Call::command(&low, vec![0; 1 << 20]); 8], None, "split it"),
    ] {
        let failed = client.transact([vec![acquire(&high)], rest].concat()).await.unwrap_err();
        assert!(failed.call == position && failed.to_string().contains(said), "{failed}");
        assert!(!failed.error.may_have_taken_effect(), "{failed}");
        let holders = client.transact([&high, &low].map(|key| Call::query(key, holder(key))));
        assert_eq!(holders.await.unwrap(), [FREE; 2]);
    }

    let (relay, lost) = lose_first_answer(node.address(), b"expires_ms").await;
    let relayed = RaftKVClient::builder().endpoints(relay).keyspace("locks").direct(false);
    let mut transaction = relayed.connect().await.unwrap().transaction();
    // A second run would fail here.
    transaction.add(Call::query(&low, holder(&low)).expecting(FREE));
    transaction.add(acquire(&low));
    let lease = transaction.add(acquire(&high).decoded_by(|json| String::from_utf8(json.into())));
    let lease = tokio::spawn(transaction.commit()).await.unwrap().unwrap().get(lease).unwrap();
    assert_eq!(lost.len(), 1);
    assert_eq!(
        client.query(&high, holder(&high)).await.unwrap(),
        format!(r#"{{"holder":{lease}}}"#)
    );

    the_command_line_names_a_failed_call(&node);
}

fn the_command_line_names_a_failed_call(node: &Node) {
    let (high, low) = (key_in(13, "gate"), key_in(2, "gate"));
    let lines = format!(
        "\u{feff}# A comment\r\n{low} --query-hex {}\r\n{high} --expect {FREE} --query {}\r\n\r\n\
         {high} --command {}\r\n",
        hex::encode(holder(&low)),
        holder(&high),
        acquisition(&high)
    );
    let transact = |output| {
        let words = ["transact", "--keyspace", "locks", "--output", output];
        cli::run_with_stdin(&node.endpoint(), words, lines.as_bytes())
    };
    let done = transact("json");
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert_eq!(done.json()[0]["results"][1], json!({ "response": FREE }));
    for (output, said) in
        [("json", r#""call":1"#.into()), ("text", format!("position 1 (`{high} "))]
    {
        let failed = transact(output);
        assert!(failed.code == 4 && failed.stderr.contains(&said), "{}", failed.stderr);
    }
}

/// A relay that closes the connection in place of the first answer with these bytes, and reports that.
async fn lose_first_answer(node: SocketAddr, bytes: &'static [u8]) -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (lose, lost)) = (listener.local_addr().unwrap(), mpsc::channel(1));
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut requests, mut to_client) = near.into_split();
            let (mut answers, mut to_node) = TcpStream::connect(node).await.unwrap().into_split();
            tokio::spawn(async move { io::copy(&mut requests, &mut to_node).await });
            let (lose, mut buffer) = (lose.clone(), vec![0; 1 << 16]);
            tokio::spawn(async move {
                while let Ok(len @ 1..) = answers.read(&mut buffer).await {
                    let is_lost = buffer[..len].windows(bytes.len()).any(|part| part == bytes)
                        && lose.try_send(()).is_ok();
                    if is_lost || to_client.write_all(&buffer[..len]).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
    (address.to_string(), lost)
}
