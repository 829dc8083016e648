//! An earlier state of a keyspace, which the nodes rebuild from their history.

mod lease;

use std::{collections::BTreeMap, mem, path::Path, sync::Arc, vec};

use bytes::Bytes;
use raft_kv_client::{Before, EventMode, OpenMomentResponse, RaftKVClient};
use raft_kv_proto::{
    rows::{Digest, MAIL_MARK, rows_of},
    v1::ShardContent,
};

pub(crate) use self::lease::Lease;
use crate::{
    create::Plan,
    cut::Source,
    error::{Error, Result},
    folder::Folder,
    manifest::{Manifest, Origin},
    options::Options,
    patience::Patience,
    scope::Scope,
    visit::Visit,
    walk::{Walk, digests_on, survey_on},
};

/// An open moment of a keyspace's history. It stays the same while nodes fail and shards change.
///
/// The nodes keep few moments open at a time, so [close](Moment::close) it. One that is dropped lasts 30 s more.
///
/// ```no_run
/// # async fn example(client: raft_kv_client::RaftKVClient) -> Result<(), raft_kv_backup::Error> {
/// use raft_kv_backup::{Moment, Options};
/// use raft_kv_client::Before;
///
/// let (options, before) = (Options::new(), Before::Age(std::time::Duration::from_secs(600)));
/// let moment = Moment::open(&client, before, &options).await?;
/// let mut rows = moment.rows(0..moment.info().slots);
/// while let Some(row) = rows.next().await? {
///     println!("slot {} had a value of {} bytes", row.slot, row.value.len());
/// }
/// drop(rows);
/// moment.close().await;
/// # Ok(())
/// # }
/// ```
pub struct Moment<'a> {
    client: &'a RaftKVClient,
    options: &'a Options,
    lease: Arc<Lease>,
    source: Source<'a>,
}

/// A row as its plugin has stored it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// Its slot, counted from the keyspace's first.
    pub slot: u32,
    /// Its key in that slot.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
}

/// The rows of some slots as they arrive; see [`Moment::rows`].
pub struct Rows<'a> {
    moment: &'a Moment<'a>,
    walk: Walk<'a>,
    visit: Option<Visit<'a>>,
    /// The rest of the last block.
    ready: vec::IntoIter<Row>,
}

impl<'a> Moment<'a> {
    /// Opens the last moment of the client's keyspace at or before a time. That needs the role `backup` there.
    ///
    /// With that role on the whole cluster, the moment may be of a keyspace that had the name earlier, or was deleted
    /// since: see `is_deleted` in [`Moment::info`].
    ///
    /// # Errors
    /// [`Error::Cluster`] with a conflict names the nearest moments if there is none for the time.
    pub async fn open(
        client: &'a RaftKVClient,
        before: Before,
        options: &'a Options,
    ) -> Result<Self> {
        let lease = Arc::new(Lease::open(client, before, options).await?);
        let source = Source::of_moment(client, Arc::clone(&lease), options);
        Ok(Moment { client, options, lease, source })
    }

    /// Its time, and its keyspace's name, id, slots, settings and plugins.
    pub fn info(&self) -> &OpenMomentResponse {
        &self.lease.info
    }

    /// Writes it as a backup, as [`create`](crate::create()) does with the present state.
    pub async fn back_up(&self, folder: &Path, base: Option<&Path>) -> Result<Manifest> {
        let options = self.options;
        let base = base.map(|base| Folder::at(base, options)).transpose()?;
        let scope = Scope::of_moment(&self.lease, options).await?;
        let plan = Plan::of_moment(self.client, scope, Folder::at(folder, options)?, base, options);
        plan.await?.write(&self.source, options).await
    }

    /// The digests of the slots that have rows, messages included. The nodes read all rows for them, and send none.
    pub async fn digests(&self) -> Result<BTreeMap<u32, Digest>> {
        digests_on(&self.lease.reader, self.walk(), self.options).await
    }

    /// The token from which a watch of its keyspace gets exactly the later events. None if the keyspace kept no events.
    pub async fn resume_token(&self) -> Result<Option<String>> {
        let info = self.info();
        if info.events.parse().is_ok_and(|mode: EventMode| mode == EventMode::Off) {
            return Ok(None);
        }
        let scope = Scope::of_moment(&self.lease, self.options).await?;
        let (mut ranges, mut first_slot) = (BTreeMap::new(), 0);
        for shard in survey_on(&self.lease.reader, self.walk(), self.options).await? {
            let index = shard.index_base.saturating_add(shard.applied_index);
            ranges.extend(shard.slots.iter().map(|range| ([range.start, range.end], index)));
            first_slot = shard.first_slot;
        }
        let origin = Origin { keyspace_id: info.keyspace_id, first_slot };
        Ok(Some(origin.token(&scope.cluster.cluster_id, ranges)))
    }

    /// The plugin's rows in some slots: shard by shard, and in a shard in the order of their slots and keys.
    pub fn rows(&self, slots: impl IntoIterator<Item = u32>) -> Rows<'_> {
        Rows {
            moment: self,
            walk: self.walk().only(slots),
            visit: None,
            ready: Vec::new().into_iter(),
        }
    }

    /// The module of one of its plugins, by its SHA-256 in hex.
    pub async fn module(&self, sha256: &str) -> Result<Bytes> {
        self.lease.module(sha256).await
    }

    /// Frees it on the nodes.
    pub async fn close(self) {
        self.lease.release().await;
    }

    fn walk(&self) -> Walk<'_> {
        Walk::of(&self.source, self.info().slots).with_mail(true)
    }
}

impl Rows<'_> {
    /// The next row; none after the last.
    ///
    /// # Errors
    /// If the nodes fail for too long. Begin again with [`Moment::rows`] then.
    pub async fn next(&mut self) -> Result<Option<Row>> {
        loop {
            if let Some(row) = self.ready.next() {
                return Ok(Some(row));
            }
            let Some(visit) = &mut self.visit else {
                let Some(slot) = self.walk.next_slot() else { return Ok(None) };
                self.visit = Some(visit_for_rows(self.moment, &self.walk, slot).await?);
                continue;
            };
            match visit.next().await? {
                Some(block) if block.slot & MAIL_MARK == 0 => {
                    self.ready = rows_in(block.slot, &block.rows)?.into_iter();
                }
                Some(_) => {}
                None => {
                    self.walk.finish(mem::take(&mut visit.slots));
                    self.visit = None;
                }
            }
        }
    }
}

async fn visit_for_rows<'a>(moment: &Moment<'_>, walk: &Walk<'a>, slot: u32) -> Result<Visit<'a>> {
    let mut request = walk.request(slot, ShardContent::Rows);
    request.bytes_per_second = moment.options.bytes_per_second;
    let mut patience = Patience::new(moment.options);
    loop {
        match walk.visit(&moment.lease.reader, request.clone()).await {
            Ok(visit) => return Ok(visit),
            Err(error) => patience.after(error).await?,
        }
    }
}

fn rows_in(slot: u32, block: &Bytes) -> Result<Vec<Row>> {
    let rows =
        rows_of(block).ok_or_else(|| Error::bad_response("with a malformed block of rows"))?;
    let row = |(key, value): (&[u8], &[u8])| Row {
        slot,
        key: block.slice_ref(key),
        value: block.slice_ref(value),
    };
    Ok(rows.into_iter().map(row).collect())
}
