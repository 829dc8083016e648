//! Plain files beside the database.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

/// The folder that a new ext4 volume has at its root. It belongs to root, and others cannot read it.
pub const LOST_AND_FOUND: &str = "lost+found";

/// The folder of a node's history, within that of its database.
pub const HISTORY_FOLDER: &str = "history";

/// The paths in a folder, without [`LOST_AND_FOUND`].
pub fn entries_of(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !path.ends_with(LOST_AND_FOUND));
    Ok(paths)
}

/// Writes a file atomically and durably.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = draft_of(path);
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    open_parent(path)?.sync_all()
}

/// Creates a folder for its owner alone, with its parents, if it is missing.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates a folder if it is missing, and makes its path and its entries durable. An existing folder is
/// synced too, since the process that last changed it may have been killed before its own sync.
pub fn create_folder_durably(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let folder = File::open(path)?;
    folder.sync_all()?;
    let disk = folder.metadata()?.dev();
    // A service may lack the right to read the folders above its own.
    let Ok(path) = path.canonicalize() else { return Ok(()) };
    for parent in path.ancestors().skip(1).map_while(|parent| File::open(parent).ok()) {
        if parent.metadata()?.dev() != disk {
            break;
        }
        parent.sync_all()?;
    }
    Ok(())
}

/// Opens the folder that holds `path`, to sync or lock it.
pub fn open_parent(path: &Path) -> io::Result<File> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))
}

/// The temporary file that [`write_durably`] renames to `path`.
pub fn draft_of(path: &Path) -> PathBuf {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".tmp");
    draft.into()
}

/// The total size of the files below a folder. Files that vanish meanwhile count as zero. Links to
/// folders are followed at the top level only. [`HISTORY_FOLDER`] is left out: most of its files are hard
/// links to others.
pub fn folder_bytes(path: &Path) -> u64 {
    bytes_below(path, true)
}

fn bytes_below(path: &Path, follows_links: bool) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() || (follows_links && metadata.is_symlink()) => {
            bytes_below(&entry.path(), false)
        }
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().filter(|entry| entry.file_name() != HISTORY_FOLDER).map(size).sum()
}
