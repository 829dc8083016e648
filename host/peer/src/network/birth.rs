//! Cluster bootstrap ("birth"), which happens at most once.
//!
//! Every node of a new cluster starts with the same member list, in any order. The member with the
//! lowest id, the *founder*, waits until it has reached all others and none belongs to a cluster.
//! It then generates the cluster id and persists it, which creates the cluster. The others learn
//! the id from any node that has it.
//!
//! Each data folder gets a random number when it is created, and the founder records the members'
//! numbers. That distinguishes a member that lost its folder from one that is late. The former has
//! lost its votes and log, and must not vote as if it never had: it rejoins without replicas and is
//! given new ones.
//!
//! A founder that a node of a running cluster [calls](super::calls) creates no cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use parking_lot::Mutex;
use raft_kv_pacing::Backoff;
use raft_kv_proto::{
    FeatureLevel,
    v1::{self, MeetRequest, MeetResponse},
};
use raft_kv_tls::TlsError;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::{
    ByteStream, MemberCall, PROTOCOL, Route, calls::time_for_calls, check_certificate, dial,
    refuse_link,
};

/// The pause between rounds of polling the other members.
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout for one member's answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// What a node waits for once it may not bootstrap.
const TOO_LATE: &str = "a member that has its data, because the time of --bootstrap-until has \
                        passed (if all data is lost, set a later time and restore a backup)";

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Its id.
    pub node_id: String,
    /// `host:port` that it is reached at.
    pub address: String,
    /// The number of its data folder; 0 where it is not known.
    pub folder: u64,
}

/// The bootstrap parameters, which are the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The members, in the order of their ids. Bootstrap reorders them if all have zones.
    pub members: Vec<Member>,
    /// Number of slots.
    pub slots: u32,
    /// Number of shards.
    pub shards: u32,
    /// SHA-256 of the plugin, in hex.
    pub plugin: String,
}

impl Born {
    /// Whether the cluster was bootstrapped without this member's current data folder, so that its
    /// earlier data is lost.
    pub fn knew_another_folder(&self, me: &Member) -> bool {
        let known = self.founding.members.iter().find(|member| member.node_id == me.node_id);
        known.is_none_or(|known| known.folder != me.folder)
    }
}

/// A bootstrapped cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Born {
    /// Its id.
    pub cluster_id: String,
    /// Its bootstrap parameters, including the members' folders.
    pub founding: Founding,
    /// Its initial feature level: the highest that all members accepted.
    pub level: FeatureLevel,
}

/// The end of the search for a cluster.
#[derive(Debug)]
pub enum Found {
    /// The configured members have a cluster.
    Born(Born),
    /// The configured members have no cluster, but a node has called whose cluster includes this node.
    Called(MemberCall),
}

/// Why this node can not take part in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BirthError {
    /// Two nodes were started with different bootstrap parameters.
    #[error(
        "this node was started for {mine}, but node {other} for {theirs}: start all nodes of a new \
         cluster with the same --cluster, --slots, --shards and --plugin; without --plugin, with the same release"
    )]
    Contradiction {
        /// The other node.
        other: String,
        /// This node's parameters.
        mine: String,
        /// The other node's parameters.
        theirs: String,
    },
    /// A different node answers at a member's address.
    #[error("at {address} there is node {found}, not {expected}: is --cluster right?")]
    OtherNode { address: String, found: String, expected: String },
    /// Another initial member would start the cluster at a level that this build does not serve at.
    #[error(
        "node {other} would start the cluster at feature level {level}: it runs a release before \
         0.3.0, or has a level hold; run this release on all initial nodes"
    )]
    Level { other: String, level: FeatureLevel },
    /// The protocol versions differ.
    #[error(
        "node {other} speaks version {found} of the protocol between nodes, this node version \
         {PROTOCOL}: run the same version of RaftKV on all nodes"
    )]
    Protocol {
        /// The other node.
        other: String,
        /// Its version.
        found: u32,
    },
}

impl Founding {
    /// Whether the parameters match, ignoring folder numbers and the order of the members.
    fn agrees_with(&self, other: &Founding) -> bool {
        self.describe() == other.describe()
    }

