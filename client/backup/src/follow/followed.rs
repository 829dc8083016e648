//! Reading a followed folder: the times that it covers, and their backups.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use raft_kv_client::Before;
use raft_kv_text::rfc3339_millis;

use super::{
    chain::{Chain, HEAD, changes_in, has_links, is_chain},
    fold::fold,
    records::RecordReader,
};
use crate::{
    create::now_unix_ms,
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    keys::Recipients,
    manifest::Manifest,
    options::Options,
    verify::verify_in,
};

/// A moment for a time lacks no write that is older by more than this, as in the nodes' history.
const MOST_MISSED_MS: u64 = 10_000;

/// The copy that a [`Follower`](crate::Follower) has kept, as it was when it was found. It needs no cluster.
///
/// [`FromHistory::followed`](crate::FromHistory::followed) restores it.
#[derive(Clone)]
pub struct Followed {
    path: PathBuf,
    /// At least one.
    chains: Vec<Chain>,
    /// The file and the problem of the last damaged chain, and whether no intact chain follows it.
    damage: Option<(PathBuf, String, bool)>,
}

/// A chain's state after some of its links.
#[derive(Clone, Copy)]
pub(crate) struct Choice {
    chain: usize,
    links: usize,
    pub unix_ms: u64,
}

impl Followed {
    /// The copy in a folder; none if no follower has written there. Damaged parts are left out, with a warning.
    ///
    /// # Errors
    /// [`Error::Damaged`] if no part is complete; [`Error::Invalid`] if it has copies of several keyspaces.
    pub async fn find(folder: &Path, options: &Options) -> Result<Option<Self>> {
        let (folder, options) = (Folder::at(folder, options)?, options.clone());
        blocking(move || Self::read(&folder, &options)).await
    }

    fn read(folder: &Folder, options: &Options) -> Result<Option<Self>> {
        let names = folder.entries()?.folders;
        let mut found = Vec::from_iter(
            names.iter().filter(|name| is_chain(name)).map(|name| folder.child(name)),
        );
        // Otherwise a chain that is named would pass for its backup alone.
        if folder.path().file_name().and_then(|name| name.to_str()).is_some_and(is_chain) {
            found.push(folder.clone());
        }
        let (mut chains, mut damage) = (Vec::<Chain>::new(), None::<(PathBuf, String, bool)>);
        let mut headless = None::<&Folder>;
        for chain in &found {
            match Chain::read(chain) {
                Ok(None) if has_links(chain)? => headless = Some(chain),
                Ok(None) => {}
                Ok(Some(chain)) => {
                    chains.push(chain);
                    headless = None;
                    damage = damage.map(|(path, problem, _)| (path, problem, false));
                }
                Err(Error::Damaged { path, problem }) => {
                    options.warn(&format!("{} {problem}", path.display()));
                    damage = Some((path, problem, true));
                }
                Err(error) => return Err(error),
            }
        }
        // A deletion begins with the head too, but only of a chain that has a successor.
        if let Some(chain) = headless {
            let path = changes_in(chain).path_of(HEAD);
            options.warn(&format!("{} is missing", path.display()));
            damage = Some((path, "is missing".to_owned(), true));
        }
        let path = folder.path().to_owned();
        match chains.first() {
            None if found.is_empty() => Ok(None),
            None => Err(Error::damaged(&path, "has no complete continuous backup")),
            Some(first) if chains.iter().any(|chain| chain.head.origin != first.head.origin) => {
                let problem = "it has copies of different clusters or keyspaces: name a sub-folder";
                Err(Error::invalid(&path, problem))
            }
            Some(_) => Ok(Some(Followed { path, chains, damage })),
        }
    }

    /// Its folder or URL.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The name of its keyspace.
    pub fn keyspace(&self) -> &str {
        &self.chains[0].head.origin.keyspace
    }

    /// The times of its moments in order, in milliseconds since 1970.
    pub fn moments(&self) -> Vec<u64> {
        let mut times = Vec::from_iter(self.choices().map(|(choice, _)| choice.unix_ms));
        times.sort_unstable();
        times
    }

    /// Writes its last moment at or before a time as an ordinary backup, into a new or empty folder. [`Before::Now`]
    /// stands for its newest moment, however old that is. It holds 128 MiB of changes, and sorts more in that folder.
    ///
    /// The backup of an encrypted copy is encrypted to [`Options::recipients`], or else to the caller's own keys.
    ///
    /// # Errors
    /// [`Error::Refused`] names the nearest moments if the time is before the copy, or over 10 s into a gap or
    /// after its end.
    pub async fn back_up(
        &self,
        before: Before,
        folder: &Path,
        options: &Options,
    ) -> Result<Manifest> {
        self.write(self.choose(before)?, folder, options).await
    }

    /// Reads every file and checks it, and returns the manifests of the backups. An encrypted copy needs its key.
    ///
    /// # Errors
    /// [`Error::Damaged`], which names the first file that is missing, cut or altered.
    pub async fn verify(&self, options: &Options) -> Result<Vec<Manifest>> {
        if let Some((path, problem, _)) = &self.damage {
            return Err(Error::damaged(path, problem));
        }
        let mut manifests = Vec::new();
        for chain in self.chains.clone() {
            manifests.push(verify_in(chain.folder.clone(), options).await?.1);
            blocking(move || check_links(&chain)).await?;
        }
        Ok(manifests)
    }

