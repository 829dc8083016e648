//! Deletes a log file, and frees its blocks in small steps.
//!
//! Freeing 64 MiB at once can hold up all syncs on the disk for tens of milliseconds, and a purge deletes many
//! such files. Only a file that no name leads to, even after a power cut, loses blocks. It keeps its length, so
//! a late reader finds a bad checksum and looks its entries up again.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        LazyLock,
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

use super::sync_folder;

const STEP_BYTES: u64 = 2 << 20;
/// The rest of a file is freed at once after this time, and so is a file that finds the queue full.
const LONGEST: Duration = Duration::from_millis(250);
const MOST_WAITING: usize = 16;

/// Deleted files with their folders, for a thread that neither a purge nor a stop waits for.
static DELETED: LazyLock<SyncSender<(File, PathBuf)>> = LazyLock::new(|| {
    let (sender, deleted) = sync_channel::<(File, PathBuf)>(MOST_WAITING);
    // After any failure, closing a file frees all that is left of it.
    let _ = thread::Builder::new().name("free-log".to_owned()).spawn(move || {
        for (file, folder) in deleted {
            let _ = free_in_steps(&file, &folder);
        }
    });
    sender
});

pub(super) fn remove(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path);
    fs::remove_file(path)?;
    if let (Ok(file), Some(folder)) = (file, path.parent())
        && file.metadata().is_ok_and(|metadata| metadata.len() > STEP_BYTES)
    {
        let _ = DELETED.try_send((file, folder.to_owned()));
    }
    Ok(())
}

fn free_in_steps(file: &File, folder: &Path) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    sync_folder(folder)?;
    let until = Instant::now() + LONGEST;
    for offset in (0..metadata.len()).step_by(STEP_BYTES as usize) {
        let began = Instant::now();
        punch_hole(file, offset)?;
        if Instant::now() >= until {
            break;
        }
        // The log's syncs get half of the disk's time.
        sleep(began.elapsed());
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn punch_hole(file: &File, offset: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};

    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, flags, offset, STEP_BYTES)?)
}

#[cfg(not(target_os = "linux"))]
fn punch_hole(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, symlink};

    use super::*;

    fn content() -> Vec<u8> {
        vec![7; 2 * STEP_BYTES as usize]
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_deleted_file_loses_blocks_before_it_is_closed_and_keeps_its_length() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        fs::write(&path, content()).unwrap();
        let held = File::open(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
        let (began, mut first) = (Instant::now(), vec![7; STEP_BYTES as usize]);
        while first.iter().any(|byte| *byte != 0) {
            assert!(began.elapsed() < Duration::from_secs(60), "its first step is not freed");
            sleep(Duration::from_millis(5));
            held.read_exact_at(&mut first, 0).unwrap();
        }
        assert_eq!(held.metadata().unwrap().len(), 2 * STEP_BYTES);
    }

    #[test]
    fn a_file_with_another_name_keeps_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let [kept, hard, soft] = ["kept", "hard", "soft"].map(|name| folder.path().join(name));
        fs::write(&kept, content()).unwrap();
        fs::hard_link(&kept, &hard).unwrap();
        symlink(&kept, &soft).unwrap();
        for link in [hard, soft] {
            let file = File::options().write(true).open(&link).unwrap();
            fs::remove_file(&link).unwrap();
            free_in_steps(&file, folder.path()).unwrap();
            assert!(fs::read(&kept).unwrap() == content(), "{link:?}");
        }
    }
}