    fn describe(&self) -> String {
        let members: BTreeSet<&Member> = self.members.iter().collect();
        let members = members.iter().map(|m| format!("{}={}", m.node_id, m.address));
        let members: Vec<String> = members.collect();
        let (slots, shards) = (self.slots, self.shards);
        let plugin = self.plugin.get(..12).unwrap_or(&self.plugin);
        format!("{} with {slots} slots, {shards} shards and plugin {plugin}", members.join(","))
    }

    fn to_wire(&self) -> v1::Founding {
        v1::Founding {
            members: self.members.iter().map(Member::to_wire).collect(),
            slots: self.slots,
            shards: self.shards,
            plugin: self.plugin.clone(),
        }
    }

    fn from_wire(founding: v1::Founding) -> Self {
        let v1::Founding { members, slots, shards, plugin } = founding;
        let members = members.into_iter().map(Member::from_wire).collect();
        Founding { members, slots, shards, plugin }
    }
}

impl Member {
    fn to_wire(&self) -> v1::Member {
        let Member { node_id, address, folder } = self.clone();
        v1::Member { node_id, address, folder }
    }

    fn from_wire(member: v1::Member) -> Self {
        let v1::Member { node_id, address, folder } = member;
        Member { node_id, address, folder }
    }
}

/// How this node introduces itself to others, before and after bootstrap.
#[derive(Clone)]
pub struct Introduction {
    state: Arc<Mutex<State>>,
}

struct State {
    me: Member,
    /// Empty for none.
    zone: String,
    founding: Founding,
    cluster_id: Option<String>,
    /// The cluster's initial level; before bootstrap, the highest that this node accepts.
    level: FeatureLevel,
    /// Why this node takes no part in a cluster yet.
    hindrance: String,
    /// The nodes that it waits for, each with the reason.
    missing: Vec<String>,
    /// Why a member that answers does not let this node back in.
    refusal: Option<String>,
    /// When the node began to listen.
    since: Instant,
    /// The last call of a node that knows this one as a member.
    call: Option<MemberCall>,
}

impl Introduction {
    /// A node that belongs to no cluster yet.
    pub fn unborn(me: Member, founding: Founding) -> Self {
        let hindrance = "the cluster is not born yet".to_owned();
        let level = FeatureLevel::NEWEST;
        let state = State {
            me,
            founding,
            zone: String::new(),
            cluster_id: None,
            level,
            hindrance,
            missing: Vec::new(),
            refusal: None,
            since: Instant::now(),
            call: None,
        };
        Introduction { state: Arc::new(Mutex::new(state)) }
    }

    /// Caps a new cluster's feature level at `hold`, but not below the oldest that this build serves at.
    #[must_use]
    pub fn holding(self, hold: Option<FeatureLevel>) -> Self {
        self.state.lock().level = hold.unwrap_or(FeatureLevel::NEWEST).max(FeatureLevel::OLDEST);
        self
    }

    /// Sets this node's zone.
    #[must_use]
    pub fn in_zone(self, zone: Option<&str>) -> Self {
        zone.unwrap_or_default().clone_into(&mut self.state.lock().zone);
        self
    }

    /// A node that is about to join a cluster, of which it knows nothing yet.
    pub fn joining(me: Member) -> Self {
        let founding = Founding { members: Vec::new(), slots: 0, shards: 0, plugin: String::new() };
        let introduction = Self::unborn(me, founding);
        introduction.set_hindrance("this node has not joined its cluster yet".to_owned());
        introduction
    }

    /// A member of a cluster.
    pub fn born(me: Member, born: Born) -> Self {
        let introduction = Self::unborn(me, born.founding.clone());
        introduction.bear(born);
        introduction
    }

    fn bear(&self, born: Born) {
        let mut state = self.state.lock();
        state.founding = born.founding;
        state.level = born.level;
        state.cluster_id = Some(born.cluster_id);
        state.missing.clear();
    }

