//! Deletes a log file, and frees its blocks in small steps.
//!
//! Freeing 64 MiB at once can hold up all syncs on the disk for tens of milliseconds, and a purge deletes many
//! such files. Only a file that no name leads to, even after a power cut, loses blocks. It keeps its length, so
//! a late reader finds a bad checksum and looks its entries up again.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use super::sync_folder;

const STEP_BYTES: u64 = 2 << 20;
/// The rest is then freed at once, so that deletions keep up with a busy disk's writes.
const LONGEST: Duration = Duration::from_millis(250);

pub(super) fn remove(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path);
    fs::remove_file(path)?;
    if let (Ok(file), Some(folder)) = (file, path.parent()) {
        // Closing the file frees whatever is left.
        let _ = free_in_steps(&file, folder);
    }
    Ok(())
}

fn free_in_steps(file: &File, folder: &Path) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || metadata.len() <= STEP_BYTES {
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
    use std::os::unix::fs::symlink;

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
        let mut held = File::open(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
        let mut left = Vec::new();
        io::copy(&mut held, &mut left).unwrap();
        assert_eq!(left.len(), content().len());
        assert!(left[..STEP_BYTES as usize].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_file_with_another_name_keeps_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let [kept, hard, soft] = ["kept", "hard", "soft"].map(|name| folder.path().join(name));
        fs::write(&kept, content()).unwrap();
        fs::hard_link(&kept, &hard).unwrap();
        symlink(&kept, &soft).unwrap();
        for link in [hard, soft] {
            remove(&link).unwrap();
            assert!(!link.exists() && fs::read(&kept).unwrap() == content(), "{link:?}");
        }
    }
}
