//! Backups in a bucket of S3. Paths are URLs, and a folder is the common prefix of its objects.

use std::{
    io::{self, Read, Write},
    mem,
    ops::Range,
    panic::AssertUnwindSafe,
    path::Path,
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};

use bytes::{Buf, Bytes};
use object_store::{
    MultipartId, ObjectStore, ObjectStoreExt,
    aws::AmazonS3,
    multipart::{MultipartStore, PartId},
    path::Path as Key,
};
use rand::{Rng, rand_core::UnwrapErr, rngs::SysRng};
use tokio::{
    runtime::{Builder, Runtime},
    task::coop::unconstrained,
    time::timeout,
};

use super::{
    Claim, Entries, NewFile, Store,
    s3_settings::{client, explain, explain_listing},
};
use crate::options::Options;

const SCHEME: &str = "s3://";
/// The most bytes of one request, and so of a file in memory.
const PART_BYTES: usize = 8 << 20;
/// S3's limit for one object.
const MAX_PARTS: usize = 10_000;
const CLAIM: &str = "claim-";
const CLAIM_ATTEMPTS: u32 = 4;
/// The longest wait for a request that only cleans up.
const CLEANUP: Duration = Duration::from_secs(5);

/// Drives the connections, so that cleaning up also works while the caller's runtime is blocked or ends.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("s3").enable_all().build()
});

fn wait<T>(request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
    let _entered = RUNTIME.as_ref().map_err(io::Error::other)?.enter();
    futures::executor::block_on(unconstrained(request)).map_err(explain)
}

fn clean_up(request: impl Future<Output = object_store::Result<()>>) {
    drop(wait(async { timeout(CLEANUP, request).await.unwrap_or(Ok(())) }));
}

/// The bucket and the key of a URL.
fn split(url: &Path) -> Option<(&str, &str)> {
    let (scheme, rest) = url.to_str()?.split_at_checked(SCHEME.len())?;
    scheme.eq_ignore_ascii_case(SCHEME).then(|| rest.split_once('/').unwrap_or((rest, "")))
}

pub(crate) fn is_url(path: &Path) -> bool {
    split(path).is_some()
}

