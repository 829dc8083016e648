//! The messages between nodes: frames, other calls, and the manifests of snapshots.

use std::{
    path::{Component, Path},
    sync::LazyLock,
};

use prost::Message;
use raft_kv_common::folders::SnapshotFolders;
use raft_kv_formats::{peer, stored::SnapshotData};
use raft_kv_peer::recode_response;
use raft_kv_topology::meta::MetaReply;
use raft_lite::Command;

use crate::{
    Seeds, callers,
    input::{check_message, golden},
    raft, topology,
};

/// A frame, and all that is encoded inside it.
pub(crate) fn frame(input: &[u8]) {
    check_message::<peer::PeerFrame>(input);
    let Ok(frame) = peer::PeerFrame::decode(input) else { return };
    if let Some(hello) = &frame.hello {
        callers::address(hello.address.as_bytes());
    }
    for message in &frame.messages {
        raft::message(message);
    }
    for command in frame.requests.iter().flat_map(|request| &request.commands) {
        check_message::<Command>(command);
    }
    for response in frame.responses {
        let read = recode_response(response);
        assert_eq!(recode_response(read.clone()), read);
    }
}

pub(crate) fn frame_seeds() -> Seeds {
    let messages = raft::message_seeds().into_iter().map(Into::into).collect();
    let mut seeds = golden("sent", "frame");
    seeds.push(peer::PeerFrame { messages, ..Default::default() }.encode_to_vec());
    seeds
}

pub(crate) fn call(input: &[u8]) {
    check_message::<peer::OrderRequest>(input);
    check_message::<peer::Order>(input);
    check_message::<peer::OrderResponse>(input);
    check_message::<peer::JoinRequest>(input);
    check_message::<peer::JoinResponse>(input);
    check_message::<peer::MeetRequest>(input);
    check_message::<peer::MeetResponse>(input);
    check_message::<peer::WatchMetaRequest>(input);
    check_message::<peer::MetaCopy>(input);
    check_message::<peer::ScanShardRequest>(input);
    check_message::<peer::ScanShardPage>(input);
    check_message::<peer::FetchPluginRequest>(input);
    check_message::<peer::FetchSnapshotRequest>(input);
    check_message::<peer::SnapshotChunk>(input);
    check_message::<MetaReply>(input);
}

pub(crate) fn call_seeds() -> Seeds {
    golden("sent", "order")
}

/// A snapshot's manifest, and all that is encoded inside it.
pub(crate) fn snapshot(input: &[u8]) {
    // It only makes paths here, so its folder is removed at once.
    static FOLDERS: LazyLock<SnapshotFolders> = LazyLock::new(|| {
        let temporary = tempfile::tempdir().expect("a temporary folder can be made");
        SnapshotFolders::open(temporary.path().join("snapshots")).expect("it can be written")
    });
    check_message::<SnapshotData>(input);
    let Ok(data) = SnapshotData::decode(input) else { return };
    topology::record(&data.record);
    topology::record(&data.state);
    topology::meta(data.meta.as_deref().unwrap_or_default());
    for file in data.files.iter().filter(|file| FOLDERS.file(data.id, &file.name).is_some()) {
        let steps: Vec<_> = Path::new(&file.name).components().collect();
        assert!(matches!(steps[..], [] | [Component::Normal(_)]), "a file leaves its folder");
    }
}

pub(crate) fn snapshot_seeds() -> Seeds {
    let sample = |name: &str| golden("stored", name).remove(0);
    let whole = SnapshotData {
        record: sample("record"),
        state: sample("apply state"),
        meta: Some(sample("meta ")),
        ..SnapshotData::default()
    };
    vec![sample("snapshot"), whole.encode_to_vec()]
}
