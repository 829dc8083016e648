//! Taking a backup: one shard after the other, from one [`Source`].
//!
//! A shard whose [`Visit`] fails is read again from its beginning; finished parts stay. If the source is
//! lost, the backup starts again.

use std::{path::Path, time::SystemTime};

use bytes::Bytes;
use raft_kv_client::{Admin, Before, PluginInfo, RaftKVClient};
use raft_kv_proto::{
    rows::MAIL_MARK,
    v1::{ShardContent, ShardPosition, WhoAmIResponse},
};

use crate::{
    cut::{Source, warn_of_messages},
    error::{Error, Result},
    files::{self, RowWriter, blocking},
    folder::Folder,
    manifest::{
        Checksum, Digests, FORMAT, FileSum, KeyspaceSettings, Manifest, Module, Origin, Part,
        SlotSum, Totals,
    },
    moment::Moment,
    options::{Options, Stage},
    patience::{Patience, persist},
    scope::{Scope, confirmed_names, level_of},
    visit::Visit,
    walk::{Received, Walk},
};

/// Backs up the client's keyspace into a new or empty folder, while it serves. For the whole cluster, see
/// [`create_all`](crate::create_all). If the cluster has other keyspaces, the client has to name its own.
///
/// The backup has every write that was acknowledged before this call. Writes pause briefly, so that all shards
/// are of one moment.
///
/// Shards that have applied nothing since the backup in `base` are not read: their files
/// are linked or copied from there. The new backup does not need its base afterwards.
///
/// # Errors
/// [`Error::FolderNotEmpty`]; [`Error::NotOneMoment`]; [`Error::Invalid`] if it would leave keyspaces out and the
/// client names none; [`Error::Refused`] if a slot has no owner, a restore is under way, or the
/// base is of another cluster or keyspace. After any error the folder has no manifest.
pub async fn create(
    client: &RaftKVClient,
    folder: &Path,
    base: Option<&Path>,
    options: &Options,
) -> Result<Manifest> {
    let base = base.map(|base| Folder::at(base, options)).transpose()?;
    Plan::new(client, Folder::at(folder, options)?, base, options).await?.run(client, options).await
}

/// [`create`] of an earlier state: the last [`Moment`] of history at or before a time. The manifest has its time.
///
/// # Errors
/// Those of [`create`] and [`Moment::open`].
pub async fn create_before(
    client: &RaftKVClient,
    folder: &Path,
    base: Option<&Path>,
    before: Before,
    options: &Options,
) -> Result<Manifest> {
    let caller = persist(options, || client.whoami()).await?;
    check_alone(client, &caller, "", options).await?;
    let moment = Moment::open(client, before, options).await?;
    let outcome = Box::pin(moment.back_up(folder, base)).await;
    moment.close().await;
    outcome
}

/// A keyspace, a base and a new folder that have passed the checks.
pub(crate) struct Plan {
    scope: Scope,
    base: Option<Base>,
    folder: Folder,
    needs_users: bool,
    needs_credentials: bool,
}

impl Plan {
    pub(crate) async fn new(
        client: &RaftKVClient,
        folder: Folder,
        base: Option<Folder>,
        options: &Options,
    ) -> Result<Self> {
        let scope = Scope::of(client, options).await?;
        let caller = persist(options, || client.whoami()).await?;
        check_alone(client, &caller, "--all-keyspaces, or ", options).await?;
        if scope.is_closed(options).await? {
            let message =
                "a backup is being restored into the keyspace: finish or abort that restore first";
            return Err(Error::Refused(message.to_owned()));
        }
        Self::checked(scope, &caller, folder, base).await
    }

    /// A moment is one state of one keyspace, whatever has become of that since.
    pub(crate) async fn of_moment(
        client: &RaftKVClient,
        scope: Scope,
        folder: Folder,
        base: Option<Folder>,
        options: &Options,
    ) -> Result<Self> {
        let caller = persist(options, || client.whoami()).await?;
        Self::checked(scope, &caller, folder, base).await
    }

