//! A keyspace that is deleted under load, and created again with the same name and slots.

use raft_kv_client::{Admin, Error, NewKeyspace, RaftKVClient};
use raft_kv_tests::eventually;
use tokio::task::JoinHandle;

use super::{ENDS_WITHIN, KEYSPACES, SLOTS, connect, is_done};

const NAME: &str = "transient";
pub const PREFIX: &str = "transient/";
/// Empty keyspaces that take all other slots of the cluster.
const FILLERS: [&str; 4] = ["filler-0", "filler-1", "filler-2", "filler-3"];
const CLUSTER_SLOTS: u32 = 65_024;
const KEYS: usize = 32;

pub struct Transient {
    endpoints: Vec<String>,
    life: Life,
}

/// The keyspace from one creation to its deletion. All its keys begin with its id.
struct Life {
    client: RaftKVClient,
    /// A client that does not learn of the deletion before the next keyspace exists.
    idle: RaftKVClient,
    prefix: String,
    writer: JoinHandle<Error>,
}

impl Life {
    async fn begin(endpoints: &[String], admin: &Admin) -> Self {
        eventually("the keyspace to be created", ENDS_WITHIN, async || {
            let keyspace = NewKeyspace::new(NAME).slots(SLOTS).shards(2);
            is_done(admin.create_keyspace(keyspace).await).then_some(())
        })
        .await;
        let client = connect(endpoints).await.keyspace(NAME);
        let idle = connect(endpoints).await.keyspace(NAME);
        let prefix = format!("{PREFIX}{}/", client.current_keyspace().await.unwrap().id);
        let found = client.scan("").collect().await.unwrap();
        assert!(found.is_empty(), "a new keyspace holds {found:?}");
        let keys: Vec<_> = (0..KEYS).map(|number| format!("{prefix}{number}")).collect();
        let puts = keys.iter().map(|key| idle.put(key.clone(), "first"));
        futures::future::try_join_all(puts).await.unwrap();
        Life { writer: tokio::spawn(overwrite(client.clone(), keys)), client, idle, prefix }
    }

    async fn end(&mut self, admin: &Admin) {
        let pairs = self.client.scan("").collect().await.unwrap();
        assert!(pairs.iter().all(|pair| pair.key.starts_with(self.prefix.as_bytes())), "{pairs:?}");
        assert_eq!(pairs.len(), KEYS);
        assert!(!self.writer.is_finished(), "{:?}", (&mut self.writer).await);
        delete(admin, NAME).await;
    }

    async fn assert_is_gone(self) {
        // A write that a fault interrupted keeps its unknown outcome.
        let error = self.writer.await.unwrap();
        assert!(
            matches!(
                error,
                Error::NotFound { .. } | Error::Timeout { .. } | Error::Unavailable { .. }
            ),
            "{error:?}"
        );
        self.idle.put(self.prefix.clone(), "late").await.unwrap_err();
        let read = self.client.get(format!("{}0", self.prefix)).await;
        assert!(matches!(read, Err(Error::NotFound { .. })), "{read:?}");
    }
}

async fn overwrite(client: RaftKVClient, keys: Vec<String>) -> Error {
    loop {
        for key in &keys {
            if let Err(error) = client.put(key.clone(), "later").await {
                return error;
            }
        }
    }
}

async fn delete(admin: &Admin, name: &str) {
    eventually(format!("{name} to be deleted"), ENDS_WITHIN, async || {
        is_done(admin.delete_keyspace(name, true).await).then_some(())
    })
    .await;
}

impl Transient {
    pub async fn start(endpoints: Vec<String>, admin: &Admin) -> Self {
        let life = Life::begin(&endpoints, admin).await;
        let slots = (CLUSTER_SLOTS - SLOTS * (KEYSPACES.len() as u32 + 1)) / FILLERS.len() as u32;
        let fill = |name| admin.create_keyspace(NewKeyspace::new(name).slots(slots));
        futures::future::try_join_all(FILLERS.map(fill)).await.unwrap();
        let refused = admin.create_keyspace(NewKeyspace::new("more").slots(1)).await.unwrap_err();
        assert!(refused.to_string().contains("free"), "{refused}");
        Transient { endpoints, life }
    }

    pub async fn recreate(&mut self, admin: &Admin) {
        println!("Recreate {}", self.life.prefix);
        self.life.end(admin).await;
        let next = Life::begin(&self.endpoints, admin).await;
        assert_ne!(next.prefix, self.life.prefix);
        std::mem::replace(&mut self.life, next).assert_is_gone().await;
    }

    pub async fn finish(mut self, admin: &Admin) {
        self.life.end(admin).await;
        self.life.assert_is_gone().await;
        futures::future::join_all(FILLERS.map(|name| delete(admin, name))).await;
    }
}
