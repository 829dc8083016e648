//! NATS doing the same work in a key-value bucket of JetStream, with file storage, three replicas
//! and a history of 1.
//!
//! Gets go to the leader of the bucket's stream. Clients default to direct gets, which any
//! replica may answer with a stale value. The leader does not confirm its leadership for a get, so
//! gets are still not linearizable.

use std::{pin::pin, sync::Arc, time::Duration};

use async_nats::{
    ConnectOptions,
    jetstream::{
        self, Context,
        kv::Store,
        stream::{Config, DiscardPolicy, LastRawMessageErrorKind, StorageType},
    },
};
use raft_kv_client::Endpoint;
use tokio::time::{Instant, sleep, timeout};

use super::{Answer, Broken, channels::Unreachable, root, within};
use crate::{args::Args, workload::Operation};

const BUCKET: &str = "load";
const REPLICAS: usize = 3;

/// JetStream may drop requests during an election, so an attempt to open the bucket has a limit.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE_BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

/// A connection to a server, which its clones share.
#[derive(Clone, Debug)]
pub struct Nats {
    bucket: Arc<Store>,
    timeout: Duration,
}

impl Nats {
    /// Connects to a server and opens the bucket, which is created if it is missing.
    ///
    /// # Errors
    /// If the server does not answer, or the bucket has no leader, within the timeout of a call.
    pub async fn connect(endpoint: &Endpoint, args: &Args) -> Result<Self, Unreachable> {
        let unreachable = |reason| Unreachable::new(std::slice::from_ref(endpoint), reason);
        let client = ConnectOptions::new()
            .connection_timeout(args.timeout)
            .ignore_discovered_servers()
            .connect(format!("nats://{endpoint}"))
            .await
            .map_err(|error| unreachable(root(&error)))?;
        let mut context = jetstream::new(client);
        // Longer than the limit of `within`, which counts a late call as `Timeout`.
        context.set_timeout(args.timeout * 2);
        let deadline = Instant::now() + args.timeout;
        loop {
            let reason = match timeout(ATTEMPT_TIMEOUT, open_bucket(&context)).await {
                Ok(Ok(bucket)) => {
                    return Ok(Self { bucket: Arc::new(bucket), timeout: args.timeout });
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "JetStream does not answer".to_owned(),
            };
            if Instant::now() >= deadline {
                return Err(unreachable(format!("cannot open the bucket {BUCKET}: {reason}")));
            }
            sleep(PAUSE_BETWEEN_ATTEMPTS).await;
        }
    }

    /// Carries out one operation with a call of its own.
    pub async fn single(&self, operation: Operation) -> Answer {
        let call = pin!(self.call(operation));
        within(self.timeout, 1, call).await
    }

    /// Carries out the operations one after the other, since a bucket has no batches. Only the
    /// loading of keys uses this.
    pub async fn batch(&self, operations: Vec<Operation>) -> Answer {
        let mut all = Answer::default();
        for operation in operations {
            let answer = self.single(operation).await;
            if answer.done == 0 {
                return answer;
            }
            all.done += answer.done;
        }
        all
    }

    /// The generator's keys consist of letters, digits and `-`, all of which a bucket allows.
    async fn call(&self, operation: Operation) -> Result<Answer, Broken> {
        let mut answer = Answer::default();
        match operation {
            Operation::Put { key, value } => {
                self.bucket.put(String::from_utf8_lossy(&key), value).await.map_err(broken)?;
                answer.put();
            }
            Operation::Get { key } => {
                let subject = format!("{}{}", self.bucket.prefix, String::from_utf8_lossy(&key));
                match self.bucket.stream.get_last_raw_message_by_subject(&subject).await {
                    Ok(_) => answer.got(true),
                    Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                        answer.got(false);
                    }
                    Err(error) => return Err(broken(error)),
                }
            }
        }
        Ok(answer)
    }
}

/// The bucket, once it exists and has a leader.
async fn open_bucket(context: &Context) -> Result<Store, async_nats::Error> {
    // A bucket is a stream of this shape. The client's `create_key_value` first reads the account's
    // statistics, which it cannot parse from a server of version 2.9.
    let stream = Config {
        name: format!("KV_{BUCKET}"),
        subjects: vec![format!("$KV.{BUCKET}.>")],
        max_messages_per_subject: 1,
        storage: StorageType::File,
        num_replicas: REPLICAS,
        discard: DiscardPolicy::New,
        allow_rollup: true,
        deny_delete: true,
        ..Config::default()
    };
    context.get_or_create_stream(stream).await?;
    let bucket = context.get_key_value(BUCKET).await?;
    let cluster = bucket.stream.cached_info().cluster.as_ref();
    if cluster.is_none_or(|cluster| cluster.leader.is_none()) {
        return Err("it has no leader".into());
    }
    Ok(bucket)
}

fn broken(error: impl std::error::Error) -> Broken {
    Broken::new("Other", error.to_string())
}
