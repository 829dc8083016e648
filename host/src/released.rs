//! The names of inner crates that release 0.2.0 offered. The lists are closed: no name leaves,
//! because programs may use it, and none joins, because every later release would have to keep it.
//!
//! The private globs give this crate all other items under the same short paths. The programs and
//! tests import those from the inner crate.

#![allow(unused_imports, reason = "a glob is unused while the node needs only listed names")]

/// Builds, tests and measures plugins.
pub mod author {
    pub mod application {
        pub use raft_kv_plugin_tool::application::Application;
    }

    pub mod assertions {
        pub use raft_kv_plugin_tool::assertions::Assertions;
    }

    pub mod bench {
        pub use raft_kv_plugin_tool::bench::{BenchError, Fuel, Plan, Report, Speed, run};
    }

    pub mod commands {
        pub use raft_kv_plugin_tool::commands::{
            Command, CommandsError, Script, read, read_with_assertions,
        };
    }

    pub mod compare {
        pub use raft_kv_plugin_tool::compare::{
            RECORD_FOLDER, Record, RecordError, Report, read, run,
        };
    }

    pub mod describe {
        pub use raft_kv_plugin_tool::describe::{interface_of, lacks_interface, with_interface};
    }

    pub mod determinism {
        pub use raft_kv_plugin_tool::determinism::{Difference, Report, idle_exports, test};
    }

    #[doc(hidden)]
    pub mod kit {
        pub use raft_kv_plugin_tool::kit::serve;
    }

    pub mod outcome {
        pub use raft_kv_plugin_tool::outcome::{Outcome, shown_bytes};
    }

    pub mod page {
        pub use raft_kv_plugin_tool::page::{FOLDER, Files, build, changed_at, write};
    }

    pub mod pitfalls {
        pub use raft_kv_plugin_tool::pitfalls::{remedies, warnings};
    }

    pub mod playback {
        pub use raft_kv_plugin_tool::playback::{Playback, PlaybackError};
    }

    pub mod project {
        pub use raft_kv_plugin_tool::project::{
            ProjectError, SDK_FOLDER, Template, make, own_sdk, write_sdk,
        };
    }

    pub mod toolchain {
        pub use raft_kv_plugin_tool::toolchain::{
            BuildError, Profile, build, compile, dependencies, is_typescript, publish,
            sources_changed_at, test, test_typescript,
        };
    }
}

/// The named bounds of queues, caches and inputs.
pub mod bounds {
    pub(crate) use raft_kv_common::bounds::*;
    pub use raft_kv_common::bounds::{Bound, METRIC};
}

/// Points at which tests inject faults.
pub mod failpoint {
    pub(crate) use raft_kv_common::failpoint::*;
    pub use raft_kv_common::failpoint::{hit, hit_here, holds, refuses, set_up};
}

/// The state machine of all Raft groups.
pub mod machine {
    pub(crate) use raft_kv_engine::*;
    pub use raft_kv_engine::{
        BASE_PLUGIN, COMPILE, CarriedOver, Check, CompileError, CompileLimits, Compiler,
        DEFAULT_EVENT_BYTES, DEFAULT_PLUGIN, EventFilter, EventHead, EventPage, EventRead,
        EventStore, ExecutorCounts, Fences, Freshness, HEAVY_BYTES, LatestRead, LatestReply, Locks,
        MAX_KEPT_BYTES, MAX_OUTCOMES, MAX_SCAN_TIME, Machine, Mailbox, Mark, NotCarriedOver,
        OpenError, OverlayStorage, PREVIOUS_DEFAULT_PLUGIN, PluginCounts, PluginFileError,
        PluginMeter, PluginStore, Position, Query, QueryError, QueryReplies, QueryReply, Refusal,
        Retreat, RowBlock, RowSample, SHIPPED_PLUGINS, Shard, ShardChange, ShardReader, ShardRows,
        Stretch, Subscription, Tally, Threads, Trial, UNREADABLE, Wake, WakeCost, WakeTimes,
        apply_log_tail, compile_in_this_process, embedded_plugins, limits_of, plugin_id, read_log,
        row_after, session_cache_items, shipped_plugin,
    };
    #[doc(hidden)]
    pub use raft_kv_engine::{LocalPlugin, LocalRefusal, LocalSwitch, Shortage, Verdict};
}

