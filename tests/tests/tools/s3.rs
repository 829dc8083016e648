//! Backups in S3 and in folders: series, encryption, and faults of the store.

mod store;

use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    MockEndpoint, Node, NodeOptions, binary,
    cli::{self, Ran},
    eventually,
    prefix::{Sequence, check_prefix},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::stdout_of;
use store::{KEY, Running, SECRET, Store};

const BUCKET: &str = "s3://backups/";
const ROWS: &str = "slots-00000.rows";

/// The cases share one store, which takes seconds to start.
#[test]
#[ignore = "needs SeaweedFS and age: make test-tools"]
fn backups_are_kept_encrypted_and_restored_in_s3_and_in_folders() {
    type Case = fn(&User<'_>, &str);
    let (store, both) = (&Store::start(), &[BUCKET, ""][..]);
    let cases: [(&str, Case, &[&str]); 7] = [
        ("schedule", scheduled_backups_restore_a_prefix_of_the_writes, both),
        ("retention", retention_deletes_only_its_own_backups, both),
        ("rivals", jobs_at_once_leave_an_intact_backup, both),
        ("secret", only_reading_an_encrypted_backup_needs_the_secret_key, both),
        ("follow", a_followed_copy_restores_each_time_in_another_cluster, &[BUCKET]),
        ("others", stores_other_than_amazons_work_or_the_error_names_the_setting, &[BUCKET]),
        ("faults", a_failed_backup_says_why_and_changes_nothing, &[BUCKET]),
    ];
    thread::scope(|scope| {
        for (name, case, roots) in cases {
            for root in roots {
                let place = format!("{root}{name}");
                let thread = thread::Builder::new().name(place.clone());
                thread.spawn_scoped(scope, move || case(&User::new(store), &place)).unwrap();
            }
        }
    });
}

#[tokio::main]
async fn scheduled_backups_restore_a_prefix_of_the_writes(user: &User<'_>, place: &str) {
    let client = user.node.client().await;
    let writes = Sequence::start(vec![client.clone()]);
    let least = writes.advance(20).await;
    let mut command = user.command(&format!("backup create {place} --keep 100 --every 1s"));
    let mut job = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(job.0.stdout.take().unwrap()).lines();
    let taken = [(); 3].map(|()| path_of(&lines.next().unwrap().unwrap().parse().unwrap()));
    drop(job);
    writes.stop().await;
    for (number, path) in taken.iter().enumerate() {
        let name = format!("copy{number}");
        user.ok(&format!("restore {path} --keyspace {name}"));
        assert!(check_prefix(&[client.keyspace(&name)]).await.unwrap() >= least);
    }
}

#[tokio::main]
async fn a_followed_copy_restores_each_time_in_another_cluster(user: &User<'_>, place: &str) {
    let (client, limit) = (user.node.client().await, Duration::from_secs(60));
    let mark = async || {
        eventually("a moment", limit, async || client.admin().mark_history(None).await.ok()).await
    };
    let put_and_copy = async |colour: &'static str| {
        client.put("colour", colour).await.unwrap();
        let now = mark().await;
        eventually("the copy to catch up", limit, async || {
            let listed = run(&mut user.command(&format!("backup list {place}"))).json();
            listed.iter().filter_map(|one| one["followed_unix_ms"].as_u64()).find(|at| *at > now)
        })
        .await;
    };
    mark().await;
    let follower = Running(user.command(&format!("backup follow {place}")).spawn().unwrap());
    // The backup may have the first colour, and only the changes have the others.
    put_and_copy("green").await;
    put_and_copy("red").await;
    let between = stdout_of(Command::new("date").arg("+%FT%T.%N%:z"));
    put_and_copy("blue").await;
    drop(follower);
    user.ok(&format!("backup verify {place}"));

    let new = Node::start();
    for (time, colour) in [(between.as_str(), "red"), ("now", "blue")] {
        let there = format!("--endpoints {} --keyspace {colour}", new.endpoint());
        user.ok(&format!("restore {place} --before {time} {there}"));
        assert_eq!(user.ok(&format!("get colour {there}"))["value"], colour);
    }
}

