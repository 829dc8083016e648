//! Visiting each slot of a keyspace exactly once, shard by shard, while shards split and merge.
//!
//! No list of shards is trusted. The walk asks for the shard that owns the lowest slot which is not done,
//! and takes those slots of that shard's snapshot which are not done either.

use raft_kv_client::Admin;
use raft_kv_proto::{
    message,
    rows::{Digest, MAIL_MARK},
    v1::{ReadShardRequest, ShardContent, ShardPosition, SlotDigest},
};

use crate::{
    cut::Source,
    error::{Error, Result},
    manifest::Digests,
    options::{Options, Stage},
    patience::Patience,
    visit::{Reading, Visit},
};

/// The slots that are done.
pub(crate) struct Walk<'a> {
    done: Vec<bool>,
    /// Without one, the shards are read as they are now.
    source: Option<&'a Source<'a>>,
    /// Whether it asks for mail rows too.
    with_mail: bool,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(slots: u32) -> Self {
        Walk { done: vec![false; slots as usize], source: None, with_mail: false }
    }

    pub(crate) fn of(source: &'a Source<'a>, slots: u32) -> Self {
        Walk { source: Some(source), ..Self::new(slots) }
    }

    pub(crate) fn with_mail(self, with_mail: bool) -> Self {
        Walk { with_mail, ..self }
    }

    /// Leaves the other slots out.
    pub(crate) fn only(mut self, slots: impl IntoIterator<Item = u32>) -> Self {
        self.done.fill(true);
        for slot in slots {
            if let Some(done) = self.done.get_mut(slot as usize) {
                *done = false;
            }
        }
        self
    }

    /// The lowest slot that is not done.
    pub(crate) fn next_slot(&self) -> Option<u32> {
        self.done.iter().position(|done| !done).map(|slot| slot as u32)
    }

    /// The number of finished slots, and the total.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.done.iter().filter(|done| **done).count() as u64, self.done.len() as u64)
    }

    /// A request for the shard that owns `slot`, without the slots that are done.
    pub(crate) fn request(&self, slot: u32, content: ShardContent) -> ReadShardRequest {
        let byte =
            |slots: &[bool]| slots.iter().rfold(0, |bits, done| (bits << 1) | u8::from(*done));
        let skipped_slots = self.done.chunks(8).map(byte).collect::<Vec<u8>>().into();
        message!(ReadShardRequest {
            slot,
            content: content.into(),
            skipped_slots,
            bytes_per_second: 0
        })
    }

    pub(crate) async fn visit(
        &self,
        admin: &Admin,
        request: ReadShardRequest,
    ) -> Result<Visit<'a>> {
        let (slot, mark) = (request.slot, if self.with_mail { MAIL_MARK } else { 0 });
        let request = message!(ReadShardRequest { slot: slot | mark, ..request });
        let reading = Reading { admin: admin.clone(), source: self.source, request };
        let (position, stream) = reading.open().await?;
        let is_there = position.slots.iter().all(|range| range.end as usize <= self.done.len());
        let slots: Vec<u32> = match is_there {
            true => slots_of(&position).filter(|slot| !self.done[*slot as usize]).collect(),
            false => Vec::new(),
        };
        if slots.first() != Some(&slot) {
            return Err(Error::bad_response("with another shard than the one asked for"));
        }
        Ok(Visit::new(reading, (position, stream), slots))
    }

    /// Visits the shard that owns `slot` for its position alone. The stream is read to its end: the node's
    /// audit log would show a dropped one as cancelled.
    pub(crate) async fn look(&self, admin: &Admin, slot: u32) -> Result<Visit<'a>> {
        let mut visit = self.visit(admin, self.request(slot, ShardContent::Position)).await?;
        while visit.next().await?.is_some() {}
        Ok(visit)
    }

    pub(crate) fn finish(&mut self, slots: impl IntoIterator<Item = u32>) {
        for slot in slots {
            self.done[slot as usize] = true;
        }
    }
}