    /// Answers another node's bootstrap request.
    pub fn meet(&self, request: &MeetRequest) -> Result<MeetResponse, Status> {
        if request.protocol != PROTOCOL {
            let other = request.from.as_ref().map(|from| from.node_id.clone()).unwrap_or_default();
            let error = BirthError::Protocol { other, found: request.protocol };
            return Err(Status::failed_precondition(error.to_string()));
        }
        let state = self.state.lock();
        if state.founding.members.is_empty() {
            return Err(Status::unavailable("the node is about to join a cluster"));
        }
        let other = request.from.as_ref().map_or("", |from| from.node_id.as_str());
        let level = state.cluster_id.as_ref().map_or(FeatureLevel::OLDEST, |_| state.level);
        let newest = FeatureLevel::from_wire(request.newest_level);
        level.admit(other, newest).map_err(Status::failed_precondition)?;
        Ok(MeetResponse {
            zone: state.zone.clone(),
            level: state.level.to_wire(),
            protocol: PROTOCOL,
            from: Some(state.me.to_wire()),
            founding: Some(state.founding.to_wire()),
            cluster_id: state.cluster_id.clone().unwrap_or_default(),
        })
    }

    /// Refuses a link, and takes note if its caller knows this node as a member.
    pub async fn refuse(&self, stream: ByteStream, reason: Status) {
        let certified = stream.certified.clone();
        let Some(hello) = refuse_link(stream, reason).await else { return };
        let mut state = self.state.lock();
        if let Some(call) = MemberCall::of(&hello, &state.me.node_id)
            && check_certificate(certified.as_deref(), &hello.from).is_ok()
        {
            state.call = Some(call);
        }
    }

    /// Waits until the running nodes that know this one have had time to call, and returns such a call.
    pub async fn listen(&self) -> Option<MemberCall> {
        let since = self.state.lock().since;
        sleep_until(since + time_for_calls(&self.published_address())).await;
        self.state.lock().call.clone()
    }

    /// Why this node takes no part in a cluster yet.
    pub fn hindrance(&self) -> String {
        self.state.lock().hindrance.clone()
    }

    /// The address that this node publishes.
    pub fn published_address(&self) -> String {
        self.state.lock().me.address.clone()
    }

    /// Sets the reason for waiting, when it is not bootstrap.
    pub fn set_hindrance(&self, hindrance: String) {
        self.state.lock().hindrance = hindrance;
    }

    /// The reason for waiting, with the missing nodes.
    pub fn waits_for(&self) -> String {
        let hindrance = self.hindrance();
        let state = self.state.lock();
        let missing = state.missing.join(", ");
        if let Some(refusal) = &state.refusal {
            return format!("{hindrance}, and is refused: {refusal}; waiting for {missing}");
        }
        match &state.cluster_id {
            _ if missing.is_empty() => hindrance,
            None => format!("{hindrance}: waiting for {missing}"),
            Some(_) => format!(
                "{hindrance}: what it held before may be lost, so the node has no vote until a \
                 majority of the nodes of the meta group, with their data, has \
                 taken note of that; start those that still have their data (if too few do, as with one \
                 node of two, keep their folders and see \"A lost majority\" in docs/operations.md); \
                 waiting for {missing}"
            ),
        }
    }

    fn request(&self) -> MeetRequest {
        let state = self.state.lock();
        MeetRequest {
            newest_level: FeatureLevel::NEWEST.to_wire(),
            protocol: PROTOCOL,
            from: Some(state.me.to_wire()),
            founding: Some(state.founding.to_wire()),
        }
    }

    /// Notes that a member refuses this node, which more members would not change.
    pub fn set_refusal(&self, refusal: Option<String>) {
        self.state.lock().refusal = refusal;
    }

    /// Records the missing nodes, and logs them when they change.
    pub fn set_missing(&self, missing: Vec<String>) {
        let before = std::mem::replace(&mut self.state.lock().missing, missing.clone());
        if before != missing {
            tracing::warn!("{}", self.waits_for());
        }
    }
}

