//! Reading one shard, over as many streams as it takes.
//!
//! A broken stream continues at the node's last bookmark, on any node. *Invariant:* the rows of a visit are of one
//! position of the shard's log.

use raft_kv_client::{Admin, Error as ClientError, ShardStream};
use raft_kv_proto::v1::{ReadShardRequest, ReadShardResponse, ShardContent, ShardPosition};

use crate::{
    cut::Source,
    error::{Error, Result},
};

/// A visit fails after this many streams in a row that brought nothing new.
const MOST_FRUITLESS: u32 = 6;

/// A request for a shard, and where to send it.
pub(crate) struct Reading<'a> {
    pub admin: Admin,
    /// Without one, the shard is read as it is now.
    pub source: Option<&'a Source<'a>>,
    pub request: ReadShardRequest,
}

/// A snapshot of one shard.
pub(crate) struct Visit<'a> {
    pub position: ShardPosition,
    /// The slots that it adds to the walk, in order; at least one.
    pub slots: Vec<u32>,
    reading: Reading<'a>,
    stream: ShardStream,
    /// The slots whose digests have yet to arrive.
    left: usize,
}

impl Reading<'_> {
    pub(crate) async fn open(&self) -> Result<(ShardPosition, ShardStream)> {
        match self.source {
            Some(source) => source.read_shard(&self.admin, self.request.clone()).await,
            None => Ok(self.admin.read_shard(self.request.clone()).await?),
        }
    }
}

impl<'a> Visit<'a> {
    pub(crate) fn new(
        reading: Reading<'a>,
        (position, stream): (ShardPosition, ShardStream),
        slots: Vec<u32>,
    ) -> Self {
        let left =
            if reading.request.content() == ShardContent::Position { 0 } else { slots.len() };
        Visit { position, slots, reading, stream, left }
    }

    /// The next message; none after the last slot. After an error, the shard has to be read from its beginning.
    pub(crate) async fn next(&mut self) -> Result<Option<ReadShardResponse>> {
        let mut streams = 0;
        loop {
            let error = match self.stream.next().await {
                Ok(Some(message)) => {
                    if !message.bookmark.is_empty() {
                        self.reading.request.bookmark = message.bookmark.clone();
                    }
                    self.left = self.left.saturating_sub(message.digest.iter().len());
                    return Ok(Some(message));
                }
                _ if self.left == 0 => return Ok(None),
                Ok(None) => {
                    unavailable("the stream of a shard ended before its last slot".to_owned())
                }
                Err(error) => error.into(),
            };
            streams += 1;
            if self.reading.request.bookmark.is_empty() || streams > MOST_FRUITLESS {
                return Err(error);
            }
            self.reopen(error).await?;
        }
    }

    async fn reopen(&mut self, cause: Error) -> Result<()> {
        // The connection may break again between the answer and its first message.
        let (position, stream) = match self.reading.open().await {
            Err(Error::Cluster(ClientError::Unavailable { .. })) => self.reading.open().await?,
            opened => opened?,
        };
        if !stream.is_continued() {
            return Err(cause);
        }
        // A comparison of digests is of no single moment anyway.
        let with_rows = self.reading.request.content() == ShardContent::Rows;
        let state = |shard: &ShardPosition| {
            (
                shard.group,
                with_rows.then_some((shard.applied_index, shard.state_hash, shard.feature_level)),
            )
        };
        if state(&position) != state(&self.position) || position.slots != self.position.slots {
            let problem = format!(
                "shard {} has changed since its stream broke, and no pause has fixed its state: {cause}",
                position.shard
            );
            return Err(match self.reading.source.filter(|source| source.could_be_cut()) {
                Some(source) => source.lose(problem),
                None => unavailable(problem),
            });
        }
        self.stream = stream;
        Ok(())
    }
}

fn unavailable(message: String) -> Error {
    ClientError::Unavailable { message }.into()
}