pub(crate) fn is_claim(name: &str) -> bool {
    name.strip_prefix(CLAIM).is_some_and(|id| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

#[derive(Clone)]
pub(crate) struct Bucket {
    name: String,
    client: Arc<AssertUnwindSafe<AmazonS3>>,
}

impl Bucket {
    pub(crate) fn of(url: &Path, options: &Options) -> Result<Self, String> {
        let (name, prefix) = split(url).unwrap_or_default();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if name.len() < 3 || !name.bytes().all(is_plain) || Key::parse(prefix).is_err() {
            return Err(
                "expected s3://BUCKET/PREFIX; the server's address belongs in AWS_ENDPOINT_URL"
                    .to_owned(),
            );
        }
        Ok(Bucket {
            name: name.to_owned(),
            client: Arc::new(AssertUnwindSafe(client(name, options)?)),
        })
    }

    fn key(&self, url: &Path) -> io::Result<Key> {
        match split(url) {
            Some((bucket, key)) if bucket == self.name => Key::parse(key).map_err(io::Error::other),
            _ => Err(io::Error::other("it is outside the bucket")),
        }
    }

    fn s3(&self) -> &AmazonS3 {
        &self.client.0
    }
}

impl Store for Bucket {
    fn entries(&self, folder: &Path) -> io::Result<Entries> {
        let prefix = self.key(folder)?;
        let listed = wait(self.s3().list_with_delimiter(Some(&prefix))).map_err(explain_listing)?;
        // Web consoles create a folder as an empty object with the prefix as its key.
        let name = |key: &Key| key.filename().filter(|_| *key != prefix).map(str::to_owned);
        let files =
            listed.objects.iter().filter_map(|object| Some((name(&object.location)?, object.size)));
        Ok(Entries {
            files: files.collect(),
            folders: listed.common_prefixes.iter().filter_map(name).collect(),
        })
    }

    /// Only checks the bucket: some stores would create a misspelt one at the first write.
    fn make_folder(&self, folder: &Path) -> io::Result<()> {
        self.entries(folder).map(drop)
    }

    /// Each writer adds an object, and goes on only if it then sees no other. Not every store has
    /// conditional writes.
    fn claim(&self, folder: &Path) -> io::Result<Option<Claim>> {
        let own = format!("{CLAIM}{:016x}", UnwrapErr(SysRng).next_u64());
        let is_alone = || {
            let entries = self.entries(folder);
            entries.map(|all| all.folders.is_empty() && all.files.keys().all(|name| *name == own))
        };
        for _ in 0..CLAIM_ATTEMPTS {
            if is_alone()? {
                let claim = Claimed { bucket: self.clone(), key: self.key(&folder.join(&own))? };
                self.publish(&folder.join(&own), b"")?;
                if is_alone()? {
                    return Ok(Some(Box::new(claim)));
                }
            }
            thread::sleep(Duration::from_millis(rand::random_range(0..400)));
        }
        Ok(None)
    }

    fn create(&self, file: &Path) -> io::Result<Box<dyn NewFile>> {
        let (bucket, key) = (self.clone(), self.key(file)?);
        Ok(Box::new(Upload { bucket, key, buffer: Vec::new(), id: None, parts: Vec::new() }))
    }

    fn publish(&self, file: &Path, content: &[u8]) -> io::Result<()> {
        wait(self.s3().put(&self.key(file)?, content.to_vec().into())).map(drop)
    }

    fn open(&self, file: &Path) -> io::Result<(u64, Box<dyn Read + Send>)> {
        let (bucket, key) = (self.clone(), self.key(file)?);
        let bytes = wait(self.s3().head(&key))?.size;
        Ok((bytes, Box::new(Download { bucket, key, left: 0..bytes, buffer: Bytes::new() })))
    }

    fn link(&self, from: &Path, to: &Path) -> bool {
        let (Ok(from), Ok(to)) = (self.key(from), self.key(to)) else { return false };
        wait(self.s3().copy(&from, &to)).is_ok()
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        match wait(self.s3().delete(&self.key(file)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn remove_if_empty(&self, _: &Path) {}
}

struct Claimed {
    bucket: Bucket,
    key: Key,
}

impl Drop for Claimed {
    fn drop(&mut self) {
        clean_up(self.bucket.s3().delete(&self.key));
    }
}

/// An object that is being written. Its parts are deleted unless it is finished.
struct Upload {
    bucket: Bucket,
    key: Key,
    buffer: Vec<u8>,
    /// None until the object outgrows one part.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
}

impl Upload {
    fn send_part(&mut self) -> io::Result<()> {
        if self.parts.len() == MAX_PARTS {
            let gib = ((MAX_PARTS as u64) * (PART_BYTES as u64)) >> 30;
            let message = format!("the shard has over {gib} GiB: split it");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        let s3 = self.bucket.s3();
        let id = match self.id.clone() {
            Some(id) => id,
            None => self.id.insert(wait(s3.create_multipart(&self.key))?).clone(),
        };
        let content = mem::take(&mut self.buffer).into();
        let part = wait(s3.put_part(&self.key, &id, self.parts.len(), content))?;
        self.parts.push(part);
        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == PART_BYTES {
            self.send_part()?;
        }
        let taken = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.write(&bytes[..taken])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for Upload {
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let Some(id) = self.id.clone() else {
            let content = mem::take(&mut self.buffer).into();
            return wait(self.bucket.s3().put(&self.key, content)).map(drop);
        };
        self.send_part()?;
        let parts = mem::take(&mut self.parts);
        wait(self.bucket.s3().complete_multipart(&self.key, &id, parts))?;
        self.id = None;
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            clean_up(self.bucket.s3().abort_multipart(&self.key, id));
        }
    }
}

/// Reads an object in ranges, so that no request stays open while a slow restore writes.
struct Download {
    bucket: Bucket,
    key: Key,
    left: Range<u64>,
    buffer: Bytes,
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && !self.left.is_empty() {
            let end = self.left.end.min(self.left.start + PART_BYTES as u64);
            self.buffer = wait(self.bucket.s3().get_range(&self.key, self.left.start..end))?;
            self.left.start = end;
        }
        (&mut self.buffer).reader().read(into)
    }
}
