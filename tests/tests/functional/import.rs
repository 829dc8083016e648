//! `import` reads files as people and other stores save them, and says what it wrote.

use std::time::Duration;

use raft_kv_backup::{Error, Import, Options};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Node, NodeOptions, cli, eventually};
use serde_json::json;

use crate::saved_text::encodings;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Two keys, as etcd writes them: `a` = `Zoë`, and `b` with an empty value and a lease.
const ETCD_A: &str =
    r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"Wm/Dqw=="}"#;
const ETCD_B: &str = r#"{"key":"Yg==","create_revision":3,"mod_revision":3,"version":1,"lease":3500320262021602825}"#;

fn import(node: &Node, options: &[&str], input: impl AsRef<[u8]>) -> cli::Ran {
    cli::run_with_stdin(&node.endpoint(), [&["import"], options].concat(), input.as_ref())
}

/// Removes all keys, and gives them.
async fn drain(client: &RaftKVClient) -> Pairs {
    let pairs = client.scan("").collect().await.unwrap();
    let deletes = pairs.iter().map(|pair| raft_kv_client::Operation::delete(&pair.key));
    if !pairs.is_empty() {
        assert!(client.batch(deletes).await.unwrap().iter().all(Result::is_ok));
    }
    pairs.into_iter().map(|pair| (pair.key.to_vec(), pair.value.to_vec())).collect()
}

