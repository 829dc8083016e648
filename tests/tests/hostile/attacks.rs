//! The attacks of a hostile client. Each needs only a connection, and most send little data.

use std::{net::SocketAddr, time::Duration};

use futures::future::{BoxFuture, FutureExt, join_all};
use raft_kv_proto::{
    message,
    v1::{
        ApplyRequest, AtomicRequest, BatchRequest, DeleteShardRequest, GetRequest, Operation,
        OperationResult, PipelineRequest, PutRequest, ScanRequest, operation, operation_result,
        pipeline_request::Request,
    },
};
use raft_kv_tests::{Cluster, grpc, http};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};

/// Slots of the cluster, and the first one of the shard that does not run the key-value store.
const SLOTS: u32 = 256;
const FOREIGN: u32 = 192;
const MIB: usize = 1 << 20;
const MODULE_HEADER_BYTES: usize = 8;

pub struct Attack {
    pub name: &'static str,
    /// The pause between repetitions.
    pub pause: Duration,
    pub run: for<'a> fn(&'a Target) -> BoxFuture<'a, ()>,
}

pub static ATTACKS: [Attack; 11] = [
    attack("silent", 500, |target| silent(target).boxed()),
    attack("begun", 1_000, |target| begun(target).boxed()),
    attack("cancelled", 200, |target| cancelled(target).boxed()),
    attack("abandoned", 1_000, |target| abandoned(target).boxed()),
    attack("reads", 1_000, |target| amplified_reads(target).boxed()),
    attack("writes", 3_000, |target| amplified_writes(target).boxed()),
    attack("unread", 1_000, |target| unread(target).boxed()),
    attack("endless", 15_000, |target| endless(target).boxed()),
    attack("uploads", 3_000, |target| uploads(target).boxed()),
    attack("names", 500, |target| names(target).boxed()),
    attack("scans", 500, |target| scans(target).boxed()),
];

const fn attack(
    name: &'static str,
    pause_ms: u64,
    run: for<'a> fn(&'a Target) -> BoxFuture<'a, ()>,
) -> Attack {
    Attack { name, pause: Duration::from_millis(pause_ms), run }
}

/// The test cluster, and the data prepared for the attacks.
pub struct Target {
    addresses: Vec<SocketAddr>,
    channels: Vec<Channel>,
    /// The key of a value of 8 MiB.
    large: String,
    /// The prefix of many expired keys.
    deep: String,
    /// Bytes to send. These and the module are made once: the attacker shares the cores with the nodes.
    filler: Vec<u8>,
    /// A module that takes long to compile, without a manifest.
    slow_module: Vec<u8>,
}

/// Keys of shards that run the key-value store.
pub fn keys_of_the_store(prefix: &str, count: usize) -> Vec<String> {
    let is_of_store = |key: &String| raft_kv_proto::slot_of(key.as_bytes(), SLOTS) < FOREIGN;
    (0..).map(|n| format!("{prefix}{n}")).filter(is_of_store).take(count).collect()
}

fn get(key: &str) -> GetRequest {
    message!(GetRequest { key: key.to_owned().into(), consistency: 0 })
}

fn put(key: &str, value: Vec<u8>) -> PutRequest {
    message!(PutRequest { key: key.to_owned().into(), value: value.into() })
}