/// Waits until the cluster is bootstrapped. The founder bootstraps it once all members answer,
/// but not after `until`. `found` persists the cluster before this node announces it.
pub async fn find_cluster<E: From<BirthError>>(
    introduction: &Introduction,
    others: &[(Member, Route)],
    until: Option<SystemTime>,
    mut found: impl FnMut(&Born) -> Result<(), E>,
) -> Result<Found, E> {
    let (me, founding, accepted) = {
        let state = introduction.state.lock();
        (state.me.clone(), state.founding.clone(), state.level)
    };
    let founder = founding.members.first().is_some_and(|first| first.node_id == me.node_id);
    let mut backoff = Backoff::constant(PAUSE);
    loop {
        let request = introduction.request();
        let asked = others.iter().map(|(member, dial)| ask(member, dial, request.clone()));
        let answers = join_all(asked).await;
        let zone_of = |met: &MeetResponse| Some((met.from.clone()?.node_id, met.zone.clone()));
        let mut zones: BTreeMap<_, _> = answers.iter().flatten().filter_map(zone_of).collect();
        zones.insert(me.node_id.clone(), introduction.state.lock().zone.clone());
        let mut missing = BTreeSet::new();
        let (mut members, mut level) = (vec![me.clone()], accepted);
        for ((expected, _), answer) in others.iter().zip(answers) {
            match answer {
                Ok(answer) => match check(&me, &founding, expected, answer)? {
                    Met::Born(born) => {
                        found(&born)?;
                        introduction.bear(born.clone());
                        return Ok(Found::Born(born));
                    }
                    Met::Unborn(member, accepted) => {
                        members.push(member);
                        level = level.min(accepted);
                    }
                },
                Err(reason) => {
                    let Member { node_id, address, .. } = expected;
                    missing.insert(format!("{node_id} at {address} ({reason})"));
                }
            }
        }
        let is_due = founder && missing.is_empty();
        if is_due && let Some(call) = introduction.listen().await {
            return Ok(Found::Called(call));
        }
        if until.is_some_and(|until| until < SystemTime::now()) {
            missing.insert(TOO_LATE.to_owned());
        } else if is_due {
            members.sort();
            alternate_zones(&mut members, &zones);
            let born = Born {
                cluster_id: format!("{:032x}", rand::random::<u128>()),
                founding: Founding { members, ..founding },
                level,
            };
            found(&born)?;
            introduction.bear(born.clone());
            return Ok(Found::Born(born));
        }
        introduction.set_missing(missing.into_iter().collect());
        backoff.wait().await;
    }
}

/// Lists a member of each zone in turn, if all have a zone. Every release puts the first groups on
/// consecutive members, so these span the zones, and all nodes still derive the same groups.
fn alternate_zones(members: &mut [Member], zones: &BTreeMap<String, String>) {
    let zone_of = |member: &Member| zones.get(&member.node_id).filter(|zone| !zone.is_empty());
    if members.iter().all(|member| zone_of(member).is_some()) {
        members.sort_by_cached_key(|member| {
            let own = zone_of(member);
            let earlier =
                zones.iter().filter(|(id, zone)| **id < member.node_id && Some(*zone) == own);
            (earlier.count(), own)
        });
    }
}

/// A member's bootstrap state.
enum Met {
    Born(Born),
    /// The member belongs to no cluster yet. It has reported its folder's number, and the highest feature
    /// level that it accepts.
    Unborn(Member, FeatureLevel),
}

fn check(
    me: &Member,
    founding: &Founding,
    expected: &Member,
    answer: MeetResponse,
) -> Result<Met, BirthError> {
    let other = expected.node_id.clone();
    if answer.protocol != PROTOCOL {
        return Err(BirthError::Protocol { other, found: answer.protocol });
    }
    let from = answer.from.map(Member::from_wire).unwrap_or_else(|| expected.clone());
    if from.node_id != expected.node_id {
        let (address, found) = (expected.address.clone(), from.node_id);
        return Err(BirthError::OtherNode { address, found, expected: other });
    }
    let level = FeatureLevel::from_wire(answer.level);
    if answer.cluster_id.is_empty() && level < FeatureLevel::OLDEST {
        return Err(BirthError::Level { other, level });
    }
    let mut theirs = Founding::from_wire(answer.founding.unwrap_or_default());
    let is_me = |known: &Member| (&known.node_id, &known.address) == (&me.node_id, &me.address);
    if !answer.cluster_id.is_empty() && theirs.members.iter().any(is_me) {
        // A node that joined later knows the cluster as of its join, not its bootstrap. The
        // comparison ignores the plugin, because each release has its own default one.
        if !theirs.agrees_with(&Founding { plugin: theirs.plugin.clone(), ..founding.clone() }) {
            let Founding { slots, plugin, .. } = theirs;
            theirs = Founding { slots, plugin, ..founding.clone() };
        }
    } else if !theirs.agrees_with(founding) {
        let (mine, theirs) = (founding.describe(), theirs.describe());
        return Err(BirthError::Contradiction { other, mine, theirs });
    }
    if answer.cluster_id.is_empty() {
        return Ok(Met::Unborn(Member { folder: from.folder, ..expected.clone() }, level));
    }
    Ok(Met::Born(Born { cluster_id: answer.cluster_id, founding: theirs, level }))
}