fn retention_deletes_only_its_own_backups(user: &User<'_>, place: &str) {
    let create = format!("backup create {place} --keep 2 --all-keyspaces --base {place}");
    user.ok(&format!("backup create {place}/by-hand --all-keyspaces"));
    let first = path_of(&user.ok(&create));
    let foreign = [
        format!("{place}/site/manifest.json"),
        format!("{place}/20200101T000000Z-00000000/notes"),
        format!("{first}/default/mine.wasm"),
        format!("{first}/other/manifest.json"),
    ];
    let killed = [".unfinished", "/slots-00000.rows"]
        .map(|end| format!("{place}/20200101T000000Z-00000000{end}"));
    foreign.iter().chain(&killed).for_each(|path| user.write(path, b"{}"));
    user.ok("put colour red");
    let second = user.ok(&create);
    assert!((1..4).contains(&second["unchanged_shards"].as_u64().unwrap()), "{second}");
    let between = stdout_of(Command::new("date").env("TZ", "EET-2").arg("+%FT%T.%N%:z"));
    user.ok("put colour blue");
    let third = user.ok(&create);
    assert_eq!(third["deleted"], Value::from([first.as_str()]));
    assert_eq!(user.list(place), [format!("{place}/by-hand"), path_of(&second), path_of(&third)]);
    assert!(foreign.iter().all(|path| user.read(path).is_some()));
    assert!(killed.iter().all(|path| user.read(path).is_none()));
    assert_eq!(user.read(&format!("{first}/default/{ROWS}")), None);

    let new = Node::start();
    let there = format!("--endpoints {}", new.endpoint());
    user.fails(
        &format!("restore {place} --before 1h {there}"),
        1,
        "no complete backup of one moment from before",
    );
    user.ok(&format!("restore {place} --before {between} {there}"));
    assert_eq!(cli::run(&new.endpoint(), ["get", "colour"]).text(), "red\n");
    user.ok(&format!("backup list {place} --max-age 1h"));
    user.fails(&format!("backup list {place} --max-age 1ms"), 4, "backup_too_old");
    user.fails(&format!("backup verify {place}"), 2, "this folder has several backups");
    user.fails(&format!("backup verify {place}/none"), 1, "not_found");
    user.fails(&format!("backup create {place}/site"), 2, "is not empty");
    user.fails(&format!("backup create {place}/by-hand --keep 1"), 2, "is a backup itself");

    // A damaged backup, another cluster's and a single keyspace's displace none.
    user.write(&format!("{}/default/{ROWS}", path_of(&third)), b"cut");
    user.fails(&format!("backup verify {}", path_of(&third)), 4, "has 3 bytes instead of");
    for line in [format!("{create} {there}"), create, format!("backup create {place} --keep 1")] {
        assert_eq!(user.ok(&line)["deleted"], Value::Array(Vec::new()), "{line}");
    }
    user.fails(&format!("restore {place} --before now"), 2, "different clusters or keyspaces");
}

fn jobs_at_once_leave_an_intact_backup(user: &User<'_>, place: &str) {
    let codes = |line: String| {
        let jobs = thread::scope(|scope| {
            [(); 2]
                .map(|()| scope.spawn(|| run(&mut user.command(&line))))
                .map(|job| job.join().unwrap().code)
        });
        (jobs[0].min(jobs[1]), jobs[0].max(jobs[1]))
    };
    assert_eq!(codes(format!("backup create {place}/one")), (0, 2));
    user.ok(&format!("backup verify {place}/one"));
    assert_eq!(codes(format!("backup create {place}/many --keep 1")), (0, 0));
    user.ok(&format!("backup verify {}", user.list(&format!("{place}/many")).last().unwrap()));
}