/// The cluster's metadata.
pub mod meta {
    pub(crate) use raft_kv_topology::meta::*;
    pub use raft_kv_topology::meta::{
        Activate, ActivateStep, Activation, AddPlugin, Attempt, Begin, Canary, Change, ChangedRows,
        Create, CreateKeyspace, CreateKeyspaceRequest, CreateRequest, CreateStep, Delete,
        DeleteKeyspace, DeleteKeyspaceRequest, DeleteKeyspaceStep, DeleteRequest, Direction,
        EPOCHS_SKIPPED, EndShard, FeatureLevel, FolderId, FolderNoted, Grantee, Grants, HavePlugin,
        History, JoinToken, KeptRefusal, KeyspaceEntry, KeyspaceState, MAX_FIRST_SHARDS,
        MAX_FUEL_PER_COMMAND, MAX_INSTANCE_BYTES, MAX_JOIN_TOKENS, MAX_KEYSPACES,
        MAX_RECEIPT_BYTES, MAX_REMOVED_NODES, META_GROUP, META_NAME, META_REPLICAS, Merge,
        MergeRequest, MergeStep, MetaCommand, MetaError, MetaReply, MetaState, MoveReplica,
        MoveRequest, Movement, NodeEntry, NoteSizes, Observe, Operation, OperationId,
        OperationKind, OperationSummary, Origin, Outcome, PluginDescription, PluginEntry,
        PutJoinToken, PutNode, PutPlugin, Quota, REPLICAS, RaiseLevel, Rebuild, RebuildRequest,
        RebuildShard, RebuildShardRequest, RebuildShardStep, RebuildStep, Receipt, RemoveNode,
        RemoveNodeRequest, RemoveNodeStep, Request, RollBackRequest, SetGrant, SetQuota,
        SpendJoinToken, Split, SplitRequest, Step, StoredOperation, StoredOrigin, StoredRequest,
        StoredSwitch, Switch, Table, Watcher, check_node_id, why_no_merge,
    };
}

/// Admission, routing and admin calls, for any protocol.
pub mod service {
    pub(crate) use raft_kv_service::service::*;
    pub use raft_kv_service::service::{
        Action, Activation, ActiveShard, AdminFront, Admission, Answers, AtomicReply,
        AtomicRequest, AtomicTransaction, Backlog, BackupFront, BalancerConfig, COPY_FILE,
        CallOptions, Caller, CheckedTrial, Checksum, ClusterActivity, ClusterDetails,
        ClusterMember, ClusterView, Compare, Condition, Consistency, Couriers, DEFAULT_PROGRESS,
        Described, DryRun, ETCD_PLUGIN, EndUser, Endpoint, Endpoints, EventKind, Expected,
        FailedReplica, FailureKind, JoinProof, KeyPage, KeyspaceDetails, KeyspaceId, KeyspaceRoute,
        KeyspaceView, KvFront, KvKind, LeaderRoute, LevelKeeper, LevelView, ListRequest, LiveFront,
        LiveOutcome, LiveUpdate, LocalNode, MAX_LIVE_RESULT_BYTES, MAX_LOG_LINES, MAX_MODULE_BYTES,
        MemberStatus, MetaWatch, MethodCall, NamedCall, NewJoinToken, NodeActivity, NodeAgent,
        NodeDetails, NodeHistory, NodeInfo, NodeSample, NodeStatus, NodeView, Number, ObjectFront,
        Once, Operation, OperationActivity, OperationDetails, OperationId, OperationKind,
        OperationReply, OperationRequest, OperationView, OutboxAction, Pacer, Pair, Plugin,
        PluginActivity, PluginKeeper, PluginLog, PluginLogLine, PluginView, PutTerms,
        RebuildPreview, ReplicaActivity, ReplicaView, Request, RequestKind, RequestLimits,
        RequestRouter, RequestTerms, Routing, RoutingTable, ScanRequest, Scanner, ServiceError,
        ShardDetails, ShardRequests, ShardRoute, ShardStatus, ShardStream, ShardTrial, ShardView,
        Share, ShowRequest, SlotRange, Slots, Subscription, SwitchOptions, TenantLimits,
        TimeChange, TimerAction, TransactionCall, TransactionError, Transactions, Trouble,
        UnavailableShard, Versioned, Visitor, WaitFront, WakeScheduler, WatchBatch, WatchEvent,
        WatchFront, WatchRequest, Watcher, WriteOptions, ZoneView, canary_of, current_keyspace,
        describe_plugin, heavy_cpu_percent, keep_level, level_of_module, level_of_plugin,
        propose_together, request_id_of, split_request, transfer_leaderships, with_caller,
        with_deadline, with_keyspace, with_request_id,
    };
}

