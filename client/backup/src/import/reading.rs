//! Runs the parsers, which block, on a thread, and passes input to it and batches of records back.
//!
//! Input is read only while the caller waits for a batch. A read of stdin cannot be cancelled, so one that
//! was still pending after a failure would keep the program from ending.

use std::{
    io::{self, BufRead, BufReader, Cursor, Read},
    mem, panic,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::mpsc,
    task::{self, JoinHandle},
};

use super::{
    BATCH_BYTES, BATCH_KEYS, Import,
    ambiguity::RecordCheck,
    csv, json,
    record::{Emit, Record},
    report::{Fault, ImportFormat, Imported, Place},
    source::{Source, is_line_end, unreadable},
};
use crate::create::now_unix_ms;

/// Input is read in pieces of at most this size.
const CHUNK_BYTES: usize = 1 << 20;
const ABANDONED: &str = "the import has ended";
const LEASED: &str = "the key has a lease in etcd, and the export does not say how long that lasts: give \
                      such keys a TTL with --lease-ttl, or import the whole etcd";

enum Event {
    NeedsInput,
    Batch(Vec<Record>),
}

/// An input that is being parsed. Dropping it ends the thread.
pub(super) struct Reading<R> {
    input: R,
    /// An empty chunk is the end of the input.
    chunks: mpsc::Sender<io::Result<Vec<u8>>>,
    events: mpsc::Receiver<Event>,
    parser: JoinHandle<Result<Imported, Fault>>,
}

impl<R: AsyncRead + Unpin> Reading<R> {
    pub(super) fn start(input: R, import: Import) -> Self {
        let ((chunks, to_parse), (parsed, events)) = (mpsc::channel(1), mpsc::channel(1));
        let feed = Feed {
            events: parsed.clone(),
            chunks: to_parse,
            chunk: Cursor::default(),
            is_over: false,
        };
        let parser = task::spawn_blocking(move || parse_in_batches(feed, import, &parsed));
        Reading { input, chunks, events, parser }
    }

    /// The next records; `None` at the end of the input, or at its first fault.
    pub(super) async fn next_batch(&mut self) -> Option<Vec<Record>> {
        loop {
            match self.events.recv().await? {
                Event::Batch(records) => return Some(records),
                Event::NeedsInput => {
                    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                    let read = self.input.read_buf(&mut chunk).await;
                    self.chunks.send(read.map(|_| chunk)).await.ok()?;
                }
            }
        }
    }

    /// Returns the parser's result. Call it after the last batch.
    pub(super) async fn finish(self) -> Result<Imported, Fault> {
        self.parser.await.unwrap_or_else(|error| panic::resume_unwind(error.into_panic()))
    }
}

/// The input, as the thread sees it.
struct Feed {
    events: mpsc::Sender<Event>,
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    chunk: Cursor<Vec<u8>>,
    is_over: bool,
}

impl Read for Feed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_over && self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let asked = self.events.blocking_send(Event::NeedsInput).ok();
            let chunk = asked.and_then(|()| self.chunks.blocking_recv());
            self.chunk = Cursor::new(chunk.ok_or_else(|| io::Error::other(ABANDONED))??);
            self.is_over = self.chunk.get_ref().is_empty();
        }
        Read::read(&mut self.chunk, buffer)
    }
}

/// The records before a fault are passed on too.
fn parse_in_batches(
    feed: Feed,
    Import { format, lease_ttl, .. }: Import,
    events: &mpsc::Sender<Event>,
) -> Result<Imported, Fault> {
    let send = |batch: Vec<Record>| match batch.last().map(|record| record.place) {
        Some(place) => {
            events.blocking_send(Event::Batch(batch)).map_err(|_| place.fault(ABANDONED))
        }
        None => Ok(()),
    };
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let (mut keys, mut leased_keys, mut flagged_keys, mut expired_keys) = (0, 0, 0, 0);
    let mut check = RecordCheck::default();
    let parsed = parse(feed, format, &mut |mut record: Record| {
        if record.has_lease {
            record.ttl = Some(lease_ttl.ok_or_else(|| record.place.fault(LEASED))?);
        }
        expired_keys += u64::from(record.expires_at_ms.is_some_and(|at| at <= now_unix_ms()));
        check.push(&record);
        keys += 1;
        leased_keys += u64::from(record.has_lease);
        flagged_keys += u64::from(record.has_flags);
        bytes += record.bytes();
        batch.push(record);
        if batch.len() < BATCH_KEYS && bytes < BATCH_BYTES {
            return Ok(());
        }
        bytes = 0;
        send(mem::take(&mut batch))
    });
    send(batch)?;
    let mut imported = Imported { keys, leased_keys, flagged_keys, expired_keys, ..parsed? };
    let is_text = matches!(imported.format, ImportFormat::Json | ImportFormat::Csv);
    imported.ambiguities.extend(check.finish(is_text && format.is_none()));
    imported.ambiguities.sort_by_key(|ambiguity| ambiguity.place.line);
    Ok(imported)
}

/// Tells JSON from CSV by the first character.
fn parse(feed: Feed, format: Option<ImportFormat>, emit: Emit<'_>) -> Result<Imported, Fault> {
    let at = |problem: String| Place::of_line(1).fault(problem);
    let mut input = BufReader::new(feed);
    let start = input.fill_buf().map_err(unreadable).map_err(at)?;
    if let [b'P', b'K', 3, 4, ..] | [0x1f, 0x8b, ..] = start {
        return Err(at(
            "the input is compressed or a workbook: unpack it, or save it as CSV".into()
        ));
    }
    let mut source = Source::new(raft_kv_text::Reader::new(input));
    let mut space = Vec::new();
    source.take_while(&mut space, |byte| byte.is_ascii_whitespace()).map_err(at)?;
    match (format, source.peek().map_err(at)?) {
        (_, None) => Ok(Imported { format: format.unwrap_or_default(), ..Imported::default() }),
        (None, Some(b'{' | b'[')) => json::read(source, None, emit),
        (None | Some(ImportFormat::Csv), _) => {
            // A header may begin with a tab, after an unnamed column.
            let indent = space.rsplit(|byte| is_line_end(*byte)).next().unwrap_or_default();
            csv::read(source, indent.to_vec(), emit)
        }
        (Some(_), _) => json::read(source, format, emit),
    }
}