fn pairs(texts: &[(&str, &str)]) -> Pairs {
    texts.iter().map(|&(key, value)| (key.into(), value.into())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_format_gives_its_keys_in_every_encoding() {
    let node = Node::start();
    let client = node.client().await;
    let answer =
        format!("{{\"header\":{{\"revision\":3}},\"kvs\":[{ETCD_A},{ETCD_B}],\"count\":2}}\n");
    let sorted = format!("{{\n\"count\": 2,\n\"kvs\": [\n{ETCD_B},\n{ETCD_A}\n]\n}}");
    let items = format!("{ETCD_A}\n{ETCD_B}\n");
    for (format, text) in [
        (
            "json",
            "{\"key\":\"a\",\"value\":\"Zoë\",\"version\":\"7\"}\n \n{\"key_base64\":\"Yg==\",\"value\":\"\",\"ttl_ms\":null}",
        ),
        (
            "json",
            "[\n {\"Key\": \"b\", \"Value\": \"\"},\n {\n  \"Key\": \"a\",\n  \"Value\": \"Zo\\u00eb\"\n }\n]\n",
        ),
        ("etcd", answer.as_str()),
        ("etcd", sorted.as_str()),
        ("etcd", items.as_str()),
        (
            "consul",
            "[\n\t{\"key\":\"a\",\"flags\":0,\"value\":\"Wm/Dqw==\"},\n\t{\"key\":\"b\",\"flags\":0,\"value\":\"\"}\n]\n",
        ),
        (
            "consul",
            r#"[{"Key":"a","Value":"Wm/Dqw=="},{"LockIndex":0,"Key":"b","Flags":0,"Value":null}]"#,
        ),
        ("csv", "key,value\na,Zoë\nb,"),
        ("csv", "sep=;\nKeys, by hand\n\nVALUE;Key;\n\"Zoë\";\"a\";\n;;\n  \n;b;\n\n"),
        ("csv", "\n\tkey\tvalue\tTTL (ms)\n0\ta\tZoë\n1\tb\t\t\n"),
        ("csv", "key, value\na, \"Zoë\"\nb , \n"),
        ("csv", "| key | value |\n|-----|-------|\n| a   | Zoë   |\n| b   |       |\n"),
        ("csv", "key,value,value_base64\na,,Wm/Dqw==\nb,,\n"),
    ] {
        let other_ends = ["\r\n", "\r"].map(|end| text.replace('\n', end).into_bytes());
        for saved in encodings(text).into_iter().chain(other_ends) {
            let import = Import::new().lease_ttl(Duration::from_secs(3600));
            let imported = import.run(&client, &saved[..], &Options::new()).await;
            let imported = imported.unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(
                (imported.format.to_string().as_str(), imported.keys),
                (format, 2),
                "{text}"
            );
            assert_eq!(drain(&client).await, pairs(&[("a", "Zoë"), ("b", "")]), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_keep_their_bytes_and_base64_is_decoded_only_where_it_is_meant() {
    let node = Node::start();
    let client = node.client().await;
    let both = r#"[{"key":"YQ==","value":"MQ=="}]"#;
    for (format, text, stored) in [
        ("", "key,value\r\n\"a,\",\"1\r\n\n\"\"2\"\"\"\r\n", ("a,", "1\r\n\n\"2\"")),
        ("", "key;value\n a; 5\" disk, 1.0 \n", (" a", " 5\" disk, 1.0 ")),
        ("", "key,value\na,1\na,2\n", ("a", "2")),
        ("", r#"{"key":"a\\","value":"\"}]\n"}"#, ("a\\", "\"}]\n")),
        ("", r#"{"key":"YQ==","value":"MQ=="}"#, ("YQ==", "MQ==")),
        ("", r#"[{"key":"a","value":"true"},{"key":"a","value":"yes"}]"#, ("a", "yes")),
        ("", r#"[{"key":"a","value":""}]"#, ("a", "")),
        ("json", both, ("YQ==", "MQ==")),
        ("consul", both, ("YQ==", "1")),
        ("etcd", both, ("a", "1")),
        ("etcd", ETCD_B, ("b", "")),
        ("csv", "[draft]\nkey,value\na,1", ("a", "1")),
    ] {
        let options = ["--format", format, "--lease-ttl", "1h"];
        let ran = import(&node, if format.is_empty() { &[] } else { &options }, text);
        assert_eq!(ran.code, 0, "{text}: {}", ran.stderr);
        assert_eq!(drain(&client).await, pairs(&[stored]), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ttl_is_a_whole_number_however_it_is_written() {
    let node = Node::start();
    let (client, hour) = (node.client().await, Duration::from_secs(3600));
    let line = |ttl| format!(r#"{{"key":"b","value":"","ttl_ms":{ttl}}}"#);
    let mut inputs = ["3600000", "3600000.0", "3.6e6", "\"3600000\""].map(line).to_vec();
    inputs.extend(["key,value,ttl_ms\nb,,3.6E+06".to_owned(), format!("{ETCD_A}{ETCD_B}")]);
    for input in inputs {
        assert_eq!(import(&node, &["--lease-ttl", "1h"], &input).code, 0, "{input}");
        let ttl = client.get_with_version("b").await.unwrap().unwrap().ttl.unwrap();
        assert!(hour / 2 < ttl && ttl <= hour, "{input}: {ttl:?}");
        client.delete("b").await.unwrap();
    }
    assert_eq!(client.get_with_version("a").await.unwrap().unwrap().ttl, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_writes_nothing_and_both_runs_say_what_is_not_stored() {
    let node = Node::start();
    let client = node.client().await;
    let pages = format!(r#"{{"kvs":[{ETCD_A}],"more":true}} {{"kvs":[{ETCD_B}]}}"#);
    for (text, keys, said) in [
        (pages.as_str(), 2, "format: etcd\nkeys with an etcd lease: 1 (they get a TTL of 1h)\n"),
        (r#"{"header":{"revision":1}}"#, 0, "format: etcd\n"),
        (
            r#"[{"key":"a","flags":18446744073709551615,"value":""}]"#,
            1,
            "format: consul\nkeys with Consul flags: 1 (flags are not stored)\n",
        ),
        (
            "Title\n\n,key,value,note,\n0,a,1,new,\n",
            1,
            "format: csv\ntitle lines skipped: 1\ncolumns ignored: column 1, note\n",
        ),
    ] {
        assert_eq!(
            import(&node, &["--dry-run", "--lease-ttl", "1h"], text).text(),
            format!("keys to import: {keys}\n{said}")
        );
        assert_eq!(drain(&client).await, []);
        let ran = import(&node, &["--lease-ttl", "1h"], text);
        assert_eq!(ran.text(), format!("keys imported: {keys}\n{said}"));
        assert_eq!(drain(&client).await.len(), keys);
    }
}

#[tokio::test]
async fn wrong_or_ambiguous_input_is_refused_with_one_place_and_its_cause() {
    let long_key = format!("key,value\n{},1", "k".repeat(65_537));
    let keys_only = format!(r#"{{"kvs":[{ETCD_B}]}}"#);
    let mixed = format!("{ETCD_A}\n{{\"key\":\"YQ==\",\"value\":\"MQ==\"}}");
    let cut = format!(r#"{{"kvs":[{ETCD_A},{ETCD_A}"#);
    let undecided = format!("[{}", r#"{"key":"a","value":"MQ=="},"#.repeat(1001));
    let cases: &[(&[u8], &str)] = &[
        (br#"[{"key":"a","value":"MQ=="}]"#, "record 1: the values may be text or base64"),
        (undecided.as_bytes(), "record 1: the values may be text or base64"),
        (keys_only.as_bytes(), "record 1: the keys have no values"),
        (mixed.as_bytes(), "line 2: it has the format json, but the input is read as etcd"),
        (cut.as_bytes(), "record 3: the input ends in the middle"),
        (
            b"{\"key\":\"a\",\"value\":\"\"}\r{\"key\":\"b\",\"value\":\"\",\"flags\":0}",
            "line 2: the field flags belongs to the format consul",
        ),
        (b"[\r\n{\"key\":\"a\",\"flags\":0,\"value\":\"?\"}]", "line 2: value is not base64"),
        (
            br#"{"key":"a","value":"test","partition":0}"#,
            "line 1: the values may be text or base64",
        ),
        (
            br#"[{"key":"a","flags":0,"value":"","namespace":"x"},{"key":"a","value":"","namespace":"y"}]"#,
            "record 2: its namespace",
        ),
        (br#"{"key":"a"}"#, "line 1: it has no value"),
        (br#"{"key":"a","value":5}"#, "line 1: value must be a string"),
        (br#"{"key":"a","key":"b"}"#, "line 1: it has the field key twice"),
        (
            br#"{"key":"a","key_base64":"YQ==","value":""}"#,
            "line 1: it has both key and key_base64",
        ),
        (br#"{"key_base64":"?","value":""}"#, "line 1: key_base64 is not base64"),
        (
            br#"{"key":"a","value":"","ttl":5}"#,
            "line 1: unknown field \"ttl\": a record looks like {",
        ),
        (br#"{"key":"a","value":"","count":5}"#, "line 1: header, kvs, more and count are not"),
        (br#"{"key":"a","value":"","ttl_ms":0}"#, "line 1: ttl_ms must be above 0"),
        (br#"{"key":"a","value":"","ttl_ms":1.5}"#, "line 1: ttl_ms is \"1.5\": write a whole"),
        (br#"{"key":"a","value":"","ttl_ms":NaN}"#, "line 1: ttl_ms is \"NaN\", which is not JSON"),
        (br#"{"key":"a","value":"C:\dir"}"#, "line 1: value is not a JSON string: invalid escape;"),
        (br#"{"key":"a","value":"",}"#, "line 1: remove the comma before `}`"),
        (b"{\"key\":\"a\",\"value\":\"\n\"}", "line 1: value has no closing quote"),
        (b"{\"key\":\"a\",\"value\":\"\"\n{\"key\"", "line 1: expected `,` or `}`"),
        (b"{\"key\":\"a\",\"value\":\"caf\xe9\"}", "line 1: the text is not valid UTF-8"),
        (b"// keys\n{\"key\":\"\",\"value\":\"\"}", "line 1: it is not JSON: remove comments"),
        (b"a,1\nb,2\n", "line 1: the input is neither JSON nor a table with a header"),
        (b"\x1f\x8b\x08\0", "line 1: the input is compressed"),
        (b"key,value\na,\"1\n2\"\n\nb,\"3\nc,4\n", "line 5: a field has no closing quote"),
        (b"key,value\na,\"1\"2", "line 2: text follows a closing quote"),
        (b"key,value\na,1,5", "line 2: it has 3 fields, and the header has 2"),
        (b"key,value\na", "line 2: it ends before the column \"value\""),
        (b"key,value\na,caf\xe9", "line 2: the text is not valid UTF-8"),
        (b"key,value\na,1\n\xe9,2", "line 3: the text is not valid UTF-8"),
        (b"key,value\ra,1\r\xe9,2", "line 3: the text is not valid UTF-8"),
        (b"k\0e\0y\0,\0v\0a\0l\0u\0e\0\n\0", "line 1: the text has a NUL byte"),
        (b"\xff\xfe\0\0{\0\0\0", "line 1: the text has a NUL byte"),
        (b"key;value;ttl_ms\na;1;5.000", "line 2: ttl_ms is \"5.000\""),
        (b"key,value,TTL\na,1,60", "line 1: the column \"TTL\" would be ignored"),
        (b"key,flags,value\na,0,MQ==", "line 1: the column \"flags\" comes from etcd or Consul"),
        (b"key,value,Value\n", "line 1: the header has the column value twice"),
        (long_key.as_bytes(), "line 2: the key has 65537 bytes, the limit is 65536"),
    ];
    for (input, said) in cases {
        let message = Import::new().check(*input).await.expect_err(said).to_string();
        assert!(message.starts_with(said), "{said}: {message}");
        assert!(message.ends_with("; nothing was imported") && !message.contains(" at line "));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_header_a_lease_and_a_cut_off_export_are_refused() {
    let node = Node::start();
    let client = node.client().await;
    for key in ["a", "b", "c"] {
        client.put(key, "Zoë").await.unwrap();
    }
    let whole = cli::run(&node.endpoint(), ["export"]).text();
    let lines = Vec::from_iter(whole.split_inclusive('\n'));
    drain(&client).await;
    let header = "line 3: it looks like a second header";
    for (text, said, stored) in [
        ("key,value\na,Zoë\nvalue,key\n2,b\n", header, 0..1),
        ("key,value\na,Zoë\n\u{feff}\"Value\",\"Key\",note\n2,b\n", header, 0..1),
        (&format!("{ETCD_A}\n{ETCD_B}"), "line 2: the key has a lease in etcd", 0..1),
        (&format!(r#"{{"kvs":[{ETCD_A}],"more":true}}"#), "line 1: etcd has more keys", 0..1),
        (&lines[..2].concat(), "line 1: the export that begins here lacks its last line", 0..2),
        (&lines[1..].concat(), "line 2: the export that ends here lacks its first line", 1..3),
        (&[lines[0], &whole].concat(), "line 1: the export that begins here", 0..3),
        (r#"{"key":"a","value":"","expires_at_ms":1800000000}"#, "line 1: expires_at_ms is", 0..0),
        ("key,value,expires_at_ms\na,1,1.9E+12", "line 2: expires_at_ms is", 0..0),
    ] {
        for options in [&["--dry-run"][..], &[]] {
            let ran = import(&node, options, text);
            assert!(ran.code == 2 && ran.stderr.contains(said), "{text}: {ran:?}");
        }
        assert_eq!(drain(&client).await, pairs(&["a", "b", "c"].map(|key| (key, "Zoë")))[stored]);
    }
    let file = node.folder().join("keys.jsonl");
    let as_files = || {
        let mut redirected = std::process::Command::new(raft_kv_tests::binary("raft-kv-client"));
        redirected.args(["--endpoints", &node.endpoint(), "import"]);
        let output = redirected.stdin(std::fs::File::open(&file).unwrap()).output().unwrap();
        let named = import(&node, &[file.to_str().unwrap()], "");
        let said = String::from_utf8(output.stderr).unwrap();
        [(named.code, named.stderr), (output.status.code().unwrap(), said)]
    };
    for (text, said) in [
        (lines[..2].concat(), "lacks its last line"),
        ([lines[0], lines[2]].concat(), "only 2 of the 3 lines"),
        ("key,value\na,1\n,2\n".to_owned(), "the key is empty"),
    ] {
        std::fs::write(&file, &text).unwrap();
        for (code, stderr) in as_files() {
            assert!(code == 2 && stderr.contains(said), "{text}: {stderr}");
        }
        assert_eq!(drain(&client).await, pairs(&[]), "{text}");
    }
    std::fs::write(&file, &whole).unwrap();
    assert_eq!(as_files().map(|(code, _)| code), [0, 0]);
    assert_eq!(drain(&client).await.len(), 3);
    for text in [whole.repeat(2), lines.iter().rev().copied().collect()] {
        assert_eq!(import(&node, &[], &text).code, 0, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_expires_between_export_and_import_stays_expired() {
    let node = Node::start();
    let (client, hour) = (node.client().await, Duration::from_secs(3600));
    client.put_with_ttl("long", "1", hour).await.unwrap();
    let exported = eventually("an export of the session", hour / 60, async || {
        client.put_with_ttl("session", "ada", Duration::from_secs(2)).await.unwrap();
        Some(cli::run(&node.endpoint(), ["export"]).text()).filter(|text| text.contains("ada"))
    })
    .await;
    let is_gone = async || client.get("session").await.unwrap().is_none().then_some(());
    eventually("the session to expire", hour / 60, is_gone).await;
    let left = client.get_with_version("long").await.unwrap().unwrap().ttl.unwrap();
    assert_eq!(import(&node, &[], exported).code, 0);
    // The importer's clock and the shard's can differ by a moment.
    let margin = Duration::from_secs(1);
    let ttl = async |key| client.get_with_version(key).await.unwrap().map(|it| it.ttl.unwrap());
    assert!(ttl("session").await.is_none_or(|ttl| ttl < margin));
    assert!((hour / 2..left + margin).contains(&ttl("long").await.unwrap()));

    let ran = import(&node, &[], "key,value,expires_at_ms\nlong,old,1600000000000\nother,2,\n");
    assert!(ran.text().contains("keys past their deadline: 1"), "{ran:?}");
    assert_eq!(
        [client.get("long").await.unwrap(), client.get("other").await.unwrap()],
        [None, Some("2".into())]
    );
}

#[test]
fn invalid_text_is_refused_with_its_file_and_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, b"key,value\na,caf\xe9").unwrap();
    let path = file.path().to_str().unwrap();
    let ran = cli::run(&raft_kv_tests::shared_node().endpoint(), ["import", "--dry-run", path]);
    let said = format!("error: {path}: line 2: the text is not valid UTF-8: convert it to UTF-8");
    assert!(ran.code == 2 && ran.stderr.starts_with(&said), "{ran:?}");
}

#[tokio::test]
async fn a_record_without_an_end_is_refused() {
    let message = Import::new().check(tokio::io::repeat(b'x')).await.unwrap_err().to_string();
    assert!(message.starts_with("line 1: it is longer than 64 MiB"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_import_names_exactly_the_records_that_it_wrote() {
    let node = NodeOptions::new().config("[limits]\nvalue-bytes = 1024").start();
    let (client, long) = (node.client().await, "v".repeat(1025));
    // Each key is the number of its line. The second batch has the lines 1002 to 2001.
    for (wrong, is_line_written, said) in [
        (
            "1,2,3",
            (|line| line < 1200) as fn(u32) -> bool,
            "keys imported: 1198 (line 2 to line 1199)",
        ),
        (
            long.as_str(),
            |line| line <= 2001 && line != 1200 && line != 1202,
            "keys imported: 1998 (line 2 to line 1199, line 1201, line 1203 to line 2001)",
        ),
    ] {
        let value = |line| if line == 1200 || line == 1202 { wrong } else { "v" };
        let rows = (2..=2100).map(|line| format!("{line:04},{}\n", value(line)));
        let ran = import(&node, &[], "key,value\n".to_owned() + &rows.collect::<String>());
        assert!(ran.stderr.starts_with("error: line 1200: "), "{}", ran.stderr);
        assert!(ran.stderr.ends_with(&format!("; {said}\n")), "{}", ran.stderr);
        assert_eq!(ran.code, 2);
        let written = (2..=2100).filter(|line| is_line_written(*line));
        let written: Pairs =
            written.map(|line| (format!("{line:04}").into(), "v".into())).collect();
        assert!(drain(&client).await == written, "{said}");
    }

    let list = json!([{"key": "a", "value": "1"}, {"key": "b", "value": long}, {"key": "c", "value": "3"}]);
    let ran = import(&node, &["--output", "json"], list.to_string());
    let error = &serde_json::from_str::<serde_json::Value>(&ran.stderr).unwrap()["error"];
    assert_eq!(
        (&error["keys"], &error["imported"]),
        (&json!("2"), &json!(["record 1", "record 3"]))
    );
    assert_eq!(drain(&client).await, pairs(&[("a", "1"), ("c", "3")]));

    let lines = b"{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"\",\"value\":\"2\"}\n{\"key\":\"c\",\"value\":\"3\"}";
    let stopped = raft_kv_backup::import(&client, &lines[..], &Options::new()).await;
    assert!(matches!(stopped, Err(Error::Line { line: 2, .. })), "{stopped:?}");
    assert_eq!(drain(&client).await, pairs(&[("a", "1")]));
}

#[tokio::test(flavor = "multi_thread")]
async fn puts_that_get_no_answer_are_reported_as_perhaps_imported() {
    let node = Node::start();
    let builder = RaftKVClient::builder().endpoints(node.endpoint());
    let client = builder.request_timeout(Duration::from_millis(300));
    let connect = async || {
        let client = client.clone().connect().await.ok()?;
        client.put("ready", "").await.is_ok().then_some(client)
    };
    let client = eventually("a put", Duration::from_secs(60), connect).await;
    node.signal(raft_kv_tests::Signal::STOP);
    let options = Options::new().patience(Duration::ZERO);
    let stopped = Import::new().run(&client, &b"key,value\na,1\nb,2"[..], &options).await;
    node.signal(raft_kv_tests::Signal::CONT);
    let message = stopped.unwrap_err().to_string();
    assert!(message.ends_with("; perhaps imported: line 2 to line 3"), "{message}");
}

#[test]
fn ambiguous_input_is_imported_with_a_warning_that_names_its_place() {
    let node = Node::start();
    for (text, kind, said) in [
        ("key,value\na,1\nTotal:,1", "totals", "line 3: \"Total:\" may label a row of totals"),
        ("key,value\na,5\" disk\nb,3\"", "bare_quote", "line 2 and 1 more: "),
        ("key,value\n'a',1", "other_quotes", "line 2: "),
        ("key,value\na,\"1\nb,2\"", "joined_rows", "line 2: "),
        ("key;value\na;1,23457E+15", "rounded_number", "line 2: "),
        ("key,value\na,ZoÃ«", "encoding", "line 2: "),
        ("key,value\na ,1", "spaces", "line 2: "),
        ("key,value\n# old, unused", "comment spaces", "line 2: "),
        ("a,1\nkey,value\nz,2", "skipped_row", "line 1: \"a,1\" is skipped"),
        ("key,value,note\na,1,\nb,2,new", "ignored_column", "line 3: \"note\""),
        ("key,value\na,1\na,2", "repeated_key", "line 3: \"a\""),
        (r#"[{"key":"a","value":"1"},{"key":"a","value":"2"}]"#, "repeated_key", "record 2: "),
        (r#"{"key":"a","value":"MQ=="}"#, "base64", "line 1: "),
        ("Title\nkey,value\n\"#a \",\"5\"\"\"\nb,\"1E+15\"\nc,MQ==\nc,MQ==\nd,\"Zoë\nB\"", "", ""),
        ("key, value\ntotal/a, 1", "", ""),
    ] {
        let ran = import(&node, &[], text);
        assert_eq!((ran.code, ran.stderr.is_empty()), (0, said.is_empty()), "{text}: {ran:?}");
        assert!(ran.stderr.contains(said), "{text}: {ran:?}");
        let checked = import(&node, &["--dry-run", "--output", "json"], text).json().remove(0);
        let found = checked["ambiguities"].as_array().unwrap().iter();
        assert_eq!(Vec::from_iter(found.map(|one| one["kind"].as_str().unwrap())).join(" "), kind);
    }
}
