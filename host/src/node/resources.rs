//! The cores and the memory that the process may use, and the defaults that follow from them.
//!
//! Every default that bounds memory is derived here, so that their sum fits a machine of 1 GiB or more;
//! [`raft_kv_common::memory`] covers what they do not count. The limits of a single request are the same on all
//! machines, since nodes and clients have to agree on them.

use std::{fs, path::Path, thread};

use raft_kv_engine::DEFAULT_EVENT_BYTES;
use raft_kv_sandbox::WORKFLOW_CACHE_BYTES;
use raft_kv_service::RequestLimits;
use raft_kv_storage::StorageOptions;

use super::ServerLimits;

const MIB: u64 = 1 << 20;
/// With this much memory no bound is lowered. A machine of 8 GiB has it, whatever its kernel keeps.
const AMPLE_MEMORY_BYTES: u64 = 7 * 1024 * MIB;
/// With less memory the database leaves more of it to large requests. A machine of 2 GiB has this much.
const MODEST_MEMORY_BYTES: u64 = 1792 * MIB;
/// No bound is lower than this, which has room for the largest value.
const LEAST_BYTES: u64 = 16 * MIB;
/// The least number of paused pipelines.
const LEAST_PIPELINES: usize = 32;
/// The capacity of each send queue for a peer, with ample memory.
const PEER_QUEUE_BYTES: u64 = 64 * MIB;
/// The assumed memory if detection fails.
const USUAL_MEMORY_BYTES: u64 = 4096 * MIB;

/// The part of a machine that this process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// Cores allowed by the process's affinity and its cgroup's quota.
    pub cores: usize,
    /// Memory allowed by its cgroup and that group's ancestors.
    pub memory_bytes: u64,
}

impl Resources {
    pub fn detect() -> Self {
        Resources {
            cores: Self::detect_cores(),
            memory_bytes: memory_bytes(Path::new("/")).unwrap_or(USUAL_MEMORY_BYTES),
        }
    }

    /// Detects only [`cores`](Self::cores).
    pub fn detect_cores() -> usize {
        thread::available_parallelism().map_or(1, usize::from)
    }

    /// The defaults of the Raft groups. Workers share one fsync, and each batches less with fewer groups, so
    /// they grow more slowly than appliers. Most cores are left to connections and queries.
    pub fn raft(self) -> raft_lite::Config {
        let usual = raft_lite::Config::default();
        raft_lite::Config {
            workers: (self.cores / 8).clamp(1, 4),
            appliers: (self.cores / 4).clamp(1, 8),
            proposal_budget_bytes: self.for_requests(usual.proposal_budget_bytes),
            node_cache_bytes: self.scaled(usual.node_cache_bytes),
            node_apply_backlog_bytes: self.scaled(usual.node_apply_backlog_bytes),
            ..usual
        }
    }

    /// The defaults of the limits on requests and answers.
    pub fn requests(self) -> RequestLimits {
        let usual = RequestLimits::default();
        let answer_bytes = self.part(16).max(self.batch_bytes()).max(2 * LEAST_BYTES);
        // Half of it has room for the largest reservation.
        let margin_bytes = self.scaled(usual.answer_margin_bytes as u64).max(2 * LEAST_BYTES);
        RequestLimits {
            node_request_bytes: self.for_requests(usual.node_request_bytes),
            answer_bytes: usual.answer_bytes.min(answer_bytes as usize),
            answer_margin_bytes: margin_bytes as usize,
            ..usual
        }
    }

    /// The defaults of the server. The longest message can arrive on any machine.
    pub fn server(self) -> ServerLimits {
        let usual = ServerLimits::default();
        let incoming_bytes = self.scaled(usual.incoming_bytes as u64) as usize;
        let paused_pipelines = self.proportion(usual.paused_pipelines as u64) as usize;
        ServerLimits {
            incoming_bytes: incoming_bytes.max(RequestLimits::default().message_bytes()),
            paused_pipelines: paused_pipelines.max(LEAST_PIPELINES),
            ..usual
        }
    }

    /// The capacity of each send queue for a peer. It has room for the proposals of one batch.
    pub fn peer_queue_bytes(self) -> usize {
        RequestLimits::BATCH_WINDOW_BYTES.max(self.scaled(PEER_QUEUE_BYTES) as usize)
    }