/// Asks a member for its bootstrap state. The error says why it did not answer.
async fn ask(member: &Member, route: &Route, request: MeetRequest) -> Result<MeetResponse, String> {
    let channel = dial::channel(route).await.map_err(|error| {
        let cause = TlsError::handshake_behind(&error).or(TlsError::lookup_behind(&error));
        cause.map_or_else(|| "not reachable".to_owned(), TlsError::to_string)
    })?;
    let mut client = dial::client(channel);
    match timeout(ANSWER_WITHIN, client.meet(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(dial::describe(&status)),
        Err(_) => Err(format!("no answer from {}", member.node_id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64, folder: u64) -> Member {
        Member { node_id: format!("node{number}"), address: format!("127.0.0.1:{number}"), folder }
    }

    fn founding(folders: [u64; 3]) -> Founding {
        let members = (1..).zip(folders).map(|(number, folder)| member(number, folder)).collect();
        Founding { members, slots: 256, shards: 4, plugin: "p".into() }
    }

    fn answer(number: u64, founding: Founding, cluster: Option<&str>) -> MeetResponse {
        let introduction = match cluster {
            None => Introduction::unborn(member(number, 70 + number), founding),
            Some(id) => Introduction::born(
                member(number, 70 + number),
                Born { cluster_id: id.into(), founding, level: FeatureLevel::BASE },
            ),
        };
        introduction.meet(&introduction.request()).unwrap()
    }

    fn check_as(answer: MeetResponse) -> Result<Met, BirthError> {
        check(&member(1, 71), &founding([0; 3]), &member(2, 0), answer)
    }

    #[test]
    fn a_member_without_a_cluster_reports_its_folder() {
        let met = check_as(answer(2, founding([0; 3]), None)).unwrap();
        assert!(matches!(met, Met::Unborn(member, _) if member.folder == 72));
    }

    #[test]
    fn a_cluster_records_the_folders_of_its_initial_members() {
        let answer = answer(2, founding([71, 72, 73]), Some("c"));
        let Ok(Met::Born(born)) = check_as(answer) else { panic!("it is born") };
        assert_eq!(born.cluster_id, "c");
        assert!(!born.knew_another_folder(&member(1, 71)));
        assert!(born.knew_another_folder(&member(1, 99)));
    }

    #[test]
    fn a_cluster_that_has_grown_is_known_to_its_first_members() {
        let grown = |members: &[u64]| {
            let members = members.iter().map(|number| member(*number, 0)).collect();
            Founding { members, shards: 9, ..founding([0; 3]) }
        };
        let met = check_as(answer(2, grown(&[1, 2, 4]), Some("c")));
        let Ok(Met::Born(born)) = met else { panic!("it is born") };
        assert_eq!(born.founding, founding([0; 3]));
        assert!(born.knew_another_folder(&member(1, 71)), "nobody said that it is the first one");
        let met = check_as(answer(2, grown(&[2, 3, 4]), Some("c")));
        assert!(matches!(met, Err(BirthError::Contradiction { .. })), "it does not know this node");
    }

    #[test]
    fn no_cluster_is_bootstrapped_with_a_release_before_level_5() {
        let me = Introduction::unborn(member(1, 71), founding([0; 3]));
        let refusal = me.meet(&MeetRequest { newest_level: 4, ..me.request() }).unwrap_err();
        assert!(refusal.message().contains("a release before 0.3.0"), "{refusal}");
        let held = MeetResponse { level: 4, ..answer(2, founding([0; 3]), None) };
        assert!(matches!(check_as(held), Err(BirthError::Level { .. })));
    }

    #[test]
    fn contradictions_are_noticed() {
        let other = Founding { shards: 5, ..founding([0; 3]) };
        let met = check_as(answer(2, other, None));
        assert!(matches!(met, Err(BirthError::Contradiction { .. })));
        let mut other = founding([0; 3]);
        other.members.pop();
        let met = check_as(answer(2, other, None));
        assert!(matches!(met, Err(BirthError::Contradiction { .. })));
        let met = check_as(answer(3, founding([0; 3]), None));
        assert!(matches!(met, Err(BirthError::OtherNode { .. })));
    }
}
