//! Reloads the web file. An invalid or missing file changes nothing: the last valid one stays in force.
//! Only the file in the data folder may be absent, and then the node has none.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, atomic::Ordering},
};

use prometheus::{IntCounter, IntGauge, register_int_counter, register_int_gauge};
use tokio::{runtime::Handle, task::JoinSet};

use super::{Sites, Web, crypto, file, ids::IdPrefixes, inventory, token::Issuer};
use crate::ingress::{Cause, Followed, Follower};

static STALE: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 while the web file cannot be used and an older version is in force";
    register_int_gauge!("raftkv_web_file_stale", help).expect("the name is valid and used once")
});
pub(super) static FETCH_FAILURES: LazyLock<IntCounter> = LazyLock::new(|| {
    register_int_counter!("raftkv_web_key_failures_total", "Failed fetches of an issuer's keys")
        .expect("the name is valid and used once")
});

/// Makes the metrics appear before their first event.
pub(in crate::ingress) fn register_metrics() {
    LazyLock::force(&STALE);
    LazyLock::force(&FETCH_FAILURES);
}

pub(in crate::ingress) struct WebFile {
    /// The file, and then those that it names.
    paths: Vec<PathBuf>,
    /// Asked before each load. After a yes, the node goes on to check users.
    has_users: Box<dyn Fn() -> bool + Send>,
    is_optional: bool,
    /// Why the node takes no web file while it has no users, if so.
    exposure: Option<&'static str>,
}

impl WebFile {
    pub(in crate::ingress) fn new(
        path: &Path,
        has_users: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        let has_users = Box::new(has_users);
        WebFile { paths: vec![path.to_owned()], has_users, is_optional: false, exposure: None }
    }

    /// Lets the file be absent. `exposure` is the error for a file that appears while the node has no users.
    pub(in crate::ingress) fn optional(self, exposure: Option<&'static str>) -> Self {
        WebFile { is_optional: true, exposure, ..self }
    }

    pub(in crate::ingress) fn check(mut self, ids: Option<PathBuf>) -> Result<(), String> {
        self.read()?.map_or(Ok(()), |sites| IdPrefixes::read(ids)?.admit(&sites))
    }

    /// Reads the file, and follows it until the result is dropped. `ids` is the node's record of issuers.
    pub(in crate::ingress) fn follow(self, ids: Option<PathBuf>) -> Result<Arc<Web>, String> {
        let web = Arc::new(Web { ids: IdPrefixes::read(ids)?.into(), ..Web::default() });
        let mut follower = Follower::new(self.paths.clone());
        follower.skip_current();
        let mut reload = Reload {
            file: self,
            runtime: Handle::current(),
            fetches: JoinSet::new(),
            is_absent: true,
        };
        reload.install(&web)?;
        follower.start("web", &web, reload)?;
        Ok(web)
    }

    fn read(&mut self) -> Result<Option<Sites>, String> {
        let path = &self.paths[0];
        if self.is_optional && !path.exists() {
            self.paths.truncate(1);
            return Ok(None);
        }
        let has_users = (self.has_users)();
        if let Some(reason) = self.exposure.filter(|_| !has_users) {
            return Err(format!("{}: {reason}", path.display()));
        }
        let (sites, named) = file::read(path, has_users)
            .map_err(|reason| format!("--web-file {}: {reason}", path.display()))?;
        self.paths.splice(1.., named);
        Ok(Some(sites))
    }
}

struct Reload {
    file: WebFile,
    runtime: Handle,
    fetches: JoinSet<()>,
    is_absent: bool,
}

impl Reload {
    fn install(&mut self, web: &Web) -> Result<(), String> {
        let (sites, earlier) = (self.file.read()?, web.sites.load_full());
        sites.as_ref().map_or(Ok(()), |sites| web.ids.lock().admit(sites))?;
        let entries = sites.as_ref().map(inventory::entries).map(Arc::new);
        let was_absent = std::mem::replace(&mut self.is_absent, sites.is_none());
        let sites = sites.inspect(|_| crypto::install()).unwrap_or_default();
        self.fetches = JoinSet::new();
        for Issuer { name, keys, .. } in fetching(&sites) {
            if let Some(same) = fetching(&earlier).find(|one| one.keys.url() == keys.url()) {
                keys.inherit(&same.keys);
            }
            let refresh = Arc::clone(keys).refresh(name.clone(), Arc::clone(&web.generation));
            self.fetches.spawn_on(refresh, &self.runtime);
        }
        web.sites.store(Arc::new(sites));
        web.entries.store(entries);
        web.generation.fetch_add(1, Ordering::Release);
        STALE.set(0);
        let path = self.file.paths[0].display();
        match (was_absent, self.is_absent) {
            (_, false) => tracing::info!("loaded the web file {path}"),
            (false, true) => tracing::info!("{path} is gone, so this node has no web file"),
            (true, true) => {}
        }
        Ok(())
    }
}

fn fetching(sites: &Sites) -> impl Iterator<Item = &Issuer> {
    sites.values().flat_map(|site| &site.issuers).filter(|issuer| issuer.keys.url().is_some())
}

impl Followed for Reload {
    type Target = Web;

    fn load(&mut self, web: &Web, cause: Cause) -> bool {
        let loaded = self.install(web);
        if let (Err(error), Cause::Change) = (&loaded, cause) {
            tracing::error!("{error}; the previous file stays in force until it is corrected");
            STALE.set(1);
        }
        loaded.is_ok()
    }

    fn is_absent(&self) -> bool {
        self.is_absent
    }

    fn paths(&self) -> Option<&[PathBuf]> {
        Some(&self.file.paths)
    }
}