    /// The default of the memory for recent events.
    pub fn event_bytes(self) -> usize {
        self.scaled(DEFAULT_EVENT_BYTES as u64) as usize
    }

    /// The default of the memory for workflow runs between their turns.
    pub fn workflow_cache_bytes(self) -> usize {
        self.scaled(WORKFLOW_CACHE_BYTES as u64) as usize
    }

    /// The defaults of the database, from those that its disk allows. The system's page cache has the rest of
    /// the memory, and holds the files compressed.
    pub fn storage(self, of_disk: StorageOptions) -> StorageOptions {
        let (cache, burst_bytes) = match self.memory_bytes < MODEST_MEMORY_BYTES {
            true => (self.part(16), self.part(64) as usize),
            false => (self.part(8), of_disk.burst_bytes),
        };
        let cache = cache.clamp(16 * MIB, 256 * MIB).max(self.part(64));
        StorageOptions {
            memtable_bytes: of_disk.memtable_bytes.min(self.part(128).max(4 * MIB) as usize),
            burst_bytes,
            block_cache_bytes: cache as usize,
            background_jobs: (self.cores / 2).clamp(2, 16).min(of_disk.background_jobs),
            ..of_disk
        }
    }

    /// A bound on requests under way.
    fn for_requests(self, usual: usize) -> usize {
        self.scaled(usual as u64).max(self.batch_bytes()) as usize
    }

    /// Room for the largest batch or its answer, if the memory allows that.
    fn batch_bytes(self) -> u64 {
        (RequestLimits::default().request_bytes as u64 / 8 * 9).min(self.part(12))
    }

    /// A bound in bytes, in proportion to the memory and in whole MiB.
    fn scaled(self, usual: u64) -> u64 {
        (self.proportion(usual / MIB) * MIB).max(LEAST_BYTES)
    }

    /// All of `usual` with ample memory, and otherwise its share of that.
    fn proportion(self, usual: u64) -> u64 {
        usual * self.memory_bytes.min(AMPLE_MEMORY_BYTES) / AMPLE_MEMORY_BYTES
    }

    /// The memory divided by `divisor`, rounded down to whole MiB.
    fn part(self, divisor: u64) -> u64 {
        self.memory_bytes / divisor / MIB * MIB
    }
}

/// The least of the machine's memory and the cgroups' limits, by the files below `root`.
fn memory_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let info = read(Path::new("proc/meminfo"));
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let mut limits = Vec::from_iter(total.and_then(number).map(|kibibytes| kibibytes << 10));
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let Some((kinds, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(":/"))
        else {
            continue;
        };
        let (mount, files): (_, &[&str]) = match kinds {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        // A container may have its own group mounted as the root.
        for group in Path::new(group).ancestors() {
            let folder = Path::new(mount).join(group);
            limits.extend(files.iter().filter_map(|file| number(&read(&folder.join(file)))));
        }
    }
    limits.into_iter().min()
}

fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_is_the_least_of_the_machine_and_the_cgroups() {
        let nested = [("a/b/memory.max", "max\n"), ("a/memory.max", "5000\n")];
        type Files<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, Files<'_>, u64); 6] = [
            ("", &[], 8192),
            ("0::/\n", &[("memory.max", "4000\n")], 4000),
            ("0::/a/b\n", &nested, 5000),
            ("0::/a\n", &[("a/memory.high", "3000\n"), ("b/memory.max", "1\n")], 3000),
            ("5:cpu:/x\n4:memory:/docker/x\n", &[("memory/memory.limit_in_bytes", "2000\n")], 2000),
            ("4:memory:/\n", &[("memory/memory.limit_in_bytes", "9223372036854771712\n")], 8192),
        ];
        for (groups, files, expected) in cases {
            let root = tempfile::tempdir().unwrap();
            let write = |path: &str, text: &str| {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            };
            write("proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB\n");
            write("proc/self/cgroup", groups);
            files.iter().for_each(|(path, text)| write(&format!("sys/fs/cgroup/{path}"), text));
            assert_eq!(memory_bytes(root.path()), Some(expected), "{groups}");
        }
    }

    #[test]
    fn threads_follow_the_cores_and_caches_the_memory() {
        // Cores and MiB; workers, appliers and jobs; MiB of memtables, block cache and log cache.
        for (cores, memory, threads, caches) in [
            (1, 256, (1, 1, 2), (4, 16, 16)),
            (2, 1024, (1, 1, 2), (8, 64, 36)),
            (2, 2048, (1, 1, 2), (16, 256, 73)),
            (8, 16_384, (1, 2, 4), (64, 256, 256)),
            (16, 65_536, (2, 4, 8), (64, 1024, 256)),
            (192, 1_048_576, (4, 8, 16), (64, 16_384, 256)),
        ] {
            let resources = Resources { cores, memory_bytes: memory * MIB };
            let of_disk = StorageOptions { background_jobs: 100, ..StorageOptions::default() };
            let (raft, storage) = (resources.raft(), resources.storage(of_disk));
            assert_eq!((raft.workers, raft.appliers, storage.background_jobs), threads);
            let StorageOptions { memtable_bytes, block_cache_bytes, .. } = storage;
            let found =
                (memtable_bytes >> 20, block_cache_bytes >> 20, raft.node_cache_bytes >> 20);
            assert_eq!(found, caches, "{memory} MiB");
        }
    }

    fn with_mebibytes(memory: u64) -> Resources {
        Resources { cores: 2, memory_bytes: memory * MIB }
    }

    #[test]
    fn a_machine_of_eight_gibibytes_has_the_usual_bounds() {
        let (resources, usual) = (with_mebibytes(7500), raft_lite::Config::default());
        let text = |value: &dyn std::fmt::Debug| format!("{value:?}");
        assert_eq!(text(&resources.requests()), text(&RequestLimits::default()));
        assert_eq!(text(&resources.server()), text(&ServerLimits::default()));
        assert_eq!(resources.event_bytes(), DEFAULT_EVENT_BYTES);
        assert_eq!(resources.workflow_cache_bytes(), WORKFLOW_CACHE_BYTES);
        let raft = resources.raft();
        assert_eq!(raft.proposal_budget_bytes, usual.proposal_budget_bytes);
        assert_eq!(raft.node_cache_bytes, usual.node_cache_bytes);
        assert_eq!(raft.node_apply_backlog_bytes, usual.node_apply_backlog_bytes);
    }

    #[test]
    fn the_queues_for_peers_and_the_margin_of_answers_follow_the_memory() {
        for (memory, expected) in [(1024, (20, 32)), (4096, (36, 73)), (7500, (64, 128))] {
            let resources = with_mebibytes(memory);
            let margin_bytes = resources.requests().answer_margin_bytes;
            assert_eq!((resources.peer_queue_bytes() >> 20, margin_bytes >> 20), expected);
        }
    }

    /// The sum is that of `docs/bounds.md`.
    #[test]
    fn all_bounds_together_fit_the_memory_and_admit_the_largest_batch() {
        for memory in (1024..16_384).step_by(16) {
            let resources = with_mebibytes(memory);
            let (requests, server, raft) =
                (resources.requests(), resources.server(), resources.raft());
            let storage = resources.storage(StorageOptions::default());
            let sum = server.incoming_bytes
                + server.paused_pipelines * (2 << 20)
                + requests.node_request_bytes * 11 / 4
                + requests.answer_bytes * 5 / 4
                + raft.proposal_budget_bytes
                + raft.node_cache_bytes as usize
                + raft.node_apply_backlog_bytes as usize * 2
                + resources.event_bytes()
                + resources.workflow_cache_bytes()
                + storage.block_cache_bytes * 9 / 8
                + storage.memtable_bytes * 6;
            assert!(sum as u64 <= (memory - 64) * MIB, "{} of {memory} MiB", sum >> 20);
            let room = requests.node_request_bytes.min(requests.answer_bytes);
            assert!(room > requests.request_bytes, "{memory} MiB");
            let share = raft.proposal_budget_bytes / 2;
            assert!(share > RequestLimits::BATCH_WINDOW_BYTES, "{memory} MiB");
        }
    }
}
