//! The folder of a backup, on a disk or in a bucket. Everything here blocks.
//!
//! Callers use the names, lengths and checksums of plain files. In an encrypted backup, this module
//! stores each as `NAME.age`, and keeps the sums of those for the [`Outline`].

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Read, Write},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use age::{DecryptError, stream::StreamWriter};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    error::{Error, Result},
    keys::{Identities, Recipients},
    manifest::{self, Checksum, FileSum},
    options::Options,
    outline::Outline,
    set,
    store::{Bucket, Claim, DRAFT, Disk, Entries, NewFile, Store, is_claim, is_url},
};

pub(crate) const ENCRYPTED: &str = ".age";

#[derive(Clone)]
pub(crate) struct Folder {
    store: Arc<dyn Store>,
    path: PathBuf,
    identities: Option<Identities>,
    /// For a backup that is made here.
    encrypt_to: Option<Recipients>,
    /// Of the backup that was made or loaded here.
    encryption: Option<Arc<Encryption>>,
    /// On this folder, or on its set's.
    claim: Option<Arc<Claim>>,
}

struct Encryption {
    recipients: Recipients,
    /// By their stored names.
    sums: Mutex<BTreeMap<String, FileSum>>,
}

impl Encryption {
    fn new(recipients: Recipients, sums: Vec<FileSum>) -> Arc<Self> {
        let sums = Mutex::new(sums.into_iter().map(|sum| (sum.name.clone(), sum)).collect());
        Arc::new(Encryption { recipients, sums })
    }

    fn sums(&self) -> MutexGuard<'_, BTreeMap<String, FileSum>> {
        self.sums.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Folder {
    pub(crate) fn local(path: &Path) -> Self {
        let (store, path) = (Arc::new(Disk), path.to_owned());
        Folder { store, path, identities: None, encrypt_to: None, encryption: None, claim: None }
    }

    /// A local folder, or `s3://BUCKET/PREFIX`. It is not accessed yet.
    pub(crate) fn at(path: &Path, options: &Options) -> Result<Self> {
        let (identities, encrypt_to) = (options.identities.clone(), options.recipients.clone());
        let mut folder = Folder { identities, encrypt_to, ..Self::local(path) };
        if is_url(path) {
            let bucket =
                Bucket::of(path, options).map_err(|problem| Error::invalid(path, problem))?;
            folder.store = Arc::new(bucket);
        } else if path
            .to_string_lossy()
            .split_once('/')
            .is_some_and(|(first, _)| first.ends_with(':'))
        {
            let problem = "only s3://BUCKET/PREFIX names a bucket: for a local folder of this name, \
                           begin the path with ./";
            return Err(Error::invalid(path, problem));
        }
        Ok(folder)
    }

    pub(crate) fn child(&self, name: &str) -> Self {
        Folder { path: self.path.join(name), encryption: None, ..self.clone() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Where a file is stored.
    pub(crate) fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(self.stored_name(name))
    }

    fn stored_name(&self, name: &str) -> String {
        format!("{name}{}", if self.encryption.is_some() { ENCRYPTED } else { "" })
    }

    pub(crate) fn entries(&self) -> Result<Entries> {
        self.store.entries(&self.path).map_err(Error::at(&self.path))
    }

    /// [`Folder::entries`], where an unused prefix of a bucket fails as a missing folder does.
    pub(crate) fn existing_entries(&self) -> Result<Entries> {
        let entries = self.entries()?;
        if is_url(&self.path) && entries.files.is_empty() && entries.folders.is_empty() {
            let nothing = io::Error::new(ErrorKind::NotFound, "no object has this prefix");
            return Err(Error::at(&self.path)(nothing));
        }
        Ok(entries)
    }

    /// Creates the folder unless it exists.
    pub(crate) fn ensure(&self) -> Result<()> {
        self.store.make_folder(&self.path).map_err(Error::at(&self.path))
    }

    /// Takes a new or empty folder for a backup or a set, until the result and its clones are dropped.
    pub(crate) fn make(&self) -> Result<Self> {
        self.ensure()?;
        let mut made = self.clone();
        if made.claim.is_none() {
            let claim = self.store.claim(&self.path).map_err(Error::at(&self.path))?;
            made.claim =
                Some(Arc::new(claim.ok_or_else(|| Error::FolderNotEmpty(self.path.clone()))?));
        }
        Ok(made.encrypting())
    }

    /// This folder, for writing files that are encrypted if the options have recipients.
    pub(crate) fn encrypting(self) -> Self {
        let encryption = self.encrypt_to.clone().map(|keys| Encryption::new(keys, Vec::new()));
        Folder { encryption, ..self }
    }

    /// Keeps other followers out until the result is dropped; none if the store has no locks.
    pub(crate) fn lock(&self) -> Result<Option<Claim>> {
        self.store.lock(&self.path).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => Error::invalid(&self.path, "another command is writing there"),
            _ => Error::at(&self.path)(error),
        })
    }