fn only_reading_an_encrypted_backup_needs_the_secret_key(user: &User<'_>, place: &str) {
    let shell =
        |line: &str| stdout_of(Command::new("sh").args(["-ec", line]).current_dir(&user.home));
    shell(
        "for k in old new; do age-keygen -o $k.key; age-keygen -y $k.key >$k.pub; done; : >empty",
    );
    user.ok("keyspace create vault --shards 1");
    user.ok("put password swordfish --keyspace vault");
    let create = format!("backup create {place} --keep 1 --all-keyspaces");
    user.ok(&format!("{create} --recipients old.pub"));
    let set = path_of(&user.ok(&format!("{create} --recipients old.pub")));
    assert_eq!(user.list(place), [set.as_str()]);
    user.ok(&format!("backup verify {set}"));
    for (line, problem) in [
        (format!("restore {set}"), "it is encrypted: give --identity"),
        (format!("backup verify {set} --identity new.key"), "encrypted to another key"),
        (format!("backup verify {set} --identity old.pub"), "line 1 is not a secret key"),
        (format!("{create} --recipients old.key"), "line 3 is not a public key"),
        (format!("{create} --recipients AGE-SECRET-KEY-1"), "not a secret key"),
        ("backup list s3://key:secret@host/bucket".to_owned(), "is not shown"),
        (create.clone(), "its backups are encrypted"),
        (format!("{create} --recipients empty"), "lacks a public key"),
        (format!("{create} --identity old.key"), "add --recipients"),
        (format!("{create} --recipients old.pub --base {place}"), "add --identity"),
    ] {
        user.fails(&line, 2, problem);
    }

    let file = format!("{set}/vault/{ROWS}.age");
    let intact = user.read(&file).unwrap();
    assert_eq!(find(&intact, b"swordfish"), None);
    user.write("rows.age", &intact);
    shell("age -d -i old.key rows.age | grep -q swordfish");
    for at in [40, intact.len() - 1] {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        user.write(&file, &damaged);
        user.fails(&format!("backup verify {set}"), 4, &file);
        user.fails(&format!("restore {set} --identity old.key"), 4, &file);
    }
    user.write(&file, &intact);

    // The base's files are linked for the same key, and encrypted again for another.
    for key in ["old", "new"] {
        let next =
            user.ok(&format!("{create} --base {place} --identity old.key --recipients {key}.pub"));
        let vault = format!("{}/vault", path_of(&next));
        assert_eq!(user.read(&format!("{vault}/{ROWS}.age")).unwrap() == intact, key == "old");
        user.ok(&format!("restore {vault} --keyspace {key} --identity {key}.key"));
        assert_eq!(user.ok(&format!("get password --keyspace {key}"))["value"], "swordfish");
    }
}

/// The file of its shard has two parts.
fn create_large_keyspace(user: &User<'_>) {
    user.ok("keyspace create large --shards 1");
    for key in 0..10 {
        let put = ["put", &key.to_string(), "-", "--keyspace", "large"];
        assert_eq!(cli::run_with_stdin(&user.node.endpoint(), put, &vec![b'~'; 900_000]).code, 0);
    }
}

fn stores_other_than_amazons_work_or_the_error_names_the_setting(user: &User<'_>, place: &str) {
    create_large_keyspace(user);
    let expect = |line: &str, variables: &[(&str, &str)], code: i32, problem: &str| {
        let ran = run(user.command(line).envs(variables.iter().copied()));
        assert!(ran.code == code && ran.stderr.contains(problem), "{variables:?}: {ran:?}");
    };
    let create = &format!("backup create {place} --keep 1 --keyspace large");
    let plain = user.store.relay(
        |piece| find(piece, b"?delete").or(find(piece, b"x-amz-checksum")).is_none(),
        |_| true,
    );
    let locked = user.store.relay(
        |piece| !piece.starts_with(b"PUT ") || find(piece, b"x-amz-checksum-sha256").is_some(),
        |_| true,
    );
    expect(create, &[("AWS_ENDPOINT_URL", &locked), ("AWS_CHECKSUM_ALGORITHM", "sha256")], 0, "");
    expect(create, &[("AWS_ENDPOINT_URL", &plain)], 0, "");
    assert_eq!(user.list(place).len(), 1);

    let with_bucket = format!("{}/backups", user.store.endpoint());
    for command in ["backup create --keyspace large", "backup list", "backup verify", "restore"] {
        let line = format!("{command} {place}");
        expect(&line, &[("AWS_ENDPOINT_URL", &with_bucket)], 3, "without the bucket's name");
    }

    let private = MockEndpoint::start_tls(|request| {
        Some(match request.method.as_str() {
            "PUT" => Response::new(400).with_body(
                "<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>",
            ),
            _ => Response::new(200).with_body("<ListBucketResult></ListBucketResult>"),
        })
    });
    user.write("notes", b"no certificate");
    let other = MockEndpoint::start_tls(|_| None);
    let marked = |ca| format!("\u{feff}{}", fs::read_to_string(ca).unwrap());
    user.write("joined", (marked(other.ca()) + &marked(private.ca())).as_bytes());
    for (bundle, code, problem) in [
        (private.ca().to_str().unwrap(), 3, "set AWS_CHECKSUM_ALGORITHM"),
        ("", 3, "name a private CA in AWS_CA_BUNDLE"),
        ("absent", 2, "AWS_CA_BUNDLE: absent: cannot read it"),
        ("notes", 2, "notes: it holds no certificate"),
        ("joined", 3, "set AWS_CHECKSUM_ALGORITHM"),
    ] {
        let variables = [("AWS_ENDPOINT_URL", &*private.url()), ("AWS_CA_BUNDLE", bundle)];
        expect(
            &format!("backup create {place} --keyspace large --timeout 3s"),
            &variables,
            code,
            problem,
        );
    }
}

