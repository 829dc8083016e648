//! Reloads the web file. An invalid or missing file changes nothing: the last valid one stays in force.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, atomic::Ordering},
};

use prometheus::{IntCounter, IntGauge, register_int_counter, register_int_gauge};
use tokio::{runtime::Handle, task::JoinSet};

use super::{Sites, Web, crypto, file, token::Issuer};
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
    has_users: bool,
}

impl WebFile {
    pub(in crate::ingress) fn new(path: &Path, has_users: bool) -> Self {
        WebFile { paths: vec![path.to_owned()], has_users }
    }

    pub(in crate::ingress) fn check(mut self) -> Result<(), String> {
        self.read().map(drop)
    }

    /// Reads the file, and follows it until the result is dropped.
    pub(in crate::ingress) fn follow(self) -> Result<Arc<Web>, String> {
        crypto::install();
        let (web, mut follower) = (Arc::default(), Follower::new(self.paths.clone()));
        follower.skip_current();
        let mut reload = Reload { file: self, runtime: Handle::current(), fetches: JoinSet::new() };
        reload.install(&web)?;
        follower.start("web", &web, reload)?;
        Ok(web)
    }

    fn read(&mut self) -> Result<Sites, String> {
        let path = &self.paths[0];
        let (sites, named) = file::read(path, self.has_users)
            .map_err(|reason| format!("--web-file {}: {reason}", path.display()))?;
        self.paths.splice(1.., named);
        Ok(sites)
    }
}

struct Reload {
    file: WebFile,
    runtime: Handle,
    fetches: JoinSet<()>,
}

impl Reload {
    fn install(&mut self, web: &Web) -> Result<(), String> {
        let (sites, earlier) = (self.file.read()?, web.sites.load_full());
        self.fetches = JoinSet::new();
        for Issuer { name, keys, .. } in fetching(&sites) {
            if let Some(same) = fetching(&earlier).find(|one| one.keys.url() == keys.url()) {
                keys.inherit(&same.keys);
            }
            let refresh = Arc::clone(keys).refresh(name.clone(), Arc::clone(&web.generation));
            self.fetches.spawn_on(refresh, &self.runtime);
        }
        warn_of_shared_audiences(&sites);
        web.sites.store(Arc::new(sites));
        web.generation.fetch_add(1, Ordering::Release);
        STALE.set(0);
        tracing::info!("loaded the web file {}", self.file.paths[0].display());
        Ok(())
    }
}

/// Keycloak puts the audience `account` into the tokens of all clients of a realm.
fn warn_of_shared_audiences(sites: &Sites) {
    for Issuer { name, audiences, .. } in sites.values().flat_map(|site| &site.issuers) {
        if name.contains("/realms/") && audiences.iter().any(|audience| audience == "account") {
            tracing::warn!(
                "the audience \"account\" of issuer {name:?} admits every client of the realm: set \
                 audience to your client's id, and audience-claim to \"azp\""
            );
        }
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

    fn paths(&self) -> Option<&[PathBuf]> {
        Some(&self.file.paths)
    }
}