pub(crate) fn slots_of(shard: &ShardPosition) -> impl Iterator<Item = u32> + '_ {
    shard.slots.iter().flat_map(|range| range.start..range.end)
}

/// The digests received from a stream.
#[derive(Default)]
pub(crate) struct Received {
    slots: Vec<u32>,
    digests: Digests,
}

impl Received {
    pub(crate) fn note(&mut self, slot: u32, SlotDigest { rows, bytes, hash, .. }: SlotDigest) {
        let slot = slot & !MAIL_MARK;
        self.slots.push(slot);
        if rows > 0 {
            self.digests.insert(slot, Digest { rows, bytes, hash });
        }
    }

    pub(crate) fn slots(&self) -> u64 {
        self.slots.len() as u64
    }

    /// The digests, if the stream had exactly these slots.
    pub(crate) fn of(self, slots: &[u32]) -> Result<Digests> {
        if self.slots != slots {
            let message = "the stream of a shard ended before its last slot".to_owned();
            return Err(raft_kv_client::Error::Unavailable { message }.into());
        }
        Ok(self.digests)
    }
}

/// The position of each shard, in the order of their lowest slots.
pub(crate) async fn survey(
    admin: &Admin,
    slots: u32,
    options: &Options,
) -> Result<Vec<ShardPosition>> {
    survey_on(admin, Walk::new(slots), options).await
}

/// [`survey`] of the slots of a walk.
pub(crate) async fn survey_on(
    admin: &Admin,
    mut walk: Walk<'_>,
    options: &Options,
) -> Result<Vec<ShardPosition>> {
    let (mut shards, mut patience) = (Vec::new(), Patience::new(options));
    while let Some(slot) = walk.next_slot() {
        match walk.look(admin, slot).await {
            Ok(Visit { position, slots, .. }) => {
                walk.finish(slots);
                shards.push(position);
                patience = Patience::new(options);
            }
            Err(error) => patience.after(error).await?,
        }
    }
    Ok(shards)
}

/// The digests of all slots. The nodes read all rows for them, and send none.
pub(crate) async fn digests(
    admin: &Admin,
    slots: u32,
    with_mail: bool,
    options: &Options,
) -> Result<Digests> {
    digests_on(admin, Walk::new(slots).with_mail(with_mail), options).await
}

/// [`digests`] of the slots of a walk.
pub(crate) async fn digests_on(
    admin: &Admin,
    mut walk: Walk<'_>,
    options: &Options,
) -> Result<Digests> {
    let (mut all, mut patience) = (Digests::new(), Patience::new(options));
    while let Some(slot) = walk.next_slot() {
        let bytes = all.values().map(|digest| digest.bytes).sum();
        match shard_digests(admin, &walk, (slot, bytes), options).await {
            Ok((slots, digests)) => {
                walk.finish(slots);
                all.extend(digests);
                patience = Patience::new(options);
            }
            Err(error) => patience.after(error).await?,
        }
    }
    Ok(all)
}

/// The slots and digests of the shard that owns `slot`. The reported progress starts at `bytes`.
async fn shard_digests(
    admin: &Admin,
    walk: &Walk<'_>,
    (slot, mut bytes): (u32, u64),
    options: &Options,
) -> Result<(Vec<u32>, Digests)> {
    let mut request = walk.request(slot, ShardContent::Digests);
    request.bytes_per_second = options.bytes_per_second;
    let mut visit = walk.visit(admin, request).await?;
    let (mut received, (done, total)) = (Received::default(), walk.counts());
    while let Some(message) = visit.next().await? {
        if let Some(digest) = message.digest {
            bytes += digest.bytes;
            received.note(message.slot, digest);
            options.report(Stage::Comparing, bytes, (done + received.slots(), total));
        }
    }
    let digests = received.of(&visit.slots)?;
    Ok((visit.slots, digests))
}