    /// Each moment, and the last time at which the keyspace was found in its state.
    fn choices(&self) -> impl Iterator<Item = (Choice, u64)> {
        self.chains.iter().enumerate().flat_map(|(place, chain)| {
            (0..=chain.links.len()).map(move |links| {
                let (unix_ms, until_ms) = chain.times_after(links);
                (Choice { chain: place, links, unix_ms }, until_ms)
            })
        })
    }

    pub(crate) fn choose(&self, before: Before) -> Result<Choice> {
        let newest_ms = self.choices().map(|(_, until_ms)| until_ms).max().unwrap_or(0);
        let time = match (before, &self.damage) {
            (Before::Now, Some((path, problem, true))) => {
                let newest = rfc3339_millis(newest_ms);
                let problem = format!("{problem}; the intact part of the copy ends at {newest}");
                return Err(Error::damaged(path, problem));
            }
            (Before::Now, _) => newest_ms,
            (Before::Age(age), _) => {
                now_unix_ms().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
            }
            (Before::UnixMs(time), _) => time,
        };
        let earlier = self.choices().filter(|(choice, _)| choice.unix_ms <= time);
        let later = self.choices().map(|(choice, _)| choice.unix_ms).filter(|from| *from > time);
        let earlier =
            earlier.max_by_key(|(choice, until_ms)| (time.min(*until_ms), choice.unix_ms));
        let shown = rfc3339_millis(time);
        let problem = match (earlier, later.min().map(rfc3339_millis)) {
            (Some((choice, until_ms)), _) if time.saturating_sub(until_ms) <= MOST_MISSED_MS => {
                return Ok(choice);
            }
            (Some((_, until_ms)), Some(after)) => format!(
                "has a gap at {shown}: the nearest moments are {} and {after}",
                rfc3339_millis(until_ms)
            ),
            (Some((_, until_ms)), None) => format!(
                "has no copy as late as {shown}: the newest moment is {}, which `--before now` selects",
                rfc3339_millis(until_ms)
            ),
            (None, after) => format!(
                "has no copy as early as {shown}: the oldest moment is {}",
                after.unwrap_or_default()
            ),
        };
        Err(Error::Refused(format!("{} {problem}", self.path.display())))
    }

    pub(crate) async fn write(
        &self,
        choice: Choice,
        folder: &Path,
        options: &Options,
    ) -> Result<Manifest> {
        let (chain, mut options) = (self.chains[choice.chain].clone(), options.clone());
        if options.recipients.is_none() {
            let keys = Recipients(chain.head.recipients.clone());
            options.recipients = options.identities.as_ref().and_then(|own| own.own_among(&keys));
        }
        let folder = Folder::at(folder, &options)?;
        blocking(move || fold(&chain, choice.links, &folder, &options)).await
    }
}

fn check_links(chain: &Chain) -> Result<()> {
    for link in &chain.links {
        let (_, mut reader) = RecordReader::open(chain, link)?;
        while reader.read()?.is_some() {}
    }
    Ok(())
}

impl fmt::Debug for Followed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Followed").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::v1::FollowedMark;

    use super::*;
    use crate::{
        create::empty_manifest,
        follow::chain::{Head, Link, Origin},
        manifest::Checksum,
    };

    /// A chain of states, each with the first and the last second at which a mark has found it.
    fn chain(states: &[[u64; 2]]) -> Chain {
        let origin = Origin { cluster_id: String::new(), keyspace: String::new(), keyspace_id: 0 };
        let (id, backup) = (Checksum(0), empty_manifest(String::new(), 1));
        let mut head = Head::new(origin, id, &FollowedMark::default(), &backup, &Options::new());
        head.backup_unix_ms = states[0][0] * 1000;
        head.until_unix_ms = states[states.len() - 1][1] * 1000;
        let link = |pair: &[[u64; 2]]| {
            let (unix_ms, quiet_unix_ms) = (pair[1][0] * 1000, pair[0][1] * 1000);
            Link { unix_ms, quiet_unix_ms, id, parent: id, bytes: 0 }
        };
        let links = states.windows(2).map(link).collect();
        Chain { folder: Folder::local(Path::new("copy")), head, links }
    }

    #[test]
    fn a_moment_stands_for_idle_times_and_for_no_gap() {
        let old = chain(&[[100, 100], [103, 300], [400, 400], [403, 403], [409, 409]]);
        let chains = vec![old, chain(&[[405, 405], [420, 500]])];
        let copy = Followed { path: "copy".into(), chains, damage: None };
        let chosen = |time: u64| copy.choose(Before::UnixMs(time * 1000));
        for (time, moment) in [(102, 100), (310, 103), (406, 405), (419, 409), (510, 420)] {
            assert_eq!(chosen(time).unwrap().unix_ms, moment * 1000, "at {time}");
        }
        assert_eq!(copy.choose(Before::Now).unwrap().unix_ms, 420_000);
        // A write that the copy lacks may have come just after the last mark.
        for last_mark_ms in [300_000, 500_000] {
            let is_accepted =
                |later: u64| copy.choose(Before::UnixMs(last_mark_ms + later)).is_ok();
            assert_eq!([2400, 10_000, 10_001].map(is_accepted), [true, true, false]);
        }
        for (time, words) in [
            (99, "the oldest moment is 1970-01-01T00:01:40.000Z"),
            (311, "are 1970-01-01T00:05:00.000Z and 1970-01-01T00:06:40.000Z"),
            (511, "the newest moment is 1970-01-01T00:08:20.000Z"),
        ] {
            let refusal = chosen(time).err().unwrap().to_string();
            assert!(refusal.contains(words), "{refusal}");
        }
    }
}