impl Target {
    /// Stores a large value and a range of keys that expire.
    pub async fn prepare(cluster: &Cluster) -> Self {
        let (mut addresses, mut channels) = (Vec::new(), Vec::new());
        for place in 0..cluster.size() {
            addresses.push(cluster.node(place).address());
            channels.push(cluster.node(place).channel().await);
        }
        let tag = |name: &str| format!("{{{}}}", keys_of_the_store(name, 1)[0]);
        let target = Target {
            addresses,
            channels,
            large: tag("large"),
            deep: tag("deep"),
            filler: vec![1; 17 * MIB],
            slow_module: slow_module(),
        };
        let mut kv = grpc::kv(target.channel());
        kv.put(put(&target.large, vec![7; 8 * MIB])).await.unwrap();
        for part in 0..10 {
            // The keys expire one by one, some while others are still being written.
            let operation = |n: u64| {
                let key = format!("{}{part}-{n}", target.deep);
                let put = message!(PutRequest { ttl_ms: Some(1 + n), ..put(&key, vec![1]) });
                message!(Operation { operation: Some(operation::Operation::Put(put)) })
            };
            let operations = (0..5_000).map(operation).collect();
            let answer =
                kv.batch(message!(BatchRequest { operations })).await.unwrap().into_inner();
            let has_failed = |result: &OperationResult| {
                matches!(result.result, Some(operation_result::Result::Error(_)))
            };
            assert!(!answer.results.iter().any(has_failed), "nothing is under attack yet");
        }
        target
    }

    /// A connection that all attacks share.
    fn channel(&self) -> Channel {
        self.channels[rand::random_range(0..self.channels.len())].clone()
    }

    async fn connect(&self) -> Option<TcpStream> {
        let address = self.addresses[rand::random_range(0..self.addresses.len())];
        TcpStream::connect(address).await.ok()
    }
}

/// Connections that send nothing, or an incomplete request.
async fn silent(target: &Target) {
    let connections = join_all((0..100).map(|_| target.connect())).await;
    let mut connections: Vec<TcpStream> = connections.into_iter().flatten().collect();
    for connection in connections.iter_mut().step_by(2) {
        let _ = connection.write_all(b"PRI * HTT").await;
    }
    sleep(Duration::from_secs(3)).await;
}

/// Large values whose upload never completes.
async fn begun(target: &Target) {
    let _connections = join_all((0..20).map(|_| begin(target))).await;
    sleep(Duration::from_secs(2)).await;
}

async fn begin(target: &Target) -> Option<TcpStream> {
    let mut connection = target.connect().await?;
    let length = 8 * MIB;
    let head =
        format!("PUT /kv/begun HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n");
    connection.write_all(head.as_bytes()).await.ok()?;
    let _ = timeout(Duration::from_secs(1), connection.write_all(&target.filler[..7 * MIB])).await;
    Some(connection)
}

/// Calls whose deadline passes before they can be answered.
async fn cancelled(target: &Target) {
    let kv = grpc::kv(target.channel());
    let calls = (0..50).map(|n| {
        let mut kv = kv.clone();
        async move {
            let time = Duration::from_micros(200 * n);
            let key = format!("cancelled{n}");
            match n % 2 {
                0 => timeout(time, kv.get(get(&key))).await.is_ok(),
                _ => timeout(time, kv.put(put(&key, vec![0; 1000]))).await.is_ok(),
            }
        }
    });
    join_all(calls).await;
}

fn requests(count: u64, request: impl Fn(u64) -> Request) -> Vec<PipelineRequest> {
    let request = |tag| message!(PipelineRequest { tag, request: Some(request(tag)) });
    (0..count).map(request).collect()
}

/// A stream of requests that is abandoned before their responses.
async fn abandoned(target: &Target) {
    let requests =
        requests(500, |tag| Request::Put(put(&format!("abandoned{tag}"), vec![0; 1000])));
    let mut machine = grpc::state_machine(target.channel());
    let _answers = machine.pipeline(tokio_stream::iter(requests)).await;
}

/// Small requests with large responses.
async fn amplified_reads(target: &Target) {
    let operation =
        |_| message!(Operation { operation: Some(operation::Operation::Get(get(&target.large))) });
    let operations = (0..500).map(operation).collect();
    let _ = grpc::kv(target.channel()).batch(message!(BatchRequest { operations })).await;
}

/// Short commands whose answers are long, on every replica.
async fn amplified_writes(target: &Target) {
    let requests = requests(50, |_| {
        let operations = vec![message!(Operation {
            operation: Some(operation::Operation::Get(get(&target.large)))
        })];
        Request::Atomic(message!(AtomicRequest { operations }))
    });
    let mut machine = grpc::state_machine(target.channel());
    let Ok(answers) = machine.pipeline(tokio_stream::iter(requests)).await else { return };
    let mut answers = answers.into_inner();
    while let Ok(Some(_)) = answers.message().await {}
}