/// The database and its snapshot files.
pub mod storage {
    pub(crate) use raft_kv_storage::*;
    pub use raft_kv_storage::{
        Allowance, ApplyState, Arrival, BackupId, BlobFiles, ByteCount, Census, ExportedFile,
        Failure, Fence, FirstKey, Frozen, Garbage, LEAST_BLOB_BYTES, LazySnapshot, MAX_SLOTS,
        MergeId, Overlay, OwnedSnapshot, Phase, PluginId, ReadView, ReplicaState, RowChanges,
        RowSink, ScanBounds, SessionKey, ShardDescriptor, ShardRecord, Slot, SlotRange,
        SnapshotData, SnapshotFile, SnapshotFolders, SnapshotRefusal, Storage, StorageError,
        StorageOptions, Touched, WriteSet, copy_database, count, data_key, draft_of, fetched,
        first_replica, flattened, folder_bytes, folder_of, group_of, node_number, normalized,
        open_parent, overlap, slot_of, split_at, without, write_durably,
    };
}

/// Traces of requests.
pub mod trace {
    pub(crate) use raft_kv_common::trace::*;
    pub use raft_kv_common::trace::{
        Counters, Parent, QUEUE_SPANS, Span, SpanContext, SpanData, SpanKind, TRACEPARENT, Value,
        counters, current, is_on, start,
    };
}

/// Validates and runs plugins.
pub mod wasm {
    pub(crate) use raft_kv_sandbox::*;
    pub use raft_kv_sandbox::{
        Accounting, ArtifactError, BatchOutcome, Call, Declared, Environment, Event, Events,
        Executor, FailureKind, HostError, Limits, LogLine, LogSubject, MAX_EMITTED_BYTES,
        MAX_ENTRY_COST, MAX_LOG_LINES_PER_SECOND, MAX_MESSAGE_BYTES, MAX_MODULE_BYTES,
        MAX_OUTPUT_BYTES, MAX_RESPONSE_BYTES, MAX_WRITES, MAX_WRITTEN_BYTES, Manifest,
        MemoryStorage, ModuleError, ModuleHash, ModuleInfo, Outgoing, PluginEngine, PluginFailure,
        PluginModule, PluginResult, PluginStorage, Preloaded, Protocol, QueryOutcome, QueryResult,
        RecentLines, Reuse, RowFn, ScanId, ScanRange, Sealed, Seed, SingleOutcome, StandIn,
        StandInFn, Startup, StorageError, WRITE_OVERHEAD_BYTES, Writes, check_module, check_wanted,
        custom_section, has_named_timers, idle_module, instrumentation_fault, interface_faults,
        is_plugin_name, takes_caller, uses_messages, with_custom_section, with_version,
        without_log,
    };
    #[doc(hidden)]
    pub use raft_kv_sandbox::{split_call, without_visitor};
}