    async fn checked(
        scope: Scope,
        caller: &WhoAmIResponse,
        folder: Folder,
        base: Option<Folder>,
    ) -> Result<Self> {
        let base = match base {
            Some(base) => Some(Base::read(base, &scope).await?),
            None => None,
        };
        let folder = blocking(move || folder.make()).await?;
        let needs_users = !caller.user.is_empty();
        let needs_credentials = !needs_users && caller.requires_certificates;
        Ok(Plan { scope, base, folder, needs_users, needs_credentials })
    }

    /// Takes the backup from a source of its own.
    pub(crate) async fn run(&self, client: &RaftKVClient, options: &Options) -> Result<Manifest> {
        let (name, shards) = (&self.scope.keyspace.name, self.scope.shards().count());
        let mut source = Source::open(client, Some(name), shards, options).await?;
        loop {
            let outcome = self.write(&source, options).await;
            if source.is_lost() {
                let folder = self.folder.clone();
                blocking(move || folder.clear()).await?;
            }
            if !source.finish_or_replace().await? {
                return outcome;
            }
        }
    }

    pub(crate) async fn write(&self, source: &Source<'_>, options: &Options) -> Result<Manifest> {
        let Scope { admin, cluster, keyspace, slots, events, paused } = &self.scope;
        let manifest = Manifest {
            keyspace: keyspace.clone(),
            events: events.clone(),
            created_unix_ms: source.unix_ms(),
            needs_users: self.needs_users,
            needs_credentials: self.needs_credentials,
            paused: *paused,
            ..empty_manifest(cluster.cluster_id.clone(), *slots)
        };
        let (folder, base) = (self.folder.clone(), self.base.clone());
        let walk = Walk::of(source, *slots).with_mail(true);
        let mut backup = Backup { admin, source, folder, base, options, walk, manifest };
        let mut patience = Patience::new(options);
        while let Some(slot) = backup.walk.next_slot() {
            match backup.add_shard(slot).await {
                Ok(()) => patience = Patience::new(options),
                Err(error) => patience.after(error).await?,
            }
        }
        let Backup { mut manifest, folder, .. } = backup;
        manifest.consistency = Some(source.consistency(manifest.parts.len())?);
        warn_of_messages(&manifest, options);
        blocking(move || manifest.write(&folder)).await
    }
}

/// Refuses to leave keyspaces out. `otherwise` precedes the advice to name the keyspace.
pub(crate) async fn check_alone(
    client: &RaftKVClient,
    caller: &WhoAmIResponse,
    otherwise: &str,
    options: &Options,
) -> Result<()> {
    // A tenant can back up no more than its own keyspaces, and its home names one.
    let has_home_only =
        caller.roles.as_ref().is_some_and(|roles| !roles.backup && !roles.home.is_empty());
    if client.keyspace_name().is_some() || has_home_only {
        return Ok(());
    }
    let own = persist(options, || client.current_keyspace()).await?.name;
    let mut others = confirmed_names(client, options).await?;
    others.retain(|name| *name != own);
    let Some(first) = others.first() else { return Ok(()) };
    let more = match others.len() - 1 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Err(Error::Invalid(format!(
        "this backup would hold only keyspace {own}, and leave out {first}{more}: add \
         {otherwise}--keyspace {own} if that is intended"
    )))
}

pub(crate) fn now_unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

pub(crate) fn empty_manifest(cluster_id: String, slots: u32) -> Manifest {
    Manifest {
        format: FORMAT,
        id: Checksum::default(),
        cluster_id,
        feature_level: 0,
        slots,
        created_unix_ms: now_unix_ms(),
        totals: Totals::default(),
        plugins: Vec::new(),
        parts: Vec::new(),
        keyspace: KeyspaceSettings::default(),
        events: None,
        consistency: None,
        needs_users: false,
        needs_credentials: false,
        paused: false,
        origin: None,
    }
}

/// An earlier backup of the same cluster and keyspace. If the name was reused, no group matches.
#[derive(Clone)]
struct Base {
    folder: Folder,
    parts: Vec<Part>,
}