/// Large responses that are never read.
async fn unread(target: &Target) {
    let _connections = join_all((0..10).map(|_| ask(target))).await;
    sleep(Duration::from_secs(2)).await;
}

async fn ask(target: &Target) -> Option<TcpStream> {
    let mut connection = target.connect().await?;
    let path = http::path_of(target.large.as_bytes());
    let requests = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").repeat(20);
    connection.write_all(requests.as_bytes()).await.ok()?;
    connection.read_u8().await.ok()?;
    Some(connection)
}

/// Commands that run out of fuel; more of them than one entry executes.
async fn endless(target: &Target) {
    let is_foreign = |key: &String| raft_kv_proto::slot_of(key.as_bytes(), SLOTS) >= FOREIGN;
    let key = (0..).map(|n| format!("endless{n}")).find(is_foreign).unwrap_or_default();
    let apply = message!(ApplyRequest { key: key.into(), command: "l".into(), once: None });
    let requests = requests(5, |_| Request::Apply(apply.clone()));
    let mut machine = grpc::state_machine(target.channel());
    let Ok(answers) = machine.pipeline(tokio_stream::iter(requests)).await else { return };
    let mut answers = answers.into_inner();
    while let Ok(Some(_)) = answers.message().await {}
}

/// Invalid, oversized and abandoned module uploads.
async fn uploads(target: &Target) {
    let long = Duration::from_secs(10);
    upload(target, b"\x7fELF", long).await;
    upload(target, &target.filler, long).await;
    let version = rand::random::<u32>();
    let manifest =
        format!(r#"(module (@custom "raftkv" "name=slow\nversion={version}.0.0\nabi=1\n"))"#);
    let sections = &target.slow_module[MODULE_HEADER_BYTES..];
    let module = [&wat::parse_str(manifest).unwrap(), sections].concat();
    join_all((0..4).map(|_| upload(target, &module, Duration::from_millis(300)))).await;
}

fn slow_module() -> Vec<u8> {
    let function = format!("(func (param f64) {})", "local.get 0 f64.sqrt drop ".repeat(5_000));
    let rest = r#"(memory (export "memory") 1) (func (export "apply")) (func (export "query"))"#;
    wat::parse_str(format!("(module {rest} {})", function.repeat(20))).unwrap()
}

async fn upload(target: &Target, module: &[u8], time: Duration) -> Option<u8> {
    let mut connection = target.connect().await?;
    let length = module.len();
    let head = format!(
        "POST /admin/plugin HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n"
    );
    connection.write_all(head.as_bytes()).await.ok()?;
    connection.write_all(module).await.ok()?;
    timeout(time, connection.read_u8()).await.ok()?.ok()
}

/// Names that are far too long.
async fn names(target: &Target) {
    let shard = "x".repeat(20_000);
    let delete = message!(DeleteShardRequest { shard });
    // Uses its own connection, which the response may break.
    let Ok(endpoint) = Endpoint::from_shared(format!("http://{}", target.addresses[0])) else {
        return;
    };
    let _ = grpc::admin(endpoint.connect_lazy()).delete_shard(delete).await;
    let _ = grpc::kv(target.channel()).put(put(&"k".repeat(64 << 10), vec![0; 1000])).await;
}

/// Scans over ranges of expired keys.
async fn scans(target: &Target) {
    let scan = message!(ScanRequest { prefix: target.deep.clone().into(), limit: 1 });
    let scans = (0..4).map(|_| {
        let (mut kv, scan) = (grpc::kv(target.channel()), scan.clone());
        async move {
            let mut pages = kv.scan(scan).await.ok()?.into_inner();
            pages.message().await.ok()?
        }
    });
    join_all(scans).await;
}
