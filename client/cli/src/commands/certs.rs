//! `certs`: a CA and its certificates, as files in one folder. No node is asked.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use raft_kv_tls::{Authority, Holder, Issued, TlsError, Validity};
use serde_json::json;
use tempfile::{Builder, NamedTempFile};

use super::note;
use crate::{
    Failure, Printer, Result,
    args::{Certs, CertsCommand, Lifetime},
};

const CA: &str = "ca";

/// The files of a certificate and its key.
struct Pair {
    certificate: PathBuf,
    key: PathBuf,
}

pub fn certs(printer: &mut Printer, Certs { dir, command }: Certs) -> Result {
    let (pair, validity) = match command {
        CertsCommand::Init { valid_for } => init(&dir, Validity::lasting(valid_for))?,
        CertsCommand::Node { id, hosts, drop, lifetime } => {
            let kept = kept_hosts(&Pair::new(&dir, &id), &lifetime, &hosts, &drop)?;
            let hosts = [hosts, kept.clone()].concat();
            let issued =
                issue(&dir, &id, &lifetime, |ca, validity| ca.node(&id, &hosts, validity))?;
            if !kept.is_empty() {
                note(&format!("kept the hosts {}; --drop removes one", kept.join(", ")));
            }
            issued
        }
        CertsCommand::Client { name, lifetime } => {
            let pair = Pair::new(&dir, &name);
            if let Some(Holder::Node(_)) = pair.renewed(&lifetime)? {
                return Err(pair.taken_by("node"));
            }
            issue(&dir, &name, &lifetime, |ca, validity| ca.client(&name, validity))?
        }
        CertsCommand::Revoke { file } => return revoke(printer, &dir, &file),
    };
    let (certificate, key) = (pair.certificate.to_string_lossy(), pair.key.to_string_lossy());
    let until = humantime::format_rfc3339_seconds(validity.until).to_string();
    let text = format!("wrote {certificate} and {key}, valid until {until}\n");
    printer.print(&text, [json!({ "certificate": certificate, "key": key, "valid_until": until })])
}

fn revoke(printer: &mut Printer, folder: &Path, file: &Path) -> Result {
    let ca = Pair::new(folder, CA).certificate;
    let text = open(folder)?.revoke(&ca, file).map_err(unusable)?;
    let replaced = draft(&ca, &text, 0o644).and_then(|draft| publish(draft, &ca));
    replaced.map_err(|error| unwritable(&ca, &error))?;
    let (file, ca) = (file.display().to_string(), ca.display().to_string());
    let text = format!("revoked {file}; copy {ca} to every node\n");
    printer.print(&text, [json!({ "revoked": file, "ca": ca })])
}

fn open(folder: &Path) -> Result<Authority> {
    let ca = Pair::new(folder, CA);
    if !ca.certificate.exists() {
        let folder = folder.display();
        let message =
            format!("there is no CA in {folder}: create one with `certs init`, or set --dir");
        return Err(Failure::BadUsage(message));
    }
    Authority::open(&ca.certificate, &ca.key).map_err(unusable)
}

fn init(folder: &Path, validity: Validity) -> Result<(Pair, Validity)> {
    let pair = Pair::new(folder, CA);
    pair.check_absent("a CA is never replaced; choose another --dir")?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|error| unwritable(folder, &error))?;
    pair.write(&Authority::create(validity).map_err(unusable)?.1)?;
    Ok((pair, validity))
}

/// The hosts that a node's new certificate takes over from the one that it replaces.
fn kept_hosts(
    pair: &Pair,
    lifetime: &Lifetime,
    listed: &[String],
    dropped: &[String],
) -> Result<Vec<String>> {
    let mut hosts = match pair.renewed(lifetime)? {
        Some(Holder::Node(hosts)) => hosts,
        Some(Holder::Client) => return Err(pair.taken_by("client")),
        None => Vec::new(),
    };
    let has = |all: &[String], host: &str| all.iter().any(|one| one.eq_ignore_ascii_case(host));
    if let Some(host) = dropped.iter().find(|host| !has(&hosts, host) || has(listed, host)) {
        let file = pair.certificate.display();
        return Err(Failure::BadUsage(format!(
            "cannot drop {host}: it has to be among the hosts of {file} ({}), and not listed again",
            hosts.join(", ")
        )));
    }
    hosts.retain(|host| !has(dropped, host) && !has(listed, host));
    Ok(hosts)
}