    /// This folder, for reading the encrypted backup in it.
    pub(crate) fn decrypting(&self, outline: Outline) -> Self {
        let encryption = Some(Encryption::new(Recipients(outline.recipients), outline.files));
        Folder { encryption, ..self.clone() }
    }

    pub(crate) fn recipients(&self) -> Option<&Recipients> {
        self.encryption.as_ref().map(|encryption| &encryption.recipients)
    }

    pub(crate) fn encrypted_sum(&self, name: &str) -> Result<FileSum> {
        let stored = self.stored_name(name);
        let sum = self.encryption.as_ref().and_then(|all| all.sums().get(&stored).cloned());
        sum.ok_or_else(|| Error::damaged(&self.path_of(name), "is not in the manifest"))
    }

    pub(crate) fn create(&self, name: &str) -> Result<Output> {
        let path = self.path_of(name);
        let file = self.store.create(&path).map_err(Error::at(&path))?;
        let file: Box<dyn NewFile> = match self.encryption.clone() {
            None => file,
            Some(encryption) => {
                let stored = Output::new(file, self.stored_name(name));
                let stream =
                    encryption.recipients.encryptor().and_then(|age| age.wrap_output(stored));
                Box::new(Encrypting { stream: stream.map_err(Error::at(&path))?, encryption })
            }
        };
        Ok(Output::new(file, name.to_owned()))
    }

    /// Adds a small file durably and atomically, and never encrypts it.
    pub(crate) fn publish(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        self.store.publish(&path, content).map_err(Error::at(&path))
    }

