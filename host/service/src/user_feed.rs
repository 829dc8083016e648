//! Hands the cluster's users to the entrance: after each change, each expiry of a token, and when the
//! node begins or ceases to doubt its copy. The entrance therefore needs no clock.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_topology::meta::{FolderId, MetaState, Users};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    LocalNode, MetaWatch, NodeAccess, RequestRouter, Routing, UserDoubt, meta_client::MetaClient,
};

/// While a token is due to expire, the cluster's time is read at least this often, because it can jump.
const CLOCK_INTERVAL: Duration = Duration::from_millis(500);
/// Lookups in meta within one `max_age`, so that one can fail.
const LOOKUPS_PER_MAX_AGE: u32 = 3;
/// Delay after a failed lookup.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster's users at one moment.
#[derive(Clone)]
pub struct UsersInForce {
    pub users: Users,
    /// The cluster's time, which tells the valid tokens from the expired ones.
    pub now_ms: u64,
    pub doubt: Option<UserDoubt>,
    /// The copy is still the one from before the node's start, so an unknown token may be a new one.
    pub may_lack_tokens: bool,
}

/// See the module.
pub struct UserFeed {
    node_id: String,
    folder: FolderId,
    meta: Arc<MetaWatch>,
    meta_client: Arc<MetaClient>,
    routing: Arc<Routing>,
    /// Whether the stored copy had users. A cluster without any is spared the lookup at a start.
    began_with_users: bool,
    /// Whether the node checked users at its start, so that it may do so without the cluster's requirement.
    began_checking: bool,
    /// The copy has every change that meta acknowledged before this moment.
    fresh_at: watch::Sender<Option<Instant>>,
    fed: Mutex<Option<Fed>>,
}

/// The last users that the entrance was given.
struct Fed {
    version: u64,
    max_age: Option<Duration>,
    doubt: Option<UserDoubt>,
    may_lack_tokens: bool,
    /// No token expires after the first of these times and before the second.
    valid_ms: (u64, u64),
}

impl UserFeed {
    /// Puts the users of the node's present copy in force.
    pub fn new(node: &LocalNode, router: &RequestRouter, entrance: Arc<dyn NodeAccess>) -> Self {
        let began_checking = entrance.checks_users();
        router.meta.enforcement.set_entrance(entrance);
        let feed = UserFeed {
            node_id: node.info.node_id.clone(),
            folder: node.network.folder(),
            meta: Arc::clone(&router.meta),
            meta_client: Arc::clone(&router.meta_client),
            routing: Arc::clone(&router.routing),
            began_with_users: router.meta.copy().users().version() > 0,
            began_checking,
            fresh_at: watch::Sender::new(None),
            fed: Mutex::default(),
        };
        feed.update();
        feed
    }