fn issue(
    folder: &Path,
    name: &str,
    lifetime: &Lifetime,
    sign: impl FnOnce(&Authority, Validity) -> Result<Issued, TlsError>,
) -> Result<(Pair, Validity)> {
    let (authority, pair) = (open(folder)?, Pair::new(folder, name));
    if !lifetime.renew {
        pair.check_absent("add --renew to replace it")?;
    }
    let validity = Validity::lasting(lifetime.valid_for);
    let issued = sign(&authority, validity).map_err(unusable)?;
    if pair.certificate.exists() {
        let replaced = folder.join("replaced");
        let kept = keep_copy(&pair.certificate, &replaced, name);
        let kept = kept.map_err(|error| unwritable(&replaced, &error))?;
        note(&format!("the previous certificate stays valid unless you revoke {}", kept.display()));
    }
    pair.write(&issued)?;
    Ok((pair, validity))
}

/// Copies a certificate to the first free `NAME.N.crt` in a folder: only its file can revoke it.
fn keep_copy(certificate: &Path, folder: &Path, name: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(folder)?;
    let mut copies = (1..u32::MAX).map(|number| folder.join(format!("{name}.{number}.crt")));
    let copy = copies.find(|copy| !copy.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::copy(certificate, &copy)?;
    File::open(&copy)?.sync_all()?;
    sync_path(&copy)?;
    Ok(copy)
}

impl Pair {
    fn new(folder: &Path, name: &str) -> Self {
        let file = |ending: &str| folder.join(format!("{name}.{ending}"));
        Pair { certificate: file("crt"), key: file("key") }
    }

    /// The holder of the certificate being renewed, if there is one.
    fn renewed(&self, lifetime: &Lifetime) -> Result<Option<Holder>> {
        let is_renewal = lifetime.renew && self.certificate.exists();
        is_renewal.then(|| Holder::of(&self.certificate)).transpose().map_err(|error| {
            Failure::BadUsage(format!("{error}; to issue one without its names, delete the file"))
        })
    }

    fn taken_by(&self, kind: &str) -> Failure {
        let file = self.certificate.display();
        Failure::BadUsage(format!(
            "{file} is a {kind}'s certificate: renew it with `certs {kind}`, or choose another name"
        ))
    }

    fn check_absent(&self, advice: &str) -> Result {
        match [&self.certificate, &self.key].into_iter().find(|file| file.exists()) {
            Some(file) => Err(Failure::BadUsage(format!("{} exists: {advice}", file.display()))),
            None => Ok(()),
        }
    }

    /// Both files are complete before either gets its name, since a node may read them at any time.
    fn write(&self, issued: &Issued) -> Result {
        let files =
            [(&self.key, &issued.key, 0o600), (&self.certificate, &issued.certificate, 0o644)];
        let mut drafts = Vec::new();
        for (file, text, mode) in files {
            drafts.push((draft(file, text, mode).map_err(|error| unwritable(file, &error))?, file));
        }
        for (draft, file) in drafts {
            draft.persist(file).map_err(|error| unwritable(file, &error.error))?;
        }
        sync_path(&self.key).map_err(|error| unwritable(&self.key, &error))
    }
}

/// Writes a new file beside `file`. It is removed again unless it is persisted.
fn draft(file: &Path, text: &str, mode: u32) -> io::Result<NamedTempFile> {
    let folder = file.parent().expect("the file was named in a folder");
    let mut draft = Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder)?;
    draft.write_all(text.as_bytes())?;
    draft.as_file().sync_all()?;
    Ok(draft)
}

fn publish(draft: NamedTempFile, file: &Path) -> io::Result<()> {
    draft.persist(file)?;
    sync_path(file)
}

/// Syncs the readable folders above a file on its disk, since any of them may be new.
fn sync_path(file: &Path) -> io::Result<()> {
    let (disk, file) = (file.metadata()?.dev(), std::path::absolute(file)?);
    let folders = file.ancestors().skip(1).map_while(|folder| File::open(folder).ok());
    folders
        .take_while(|folder| folder.metadata().is_ok_and(|folder| folder.dev() == disk))
        .try_for_each(|folder| match folder.sync_all() {
            // Some shared file systems cannot sync folders.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
                ) =>
            {
                Ok(())
            }
            synced => synced,
        })
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::BadUsage(format!("cannot write {}: {error}", path.display()))
}

fn unusable(error: TlsError) -> Failure {
    Failure::BadUsage(error.to_string())
}