impl Base {
    async fn read(folder: Folder, new: &Scope) -> Result<Self> {
        let (folder, manifest) = blocking(move || Manifest::load(&folder)).await?;
        for (what, found, wanted) in [
            ("cluster", &manifest.cluster_id, &new.cluster.cluster_id),
            ("keyspace", &manifest.keyspace.name, &new.keyspace.name),
        ] {
            if found != wanted {
                return Err(Error::Refused(format!(
                    "the base {} is a backup of {what} {found}, not of {wanted}: take a full backup",
                    folder.path().display()
                )));
            }
        }
        // A lower level's parts may lack outcomes.
        let may_lack_rows =
            manifest.may_lack_mail() || manifest.feature_level < level_of(&new.cluster).number();
        Ok(Base { folder, parts: if may_lack_rows { Vec::new() } else { manifest.parts } })
    }

    /// Removes and returns the part with these slots at exactly this position, if there is one.
    fn take(&mut self, shard: &ShardPosition, slots: &[[u32; 2]]) -> Option<(Folder, Part)> {
        let position = (shard.group, shard.applied_index, shard.state_hash);
        let is_same = |part: &Part| {
            (part.group, part.applied_index, part.state_hash.0) == position && part.slots == slots
        };
        let place = self.parts.iter().position(is_same)?;
        Some((self.folder.clone(), self.parts.swap_remove(place)))
    }
}

/// A backup under way.
struct Backup<'a> {
    admin: &'a Admin,
    source: &'a Source<'a>,
    folder: Folder,
    base: Option<Base>,
    options: &'a Options,
    walk: Walk<'a>,
    manifest: Manifest,
}

impl<'a> Backup<'a> {
    /// Adds the shard that owns a slot. It adds nothing if the shard's file in the base is damaged; the
    /// next call reads the shard from the cluster then.
    async fn add_shard(&mut self, slot: u32) -> Result<()> {
        let names = ["rows", "outcomes"].map(|kind| format!("slots-{slot:05}.{kind}"));
        let (folder, stale) = (self.folder.clone(), names.clone());
        blocking(move || stale.iter().try_for_each(|name| folder.discard(name))).await?;
        let (visit, unchanged) = self.visit(slot).await?;
        if visit.position.restoring.is_some() {
            return Err(Error::Refused(format!(
                "a backup is being restored into shard {}: finish or abort that restore first",
                visit.position.shard
            )));
        }
        let (slots, level) = (visit.slots.clone(), visit.position.feature_level);
        if let ShardPosition { keyspace_id: Some(keyspace_id), first_slot, .. } = visit.position {
            self.manifest.origin = Some(Origin { keyspace_id, first_slot });
        }
        let plugin = visit.position.plugin.clone();
        let plugin = plugin.ok_or_else(|| Error::bad_response("without the shard's plugin"))?;
        self.add_module(&plugin).await?;
        let part = match unchanged {
            Some((base, part)) => {
                let folder = self.folder.clone();
                let Some(part) = blocking(move || adopt(&base, &folder, part)).await? else {
                    return Ok(());
                };
                part
            }
            None => self.write_part(visit, plugin, names).await?,
        };
        self.manifest.feature_level = self.manifest.feature_level.max(level);
        self.manifest.parts.push(part);
        self.walk.finish(slots);
        self.options.report(Stage::Reading, self.bytes(), self.walk.counts());
        Ok(())
    }

    /// Visits the shard that owns a slot. If the base has the shard as it is, gives the base's folder and
    /// part, and asks for no rows.
    async fn visit(&mut self, slot: u32) -> Result<(Visit<'a>, Option<(Folder, Part)>)> {
        if let Some(base) = &mut self.base {
            let visit = self.walk.look(self.admin, slot).await?;
            if let Some(unchanged) = base.take(&visit.position, &ranges_of(&visit.slots)) {
                return Ok((visit, Some(unchanged)));
            }
        }
        let mut request = self.walk.request(slot, ShardContent::Rows);
        request.bytes_per_second = self.options.bytes_per_second;
        request.with_outcomes = true;
        Ok((self.walk.visit(self.admin, request).await?, None))
    }