    /// Reads a file that was published; none if it is missing.
    pub(crate) fn text(&self, name: &str) -> Result<Option<String>> {
        let path = self.path.join(name);
        match self.store.open(&path).and_then(|(_, file)| raft_kv_text::read_from(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            text => text.map(Some).map_err(Error::reading(&path)),
        }
    }

    /// Opens a file that the manifest lists, and checks its length.
    pub(crate) fn open(&self, sum: &FileSum) -> Result<Box<dyn Read + Send>> {
        match self.encryption {
            Some(_) => self.decrypt(&sum.name),
            None => self.open_stored(sum),
        }
    }

    /// Opens a file that has its own checksums, by its stored length. It is encrypted unless `keys` is empty.
    pub(crate) fn open_unlisted(
        &self,
        name: &str,
        bytes: u64,
        keys: Recipients,
    ) -> Result<(PathBuf, Box<dyn Read + Send>)> {
        let sum = |name: String| FileSum { name, bytes, xxh3: Checksum::default() };
        let stored = vec![sum(format!("{name}{ENCRYPTED}"))];
        let encryption = (!keys.0.is_empty()).then(|| Encryption::new(keys, stored));
        let folder = Folder { encryption, ..self.clone() };
        Ok((folder.path_of(name), folder.open(&sum(name.to_owned()))?))
    }

    pub(crate) fn decrypt(&self, name: &str) -> Result<Box<dyn Read + Send>> {
        let locked = |problem: &str| {
            let keys = self.recipients().into_iter().flat_map(|keys| &keys.0);
            let keys = Vec::from_iter(keys.map(|key| format!("{key:.62}"))).join(" or ");
            Error::invalid(
                &self.path,
                format!("{problem}: give --identity a file with the secret key of {keys}"),
            )
        };
        let identities = self.identities.as_ref().ok_or_else(|| locked("it is encrypted"))?;
        let (sum, path) = (self.encrypted_sum(name)?, self.path_of(name));
        match identities.decrypt(self.open_stored(&sum)?) {
            Ok(plain) => Ok(Box::new(plain)),
            Err(DecryptError::Io(error)) => Err(Error::reading(&path)(error)),
            Err(_) => {
                // A damaged header looks like a wrong key.
                self.check_stored(&sum)?;
                Err(locked("it is encrypted to another key"))
            }
        }
    }

    fn open_stored(&self, sum: &FileSum) -> Result<Box<dyn Read + Send>> {
        let path = self.path.join(&sum.name);
        let (bytes, file) = self.store.open(&path).map_err(Error::reading(&path))?;
        self.check_length(sum, Some(bytes))?;
        Ok(file)
    }

    pub(crate) fn check_length(&self, sum: &FileSum, found: Option<u64>) -> Result<()> {
        let problem = match found {
            Some(bytes) if bytes == sum.bytes => return Ok(()),
            Some(bytes) => format!("has {bytes} bytes instead of {}", sum.bytes),
            None => "is missing".to_owned(),
        };
        Err(Error::damaged(&self.path.join(&sum.name), problem))
    }

    /// Checks a file that the outline lists. This needs no key.
    pub(crate) fn check_stored(&self, sum: &FileSum) -> Result<()> {
        let (path, mut file) = (self.path.join(&sum.name), self.open_stored(sum)?);
        let (mut hasher, mut buffer) = (Xxh3::new(), vec![0; 1 << 16]);
        loop {
            match file.read(&mut buffer).map_err(Error::reading(&path))? {
                0 if hasher.digest() == sum.xxh3.0 => return Ok(()),
                0 => return Err(Error::mismatch(&path)),
                bytes => hasher.update(&buffer[..bytes]),
            }
        }
    }

    /// Takes over a file of another backup: within the store if possible, or else by rewriting it.
    pub(crate) fn link_or_copy(&self, base: &Folder, sum: &FileSum) -> Result<()> {
        let target = self.path_of(&sum.name);
        if self.recipients() == base.recipients()
            && self.store.link(&base.path_of(&sum.name), &target)
        {
            if let Some(encryption) = &self.encryption {
                let stored = base.encrypted_sum(&sum.name)?;
                encryption.sums().insert(stored.name.clone(), stored);
            }
            return Ok(());
        }
        let (mut source, mut copy) = (base.open(sum)?, self.create(&sum.name)?);
        io::copy(&mut source, &mut copy)
            .and_then(|_| copy.finish())
            .map(drop)
            .map_err(Error::at(&target))
    }

    /// Removes a file, if there is one.
    pub(crate) fn discard(&self, name: &str) -> Result<()> {
        let path = self.path_of(name);
        self.store.remove(&path).map_err(Error::at(&path))
    }

    /// Removes the files of a backup, the manifest first. Other files, and sub-folders, stay.
    pub(crate) fn clear(&self) -> Result<()> {
        let mut names = Vec::from_iter(self.entries_if_any()?.files.into_keys());
        names.retain(|name| is_of_backup(name) || (self.claim.is_none() && is_claim(name)));
        names.sort_by_key(|name| name != manifest::FILE);
        let mut paths = names.iter().map(|name| self.path.join(name));
        paths.try_for_each(|path| self.store.remove(&path).map_err(Error::at(&path)))
    }

    /// Removes the files of a backup, and then the folder if it is empty.
    pub(crate) fn remove(&self) -> Result<()> {
        self.clear().map(|()| self.remove_if_empty())
    }

    pub(crate) fn has_backup_files(&self) -> Result<bool> {
        Ok(self.entries_if_any()?.files.keys().any(|name| is_of_backup(name)))
    }

    /// [`Folder::entries`], where a missing folder is empty.
    pub(crate) fn entries_if_any(&self) -> Result<Entries> {
        match self.entries() {
            Err(error) if error.is_not_found() => Ok(Entries::default()),
            entries => entries,
        }
    }

    pub(crate) fn remove_if_empty(&self) {
        self.store.remove_if_empty(&self.path);
    }
}

/// Whether backups have files of this name.
fn is_of_backup(name: &str) -> bool {
    let name = name.strip_suffix(ENCRYPTED).unwrap_or(name);
    let has_digits = |start: &str, count: usize, radix: u32, end: &str| {
        let digits = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
        digits.is_some_and(|all| all.len() == count && all.chars().all(|one| one.is_digit(radix)))
    };
    [manifest::FILE, set::INDEX, DRAFT].contains(&name)
        || has_digits("slots-", 5, 10, ".rows")
        || has_digits("slots-", 5, 10, ".outcomes")
        || has_digits("sorted-", 5, 10, ".rows")
        || has_digits("sorted-", 5, 10, ".outcomes")
        || has_digits("", 64, 16, ".wasm")
}

/// A new file, and the sum of the bytes that it was given.
pub(crate) struct Output {
    file: Box<dyn NewFile>,
    name: String,
    bytes: u64,
    hasher: Box<Xxh3>,
}

impl Output {
    fn new(file: Box<dyn NewFile>, name: String) -> Self {
        Output { file, name, bytes: 0, hasher: Box::default() }
    }

    pub(crate) fn finish(self) -> io::Result<FileSum> {
        self.file.finish()?;
        Ok(FileSum { name: self.name, bytes: self.bytes, xxh3: Checksum(self.hasher.digest()) })
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

struct Encrypting {
    stream: StreamWriter<Output>,
    encryption: Arc<Encryption>,
}

impl Write for Encrypting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl NewFile for Encrypting {
    fn finish(self: Box<Self>) -> io::Result<()> {
        let stored = self.stream.finish()?.finish()?;
        self.encryption.sums().insert(stored.name.clone(), stored);
        Ok(())
    }
}