    /// Keeps the entrance up to date.
    pub async fn follow(self: Arc<Self>) {
        let (mut copies, mut lookups) = (self.meta.subscribe(), self.fresh_at.subscribe());
        loop {
            let pause = self.update();
            tokio::select! {
                changed = copies.changed() => if changed.is_err() { return },
                _ = lookups.changed() => {}
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    /// Has meta confirm the copy: once after the start, and regularly while the cluster has a `max_age`.
    pub async fn keep_fresh(self: Arc<Self>) {
        let mut copies = self.meta.subscribe();
        loop {
            let limit = self.max_age(&copies.borrow_and_update());
            let mut next = None;
            let has_lost_copy = self.meta.has_lost_copy.load(Ordering::Acquire);
            let is_first = self.began_with_users && self.fresh_at.borrow().is_none();
            if limit.is_some() || is_first || has_lost_copy {
                let (asked, lookup) = (Instant::now(), self.meta_client.ask_meta());
                next = match timeout(limit.unwrap_or(Duration::MAX), lookup).await {
                    Ok(true) => {
                        self.meta.has_lost_copy.store(false, Ordering::Release);
                        self.note_fresh(asked);
                        limit.map(|limit| asked + limit / LOOKUPS_PER_MAX_AGE)
                    }
                    _ => Some(Instant::now() + PAUSE),
                };
            }
            tokio::select! {
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
                changed = copies.wait_for(|copy| self.max_age(copy) != limit) => {
                    if changed.is_err() { return }
                }
            }
        }
    }

    fn note_fresh(&self, at: Instant) {
        self.fresh_at.send_modify(|known| *known = Some(at).max(*known));
    }

    /// Returns the time after which it has to run again, if there is one.
    fn update(&self) -> Option<Duration> {
        let mut fed = self.fed.lock();
        // Read first: it says nothing about an earlier copy.
        let mut fresh_at = *self.fresh_at.borrow();
        let (copy, is_suspect) = {
            let copy = self.meta.copy();
            (Arc::clone(&copy), self.meta.may_predate_users())
        };
        let (users, limit, now) = (copy.users(), self.max_age(&copy), Instant::now());
        if fed.as_ref().is_some_and(|fed| fed.doubt.is_none() && fed.max_age != limit) {
            // A new limit counts from its arrival, or every node would refuse until its first lookup.
            fresh_at = Some(now);
            self.note_fresh(now);
        }
        let age = fresh_at.map_or(Duration::MAX, |at| now.duration_since(at));
        let fresh_for = limit.map(|limit| limit.saturating_sub(age));
        let had_copy = fed.as_ref().is_some_and(|fed| fed.doubt != Some(UserDoubt::NoCopy));
        let doubt = match fresh_for {
            _ if is_suspect || (!had_copy && !self.is_listed_in(&copy)) => Some(UserDoubt::NoCopy),
            Some(Duration::ZERO) => Some(UserDoubt::TooOld),
            _ => None,
        };
        let may_lack_tokens = self.began_with_users && fresh_at.is_none();
        let now_ms = self.routing.unix_ms();
        fed.take_if(|fed| {
            let (from, until) = fed.valid_ms;
            (fed.version, fed.doubt, fed.may_lack_tokens)
                != (users.version(), doubt, may_lack_tokens)
                || !(from..until).contains(&now_ms)
        });
        let entrance = self.meta.enforcement.entrance();
        if fed.is_none() {
            entrance.enforce(UsersInForce { users: users.clone(), now_ms, doubt, may_lack_tokens });
        }
        let fed = fed.get_or_insert_with(|| Fed {
            version: users.version(),
            max_age: limit,
            doubt,
            may_lack_tokens,
            valid_ms: expiries_around(users, now_ms),
        });
        self.meta.enforcement.note_in_force(copy.version, entrance.checks_users(), doubt);
        let until_expiry = Duration::from_millis(fed.valid_ms.1.saturating_sub(now_ms));
        let clock = (fed.valid_ms != (0, u64::MAX)).then(|| until_expiry.min(CLOCK_INTERVAL));
        clock.into_iter().chain(fresh_for.filter(|left| !left.is_zero())).min()
    }

    /// A copy that lists this data folder has every change from before the folder was registered. Each
    /// later change reports whether it has reached this node.
    fn is_listed_in(&self, copy: &MetaState) -> bool {
        let own = copy.nodes.get(&self.node_id);
        copy.version > 0 && own.is_some_and(|own| own.folder.is_none_or(|one| one == self.folder))
    }

    /// The default limit spares a node that checks none of the cluster's users.
    fn max_age(&self, copy: &MetaState) -> Option<Duration> {
        let (users, settings) = (copy.users(), copy.users().settings());
        let checks_any =
            settings.required || (self.began_checking && users.iter().next().is_some());
        let applies = checks_any || settings.max_age_ms != 0;
        settings.age_limit_ms().filter(|_| applies).map(Duration::from_millis)
    }
}

/// The last expiry of a token up to now, and the next one.
fn expiries_around(users: &Users, now_ms: u64) -> (u64, u64) {
    let ends = users.iter().flat_map(|(_, user)| &user.tokens).map(|token| token.end_ms());
    ends.fold((0, u64::MAX), |(last, next), end| match end <= now_ms {
        true => (last.max(end), next),
        false => (last, next.min(end)),
    })
}