    /// Writes a shard's rows, and its outcomes if it has any, into files with these names.
    async fn write_part(
        &self,
        mut visit: Visit<'_>,
        plugin: PluginInfo,
        [of_rows, of_outcomes]: [String; 2],
    ) -> Result<Part> {
        let create = |name: &str| {
            let (folder, name) = (self.folder.clone(), name.to_owned());
            blocking(move || RowWriter::create(&folder, &name))
        };
        let push = |mut writer: RowWriter, slot, rows: Bytes| {
            blocking(move || writer.push(slot, &rows).map(|()| writer))
        };
        let (mut writer, mut outcomes) = (create(&of_rows).await?, None);
        let (mut received, mut bytes, mut has_messages) =
            (Received::default(), self.bytes(), false);
        let (done, total) = self.walk.counts();
        while let Some(message) = visit.next().await? {
            let (slot, rows) = (message.slot, message.rows);
            if message.are_outcomes {
                let own = match outcomes {
                    Some(own) => own,
                    None => create(&of_outcomes).await?,
                };
                outcomes = Some(push(own, slot, rows).await?);
                continue;
            }
            bytes += rows.len() as u64;
            has_messages |= slot & MAIL_MARK != 0;
            if !rows.is_empty() {
                writer = push(writer, slot, rows).await?;
            }
            if let Some(digest) = message.digest {
                received.note(slot, digest);
            }
            self.options.report(Stage::Reading, bytes, (done + received.slots(), total));
        }
        let written = blocking(move || writer.finish()).await?;
        if received.of(&visit.slots)? != written.1 {
            return Err(Error::bad_response("with rows that do not match their checksums"));
        }
        let outcomes = blocking(move || outcomes.map(RowWriter::finish).transpose()).await?;
        let part = part_of(visit.position, plugin, ranges_of(&visit.slots), written);
        Ok(Part { has_messages, outcomes: outcomes.map(|(file, _)| file), ..part })
    }

    /// Fetches a module now: the cluster may forget it once the shard runs another.
    async fn add_module(&mut self, plugin: &PluginInfo) -> Result<()> {
        let PluginInfo { name, version, sha256, .. } = plugin.clone();
        if self.manifest.plugins.iter().any(|module| module.sha256 == sha256) {
            return Ok(());
        }
        let (folder, file_name) = (self.folder.clone(), format!("{sha256}.wasm"));
        if !files::is_plain_name(&file_name) {
            return Err(Error::bad_response("with a malformed hash of a plugin"));
        }
        let module = self.source.module(self.admin, &sha256).await?;
        let file = blocking(move || files::write_whole(&folder, &file_name, &module)).await?;
        self.manifest.plugins.push(Module { name, version, sha256, file });
        Ok(())
    }

    /// The bytes of the rows of the parts that are finished.
    fn bytes(&self) -> u64 {
        self.manifest.parts.iter().flat_map(|part| &part.digests).map(|sum| sum.bytes).sum()
    }
}

/// Links or copies a part of the base into the new backup; `None` if its file is damaged.
fn adopt(base: &Folder, folder: &Folder, part: Part) -> Result<Option<Part>> {
    if files::check_part(base, &part, &mut |_| {}).is_err() {
        return Ok(None);
    }
    part.files().try_for_each(|file| folder.link_or_copy(base, file))?;
    Ok(Some(Part { unchanged: true, ..part }))
}

pub(crate) fn part_of(
    shard: ShardPosition,
    plugin: PluginInfo,
    slots: Vec<[u32; 2]>,
    (file, digests): (FileSum, Digests),
) -> Part {
    Part {
        shard: shard.shard,
        group: shard.group,
        slots,
        applied_index: shard.applied_index,
        state_hash: Checksum(shard.state_hash),
        index_base: shard.index_base,
        time_unix_ms: shard.time_unix_ms,
        plugin: plugin.sha256,
        fuel: shard.fuel,
        memory_bytes: shard.memory_bytes,
        fresh_instances: shard.fresh_instances,
        unchanged: false,
        file,
        digests: digests.into_iter().map(SlotSum::of).collect(),
        config: shard.config.into(),
        has_messages: false,
        outcomes: None,
    }
}

/// Sorted slots as ranges.
fn ranges_of(slots: &[u32]) -> Vec<[u32; 2]> {
    let runs = slots.chunk_by(|slot, next| slot + 1 == *next);
    runs.map(|run| [run[0], run[0] + run.len() as u32]).collect()
}