fn a_failed_backup_says_why_and_changes_nothing(user: &User<'_>, place: &str) {
    create_large_keyspace(user);
    let create = format!("backup create {place} --keep 1 --keyspace large");
    let older = path_of(&user.ok(&create));
    let before = user.store.keys("faults");
    let cutting = user.store.relay(|piece| find(piece, b"partNumber=2").is_none(), |_| true);
    let damaging = user.store.relay(
        |_| true,
        |piece| {
            if let Some(at) = find(piece, b"~~~~~~~~") {
                piece[at] = b'!';
            }
            true
        },
    );
    let endpoint = |url| vec![("AWS_ENDPOINT_URL", url)];
    for (variables, code, problem) in [
        (vec![("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")], 2, "S3 requires keys"),
        (vec![("AWS_ACCESS_KEY_ID", "wrong")], 3, "refuses the keys"),
        (vec![("AWS_SECRET_ACCESS_KEY", "wrong")], 3, "refuses the keys"),
        (endpoint(&cutting["http://".len()..]), 2, "must be a URL"),
        (endpoint(&cutting), 3, "rows (the request failed"),
        (endpoint(&damaging), 4, "does not match its checksum"),
    ] {
        let ran = run(user.command(&format!("{create} --timeout 3s")).envs(variables));
        assert!(ran.code == code && ran.stderr.contains(problem), "{problem}: {ran:?}");
        assert_eq!(user.store.keys("faults"), before, "{problem}");
    }
    assert!(user.metadata.accept().is_err(), "the metadata service was asked");
    for command in [
        "backup create --keyspace large",
        "backup create --keyspace large --keep 1",
        "backup list",
        "backup verify",
        "restore",
    ] {
        user.fails(&format!("{command} s3://missing/prefix"), 3, "the bucket does not exist");
    }
    user.ok(&format!("restore {older} --keyspace copy"));
    user.ok(&format!("backup compare {older} --keyspace copy"));
}

/// Runs the command line in a folder of its own, with a node of four shards.
struct User<'a> {
    store: &'a Store,
    node: Node,
    home: TempDir,
    /// Stands in for the machine's metadata service.
    metadata: TcpListener,
}

impl<'a> User<'a> {
    fn new(store: &'a Store) -> Self {
        let metadata = TcpListener::bind("127.0.0.1:0").unwrap();
        metadata.set_nonblocking(true).unwrap();
        User {
            store,
            node: NodeOptions::new().shards(4).start(),
            home: TempDir::new().unwrap(),
            metadata,
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary("raft-kv-client"));
        command.current_dir(&self.home).args(line.split_whitespace()).arg("--output=json");
        command.env_clear().envs([
            ("RAFT_KV_ENDPOINTS", self.node.endpoint()),
            ("AWS_ENDPOINT_URL", self.store.endpoint()),
            ("AWS_METADATA_ENDPOINT", format!("http://{}", self.metadata.local_addr().unwrap())),
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", format!("{SECRET}\n")),
        ]);
        command
    }

    /// The first line of output.
    #[track_caller]
    fn ok(&self, line: &str) -> Value {
        let ran = run(&mut self.command(line));
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
        ran.json().remove(0)
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, problem: &str) {
        let ran = run(&mut self.command(line));
        assert!(
            ran.code == code && ran.stderr.contains(problem),
            "{line}: {} {}",
            ran.code,
            ran.stderr
        );
    }

    fn list(&self, place: &str) -> Vec<String> {
        run(&mut self.command(&format!("backup list {place}"))).json().iter().map(path_of).collect()
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        match path.strip_prefix(BUCKET) {
            Some(key) => self.store.get(key),
            None => fs::read(self.home.path().join(path)).ok(),
        }
    }

    fn write(&self, path: &str, content: &[u8]) {
        if let Some(key) = path.strip_prefix(BUCKET) {
            return self.store.put(key, content).unwrap();
        }
        let path = self.home.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // It may be linked to another backup.
        drop(fs::remove_file(&path));
        fs::write(path, content).unwrap();
    }
}

fn run(command: &mut Command) -> Ran {
    let output = command.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    Ran { code: output.status.code().unwrap(), stdout: output.stdout, stderr }
}

fn path_of(backup: &Value) -> String {
    backup["path"].as_str().unwrap().to_owned()
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}
