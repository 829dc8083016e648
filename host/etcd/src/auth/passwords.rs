//! Hashes and verifies passwords with bcrypt, on at most half of the node's cores.

use std::{sync::LazyLock, thread::available_parallelism, time::Instant};

use bcrypt::{HashParts, Version};
use bytes::Bytes;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout_at};
use tonic::Status;

use crate::error;

/// etcd's default.
const COST: u32 = 10;
/// Each step doubles the work, and this one takes about a second.
const MAX_COST: u32 = 14;

static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1)));
static NODE_TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(*THREADS));

/// A keyspace's queue in front of the node's, so that its logins delay another's by one turn at most.
pub(super) struct Passwords(Semaphore);

impl Default for Passwords {
    fn default() -> Self {
        Passwords(Semaphore::new(*THREADS))
    }
}

impl Passwords {
    pub async fn hash(&self, password: String, deadline: Option<Instant>) -> Result<Bytes, Status> {
        let work = move || bcrypt::hash_with_salt(password, COST, rand::random());
        let parts = self.run(work, deadline).await?.map_err(error::malformed)?;
        Ok(parts.format_for_version(Version::TwoA).into())
    }

    pub async fn verify(
        &self,
        password: String,
        hash: &[u8],
        deadline: Option<Instant>,
    ) -> Result<bool, Status> {
        if hash.is_empty() {
            return Ok(false);
        }
        let hash = check_hash(hash)?.to_owned();
        self.run(move || bcrypt::verify(password, &hash).unwrap_or(false), deadline).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        deadline: Option<Instant>,
    ) -> Result<T, Status> {
        let turns = async { (self.0.acquire().await, NODE_TURNS.acquire().await) };
        let (_of_keyspace, of_node) = match deadline {
            Some(at) => timeout_at(at.into(), turns).await.map_err(|_| error::timed_out())?,
            None => turns.await,
        };
        // The thread keeps the turn, since it goes on when its caller leaves.
        let done = spawn_blocking(move || {
            let _turn = of_node;
            work()
        });
        done.await.map_err(|error| Status::internal(error.to_string()))
    }
}

/// Checks a hash that a client or an etcd has made.
pub(super) fn check_hash(hash: &[u8]) -> Result<&str, Status> {
    let is_usable =
        |text: &&str| text.parse::<HashParts>().is_ok_and(|parts| parts.get_cost() <= MAX_COST);
    str::from_utf8(hash).ok().filter(is_usable).ok_or_else(|| {
        Status::invalid_argument(format!(
            "a password's hash has to be bcrypt's, with a cost of at most {MAX_COST}: set the \
             password again"
        ))
    })
}
