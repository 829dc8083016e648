//! Remembers the prefix that each issuer's ids have had, because plugins store those ids.
//!
//! Only a keyspace's sole issuer may leave `id-prefix` out. *Invariant:* it then neither takes the ids of an
//! earlier issuer nor loses its own, across reloads and restarts. The record has one entry for each issuer
//! that the node's web file has ever named.

use std::{collections::BTreeMap, fs, path::PathBuf};

use raft_kv_common::files::write_durably;

use super::{Sites, token::Issuer};

/// By keyspace and issuer.
type Prefixes = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Default)]
pub(super) struct IdPrefixes {
    known: Prefixes,
    path: Option<PathBuf>,
    /// False until the node holds its data folder.
    may_write: bool,
}

impl IdPrefixes {
    pub(super) fn read(path: Option<PathBuf>) -> Result<Self, String> {
        let Some(file) = &path else { return Ok(Self::default()) };
        let known = match fs::read(file) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(_) if !file.exists() => Ok(Prefixes::new()),
            Err(error) => Err(error.to_string()),
        };
        let known = known.map_err(|reason| {
            format!(
                "cannot read {} ({reason}): check each issuer's id-prefix in the web file, and \
                 then delete that file",
                file.display()
            )
        })?;
        Ok(IdPrefixes { known, path, may_write: false })
    }

    /// Checks the issuers of a file that is about to be in force, and remembers them.
    pub(super) fn admit(&mut self, sites: &Sites) -> Result<(), String> {
        let mut next = self.known.clone();
        for (keyspace, site) in sites {
            for issuer in &site.issuers {
                self.check(keyspace, issuer)?;
                let prefixes = next.entry(keyspace.clone()).or_default();
                prefixes.insert(issuer.name.clone(), issuer.id_prefix.clone());
            }
        }
        if self.may_write && next != self.known {
            self.write(&next)?;
        }
        self.known = next;
        Ok(())
    }

    /// Writes the record, now and after each change.
    pub(super) fn keep(&mut self) -> Result<(), String> {
        self.may_write = true;
        if self.known == Self::read(self.path.clone())?.known {
            return Ok(());
        }
        self.write(&self.known)
    }

    fn check(&self, keyspace: &str, issuer: &Issuer) -> Result<(), String> {
        let Issuer { name, has_own_prefix, .. } = issuer;
        let Some(earlier) = self.known.get(keyspace).filter(|_| !has_own_prefix) else {
            return Ok(());
        };
        let owner = earlier.iter().find(|(_, prefix)| prefix.is_empty());
        match (earlier.get(name), owner) {
            (Some(prefix), _) if !prefix.is_empty() => Err(format!(
                "the web file would change the ids of the end users of issuer {name:?} in keyspace \
                 {keyspace}: add id-prefix = {prefix:?} to that issuer"
            )),
            (None, Some((owner, _))) => Err(format!(
                "the web file would give issuer {name:?} the ids of the end users of {owner:?} in \
                 keyspace {keyspace}: set its id-prefix, to \"\" if it has the same users"
            )),
            _ => Ok(()),
        }
    }

    fn write(&self, prefixes: &Prefixes) -> Result<(), String> {
        let Some(path) = &self.path else { return Ok(()) };
        let json = serde_json::to_vec_pretty(prefixes).expect("maps of strings are valid JSON");
        write_durably(path, &json)
            .map_err(|error| format!("cannot record the issuers in {}: {error}", path.display()))
    }
}
