//! Bugs that can be planted to show that the simulator finds them. Search for a bug's name to find
//! its code.

pub use raft_lite::simulation::plant;

/// A bug's name and description.
pub type Bug = (&'static str, &'static str);

/// Broken rules of shards, in `raft-kv-topology`.
pub const RULES: &[Bug] = &[
    ("change of an old epoch counts", "a change takes effect though the shard changed meanwhile"),
    ("frozen shard takes commands", "a shard that is being merged into another takes writes"),
    ("shard changes during its merge", "a shard is split or merged while it is in a merge"),
    ("absorb after cancel", "an absorb takes effect although its merge was cancelled"),
    ("shard is made twice", "a split that took effect long ago does so again"),
    ("merge begins again", "a merge that was cancelled is carried out by whoever has not heard"),
    ("cancelled deletion takes effect", "a controller that lags behind deletes the shard"),
    ("another merge unfreezes", "a frozen shard goes on though its merge may be carried out"),
    ("absorb stays behind the source's epoch", "an old record of the source takes its slots back"),
    ("child is no newer than its parent", "an old record of the parent takes the slots back"),
    ("removed child is born again", "a split makes a replica that was removed before"),
    ("index goes back in a split", "plugins give two writes of a slot the same version"),
    ("time of sessions goes back", "a write whose outcome was forgotten takes effect again"),
    ("old entry moves a time that was set", "a shard's time does not stay where it was set"),
    ("command runs without its key", "a plugin that asks for the routing key is given none"),
    ("two local owners", "a snapshot is installed while another replica owns what it covers"),
    ("absorbed shard outlives a snapshot", "a replica that was merged bars its target's snapshot"),
    ("data of another owner is wiped", "slots that changed hands lose their data"),
    ("ended group comes back", "the cluster takes a shard for alive that was deleted or merged"),
    ("merge crosses keyspaces", "a shard takes in the slots and the data of another keyspace"),
    ("source goes before its target", "a frozen replica is removed before it was taken in"),
];

/// Broken rules of messages, in `raft-kv-topology`.
pub const MAIL: &[Bug] = &[
    ("window overtakes an unsettled one", "the target's mark buries the earlier letters"),
    ("repeated letter counts as done", "a refusal whose receipt was lost looks like a success"),
    ("release names no letter", "a late release erases a newer outcome"),
    ("stream outlives a restore", "new letters get numbers that their target has seen"),
    ("handler finds its outbox full", "work that was accepted fails in a burst"),
    ("own messages wait for the quota", "an outbox that fills its keyspace never drains"),
    ("callback overtakes a held one", "callbacks run out of order during an activation"),
    ("order ignores its keyspace", "a late order runs in the keyspace that has its slot by now"),
    ("final under any module", "a late order fails a message that the next version would hold"),
    ("unknown letter is retried", "a dropped message takes effect twice without force"),
];

/// Broken rules of transactions, in `raft-kv-topology`. The last two are in the simulated readers.
pub const TRANSACTIONS: &[Bug] = &[
    ("decision ignores the fence", "a slow coordinator commits after its lock was aborted"),
    ("decision has no session", "a retried transaction takes effect twice"),
    ("commit covers a repeated lock", "a part that is prepared again takes effect again"),
    ("commit is forgotten by age", "a late participant aborts its part of a commit"),
    ("failure skips the session", "a retry reports a failure though the first try committed"),
    ("earlier answer releases locks", "a copy of a retry's decision commits without its locks"),
    ("decision ignores a rebuild", "an aborted attempt commits after its fence was lost"),
    ("part ignores a split", "a shard runs calls in a slot that it has given away"),
    ("one finish counts for all", "a commit is forgotten while one of its slots is locked"),
    ("joint read ignores a newer lock", "a read misses a transaction, and sees a later write"),
    ("read outlives a lock's time", "a read sees a key expire that a transaction renews"),
    ("read looks for a lock last", "a read takes the old row, and then finds the lock released"),
    ("cut holds a lock", "a backup has a part of a transaction"),
];

/// Bugs of `raft-lite`.
pub const RAFT: &[Bug] = &[
    ("lease from acknowledgement", "a lease counts from when it was confirmed, not asked for"),
    ("vote right after restart", "a replica votes though it may have promised not to"),
    ("vote forgotten", "a vote is not synced before it is given"),
    ("sent before unsynced term", "messages of a new term leave before the term is synced"),
    ("old term committed by counting", "entries of an old term count as committed too early"),
    ("lease read during unapplied split", "a leader shows others what it has not applied"),
    ("election over change of members", "a replica stands for election by old members"),
    ("removed replica goes at once", "it is destroyed before a majority know of its removal"),
    ("log truncated ahead of state", "a log is truncated up to what is not on the disk"),
    ("follower read without lease", "a leader answers followers' reads without asking"),
    ("term check ignores term", "a node confirms the reads of a leader that it has voted out"),
    ("earlier term check counts", "a read is confirmed by an answer from before it began"),
    ("term check by a new leader", "a leader reads before it has applied the earlier terms"),
    ("read index below stored state", "a follower reads less than was read at its leader"),
    ("read overtakes change", "a read is answered before a change that it must see"),
    ("snapshot behind commit", "a snapshot from before what was committed is installed"),
    ("lost voter comes back", "a voter that lost its disk is made anew and votes again"),
    ("promotion of a laggard", "a replica becomes a voter though it holds nothing"),
    ("stale read forgotten", "reads that nobody confirmed in time are never answered"),
    ("proposal forgotten", "proposals are never answered if their leader ceases to lead"),
    ("read forgotten with replica", "reads are never answered if their replica goes"),
    ("wall clock of leader", "a leader takes its own wall clock for the group's time"),
    ("return unnoticed", "a group sleeps on when the dead node of a member is heard again"),
];

/// Violations of raft-lite's contract, planted in the simulated node.
pub const NODE: &[Bug] = &[
    ("lease kept through pause", "the clock that leases go by stands still with the process"),
    ("applied ahead of data", "the applied position reaches the disk before the data does"),
    ("change is not flushed", "a crash takes back a change of a shard or its members"),
    ("snapshot without learners", "a snapshot does not say who all the members are"),
    ("destroyed replica comes back", "it is made again by a message that comes late"),
    ("retry ignores the keyspace", "a command runs in the keyspace that has its slot by now"),
    ("read index on frozen source", "a frozen shard is read, if the others confirmed the index"),
];

/// Bugs of `raft-kv-controller`.
pub const CONTROLLER: &[Bug] =
    &[("move ends before a majority knows", "a majority of the new voters cannot elect a leader")];

pub fn find(name: &str) -> Option<&'static str> {
    let mut all = [RULES, MAIL, TRANSACTIONS, RAFT, NODE, CONTROLLER].into_iter().flatten();
    all.find(|bug| bug.0 == name).map(|bug| bug.0)
}
