//! Writes audit lines to the node's log, and to a separate file if one is configured.
//!
//! A thread appends to the file and syncs it, so no request waits for that disk. The file is opened for
//! each batch of lines, so it can be rotated by renaming. The thread also renames a file that reaches its
//! size limit.

use std::{
    collections::HashMap,
    fs::{self, File, OpenOptions},
    io::{self, Write},
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc, LazyLock,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use prometheus::{IntCounter, register_int_counter};
use serde::Serialize;

use super::blocks::{self, Series, Sum, Windows};

/// Lines that may wait for the disk.
const QUEUED_LINES: usize = 4096;
/// Lines per window for the refused calls of one user, or of all unauthenticated callers. More
/// could fill the disk, or crowd the lines of served calls out of the queue.
const REFUSED_LINES: u32 = 100;
const WINDOW: Duration = Duration::from_secs(10);
/// A file of this size replaces the one with [`OLD_SUFFIX`], and a new one begins. `logrotate` numbers
/// its files, so this name cannot be one of them.
const FILE_BYTES: u64 = 256 << 20;
const OLD_SUFFIX: &str = ".old";

static DROPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Lines of the audit log that were left out, or did not reach its file";
    let counter = register_int_counter!("raftkv_audit_dropped_lines_total", help);
    counter.expect("the name is valid and used once")
});

/// One admin call.
#[derive(Serialize)]
pub(super) struct Record<'a> {
    pub(super) user: Option<&'a str>,
    pub(super) caller: SocketAddr,
    pub(super) call: &'a str,
    pub(super) request_id: Option<&'a str>,
    pub(super) detail: &'a str,
    pub(super) status: &'a str,
    pub(super) duration_ms: u64,
}

#[derive(Serialize)]
struct Dated<'a> {
    timestamp: String,
    #[serde(flatten)]
    record: &'a Record<'a>,
}

/// A node's audit log. Dropping it waits for the lines that are queued.
#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    file: Option<(SyncSender<String>, JoinHandle<()>)>,
    /// By user: the beginning of the current window, and the refused calls in it.
    refused: Mutex<HashMap<Option<String>, (Instant, u32)>>,
    blocks: Windows,
}

impl AuditLog {
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, String> {
        LazyLock::force(&DROPPED);
        let start = |path: &Path| {
            open(path).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            let (path, (lines, queue)) = (path.to_owned(), sync_channel(QUEUED_LINES));
            let thread = thread::Builder::new().name("audit".to_owned());
            let writer = thread.spawn(move || append_all(&path, &queue));
            let writer = writer.map_err(|error| format!("cannot start a thread: {error}"))?;
            Ok::<_, String>((lines, writer))
        };
        let file = path.map(start).transpose()?;
        Ok(AuditLog { file, refused: Mutex::default(), blocks: Windows::default() })
    }

    /// `is_bounded` is for the calls that no limit per caller holds back.
    pub(super) fn write(&self, record: &Record<'_>, is_bounded: bool) {
        if is_bounded && !self.admits_refused(record.user, Instant::now()) {
            return DROPPED.inc();
        }
        let Record { user, caller, call, request_id, detail, status, duration_ms } = *record;
        tracing::info!(
            target: "audit",
            user, %caller, call, request_id, detail, status, duration_ms,
            "admin call"
        );
        if let Some((lines, _)) = &self.file {
            let timestamp = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
            let line = serde_json::to_string(&Dated { timestamp, record });
            let line = line.expect("strings and numbers always serialize");
            if lines.try_send(format!("{}\n", raft_kv_text::escape_json(&line))).is_err() {
                DROPPED.inc();
            }
        }
    }

    /// Adds a block of a restore to a sum. Returns false if it needs a line of its own.
    pub(super) fn add_block(
        self: &Arc<Self>,
        series: Series,
        bytes: u64,
        duration_ms: u64,
    ) -> bool {
        if self.blocks.add(&series, bytes, duration_ms) {
            return true;
        }
        let log = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(blocks::WINDOW).await;
            if let Some(log) = log.upgrade() {
                log.write_sum(&series);
            }
        });
        false
    }

    /// Writes the pending summaries at shutdown.
    pub(crate) fn write_sums(&self) {
        for series in self.blocks.open() {
            self.write_sum(&series);
        }
    }

    fn write_sum(&self, series: &Series) {
        let sum = self.blocks.close(series).filter(|sum| sum.blocks > 0);
        let Some(Sum { blocks, bytes, duration_ms }) = sum else { return };
        let detail = format!("backup {:016x}, {blocks} more blocks, {bytes} bytes", series.backup);
        let record = Record {
            user: series.user.as_deref(),
            caller: series.caller,
            call: "raftkv.v1.Admin/RestoreRows",
            request_id: None,
            detail: &detail,
            status: "Ok",
            duration_ms,
        };
        self.write(&record, false);
    }

    fn admits_refused(&self, user: Option<&str>, now: Instant) -> bool {
        let mut windows = self.refused.lock();
        let (began, calls) = windows.entry(user.map(str::to_owned)).or_insert((now, 0));
        if now.duration_since(*began) >= WINDOW {
            (*began, *calls) = (now, 0);
        }
        *calls = calls.saturating_add(1);
        *calls <= REFUSED_LINES
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.write_sums();
        if let Some((lines, writer)) = self.file.take() {
            drop(lines);
            // A panic of the writer was reported when it happened.
            let _ = writer.join();
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    let is_new = !path.exists();
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    // The node may lack the right to read the folder, and some file systems cannot sync one.
    if is_new && let Ok(folder) = raft_kv_common::files::open_parent(path) {
        drop(folder.sync_all());
    }
    Ok(file)
}

/// Renames a full file. Symlinks, pipes and devices are left to the operator.
fn rotate(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.len() >= FILE_BYTES) {
        return Ok(());
    }
    let mut old = path.as_os_str().to_owned();
    old.push(OLD_SUFFIX);
    let old = Path::new(&old);
    let replaces = old.exists();
    fs::rename(path, old)?;
    let lost = if replaces { "; the previous file of that name is deleted" } else { "" };
    tracing::warn!(
        "the full audit log is now {}: archive it before the next rotation replaces it{lost}",
        old.display()
    );
    Ok(())
}

fn append_all(path: &Path, queue: &Receiver<String>) {
    let (mut is_failing, mut is_overdue) = (false, false);
    while let Ok(first) = queue.recv() {
        let lines: Vec<String> =
            [first].into_iter().chain(queue.try_iter().take(QUEUED_LINES)).collect();
        let rotated = rotate(path);
        if let (Err(error), false) = (&rotated, is_overdue) {
            let path = path.display();
            tracing::warn!("cannot rename the full audit log {path}: {error}; rotate it yourself");
        }
        is_overdue = rotated.is_err();
        let written = open(path).and_then(|mut file| {
            file.write_all(lines.concat().as_bytes())?;
            // A pipe or a terminal cannot be synced.
            if file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }
        });
        if let Err(error) = &written {
            DROPPED.inc_by(lines.len() as u64);
            if !is_failing {
                tracing::error!("cannot write the audit log {}: {error}", path.display());
            }
        }
        is_failing = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_calls_get_a_bounded_number_of_lines_for_each_user_and_window() {
        let (log, now) = (AuditLog::default(), Instant::now());
        for at in [now, now + WINDOW] {
            for user in [None, Some("alice"), Some("bob")] {
                let admitted = (0..1000).filter(|_| log.admits_refused(user, at)).count();
                assert_eq!(admitted, REFUSED_LINES as usize);
            }
        }
    }
}
