//! The cluster's replicated users in a set.
//!
//! They are a field of the index, which programs without replicated users ignore, and delete with the set.

use std::{
    io::{self, Read, Write},
    path::Path,
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use prost::Message;
use raft_kv_client::{
    AuthSettings, Error as ClientError, ImportUsersRequest, ImportUsersResponse, RaftKVClient,
    UserList,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::index;
use crate::{
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    keys::Recipients,
    manifest::Checksum,
    options::Options,
    patience::persist,
};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredUsers {
    pub count: usize,
    encrypted: bool,
    /// A `raftkv.v1.UserList`.
    list_base64: String,
    /// Of the other fields.
    checksum: Checksum,
}

impl StoredUsers {
    /// None if the cluster has never had users.
    pub(super) async fn fetch(client: &RaftKVClient, options: &Options) -> Result<Option<Self>> {
        let users = client.admin().users();
        let export = || async {
            let list = users.export().await?;
            // One node's copy may lack the latest revocations.
            let message = "the meta group does not confirm the cluster's users".to_owned();
            if list.may_be_stale { Err(ClientError::Unavailable { message }) } else { Ok(list) }
        };
        let list = match persist(options, export).await {
            Err(Error::Cluster(ClientError::PermissionDenied { .. })) => {
                options
                    .warn("the cluster's users are left out: they need the cluster's role backup");
                return Ok(None);
            }
            list => list?,
        };
        if list.users.is_empty() && list.removed.is_empty() {
            return Ok(None);
        }
        let bytes = match &options.recipients {
            None => list.encode_to_vec(),
            Some(keys) => encrypt(keys, &list.encode_to_vec())
                .map_err(|error| Error::Refused(format!("cannot encrypt the users: {error}")))?,
        };
        let stored = StoredUsers {
            count: list.users.len(),
            encrypted: options.recipients.is_some(),
            list_base64: BASE64_STANDARD.encode(bytes),
            checksum: Checksum::default(),
        };
        Ok(Some(StoredUsers { checksum: stored.own_checksum(), ..stored }))
    }

    pub(super) fn is_intact(&self) -> bool {
        self.checksum == self.own_checksum()
    }

    fn own_checksum(&self) -> Checksum {
        let StoredUsers { count, encrypted, list_base64, .. } = self;
        Checksum(xxh3_64(format!("{count} {encrypted} {list_base64}").as_bytes()))
    }

    fn open(&self, path: &Path, options: &Options) -> Result<UserList> {
        let malformed = || Error::damaged(path, "has malformed users");
        let mut bytes = BASE64_STANDARD.decode(&self.list_base64).map_err(|_| malformed())?;
        if self.encrypted {
            let problem = "its users are encrypted: give --identity a file with the secret key";
            let stored = std::mem::take(&mut bytes);
            let plain = options.identities.as_ref().and_then(|keys| keys.decrypt(&stored[..]).ok());
            let mut plain = plain.ok_or_else(|| Error::invalid(path, problem))?;
            plain.read_to_end(&mut bytes).map_err(|_| malformed())?;
        }
        UserList::decode(&bytes[..]).map_err(|_| malformed())
    }
}

fn encrypt(keys: &Recipients, plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = keys.encryptor()?.wrap_output(Vec::new())?;
    stream.write_all(plain)?;
    stream.finish()
}

/// The replicated users in a set, with the hashes of their tokens; none if it has none, or is no set.
///
/// # Errors
/// [`Error::Damaged`], or [`Error::Invalid`] without the key of an encrypted set.
pub async fn read_users(folder: &Path, options: &Options) -> Result<Option<UserList>> {
    let (folder, options) = (Folder::at(folder, options)?, options.clone());
    blocking(move || {
        let path = folder.path().join(index::FILE);
        index::users(&folder)?.map(|stored| stored.open(&path, &options)).transpose()
    })
    .await
}

/// Puts the users from [`read_users`] in place of those with the same names, and leaves other users alone.
/// It grants each role in the list, so call [`confine_roles`](crate::confine_roles) first.
/// **This undoes later revocations:** the answer lists the tokens that are valid again.
pub async fn restore_users(client: &RaftKVClient, list: &UserList) -> Result<ImportUsersResponse> {
    let mut request = ImportUsersRequest::default();
    (request.users, request.removed) = (list.users.clone(), list.removed.clone());
    request.replace = true;
    Ok(client.admin().users().import(request).await?)
}

/// Turns on the settings that a set's cluster had on, and turns none off.
///
/// # Errors
/// [`Error::Cluster`], also if [`restore_users`] has replaced this client's own token.
pub async fn restore_auth(client: &RaftKVClient, settings: &AuthSettings) -> Result<()> {
    let users = client.admin().users();
    if settings.max_age_ms != 0 {
        users.set_max_age(Some(Duration::from_millis(settings.max_age_ms))).await?;
    }
    // Last, since this client may have no token.
    if settings.required {
        users.set_required(true).await?;
    }
    Ok(())
}
