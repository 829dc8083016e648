//! Keeps a moment open on the nodes.
//!
//! *Invariant:* every cut of a lease is of the same moment. So a reader goes on when a node fails, and another one
//! has rebuilt its part.

use bytes::Bytes;
use raft_kv_client::{
    Admin, Before, Error as ClientError, OpenMomentResponse, RaftKVClient, ShardStream,
};
use raft_kv_proto::{
    keyspace::DEFAULT_KEYSPACE,
    v1::{ReadShardRequest, ShardPosition},
};
use raft_kv_text::rfc3339_millis;
use tokio::{sync::Mutex, task::JoinSet};

use crate::{
    cut::{MOST_LOSSES, OUT_OF_REACH, release, renew},
    error::{Error, Result},
    options::{Options, Stage},
    patience::persist,
};

pub(crate) struct Lease {
    /// The first answer.
    pub info: OpenMomentResponse,
    /// For the moment's keyspace, or for `default` if that is deleted.
    pub reader: Admin,
    options: Options,
    cut: Mutex<Cut>,
}

struct Cut {
    opened: OpenMomentResponse,
    /// The cuts that were lost before it.
    losses: u32,
    /// Ends when it is dropped.
    _renewing: JoinSet<()>,
}

impl Cut {
    fn new(reader: &Admin, opened: OpenMomentResponse, losses: u32) -> Self {
        let mut renewing = JoinSet::new();
        renewing.spawn(renew(reader.clone(), opened.cut));
        Cut { opened, losses, _renewing: renewing }
    }
}

impl Lease {
    pub(super) async fn open(
        client: &RaftKVClient,
        before: Before,
        options: &Options,
    ) -> Result<Self> {
        let info = rebuild(&client.admin(), None, before, options).await?;
        let reader = client.keyspace(keyspace_to_read(&info)).admin();
        let cut = Mutex::new(Cut::new(&reader, info.clone(), 0));
        Ok(Lease { info, reader, options: options.clone(), cut })
    }

    /// The name of the reader's keyspace.
    pub(crate) fn keyspace(&self) -> &str {
        keyspace_to_read(&self.info)
    }

    pub(crate) async fn read_shard(
        &self,
        request: ReadShardRequest,
    ) -> Result<(ShardPosition, ShardStream)> {
        let mut cut = self.cut.lock().await;
        loop {
            match self.reader.read_moment(&cut.opened, request.clone()).await {
                Err(ClientError::Conflict { .. }) if cut.losses < MOST_LOSSES => {
                    release(&self.reader, cut.opened.cut).await;
                    *cut = Cut::new(&self.reader, self.reopen().await?, cut.losses + 1);
                }
                Err(ClientError::NotLeader { .. }) => {
                    return Err(Error::Refused(OUT_OF_REACH.to_owned()));
                }
                read => return Ok(read?),
            }
        }
    }

    pub(crate) async fn module(&self, sha256: &str) -> Result<Bytes> {
        let cut = self.cut.lock().await;
        persist(&self.options, || self.reader.moment_module(&cut.opened, sha256)).await
    }

    pub(super) async fn release(&self) {
        let cut = self.cut.lock().await.opened.cut;
        release(&self.reader, cut).await;
    }

    async fn reopen(&self) -> Result<OpenMomentResponse> {
        let OpenMomentResponse { keyspace, keyspace_id, unix_ms, .. } = &self.info;
        let before = Before::UnixMs(*unix_ms);
        let opened = rebuild(&self.reader, Some(keyspace.as_str()), before, &self.options).await?;
        if (opened.keyspace_id, opened.unix_ms) == (*keyspace_id, *unix_ms) {
            return Ok(opened);
        }
        release(&self.reader, opened.cut).await;
        Err(Error::Refused(format!(
            "the nodes that answer no longer have the moment {} of keyspace {keyspace}: start the \
             others, or choose another from `raft-kv-client history list`",
            rfc3339_millis(*unix_ms)
        )))
    }
}

fn keyspace_to_read(moment: &OpenMomentResponse) -> &str {
    if moment.is_deleted { DEFAULT_KEYSPACE } else { &moment.keyspace }
}

async fn rebuild(
    admin: &Admin,
    keyspace: Option<&str>,
    before: Before,
    options: &Options,
) -> Result<OpenMomentResponse> {
    let progress = |percent: u32| options.report(Stage::Rebuilding, 0, (percent.into(), 100));
    persist(options, || admin.open_moment(keyspace, before, progress)).await
}
