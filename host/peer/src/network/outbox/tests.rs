use std::time::Duration;

use raft_kv_proto::MAX_MESSAGE_ITEMS;

use super::*;

/// As if there were a connection on which a thread is writing.
fn open(outbox: &Outbox) {
    outbox.state.lock().open = true;
}

fn take_frame(outbox: &Outbox) -> Option<PeerFrame> {
    let (mut frame, messages) = outbox.state.lock().take_batch().into_frame()?;
    let mut encoded = Vec::new();
    messages.encode(&mut encoded);
    frame.merge(&encoded[..]).unwrap();
    Some(frame)
}

fn in_an_hour() -> Instant {
    Instant::now() + Duration::from_secs(3600)
}

fn request(id: u64, bytes: usize) -> ForwardRequest {
    let commands = vec![vec![0; bytes].into()];
    ForwardRequest { id, group: 1, commands, ..ForwardRequest::default() }
}

fn message(kind: i32, context: usize) -> RaftMessage {
    // A message as it comes from the wire: kind (2), context (13).
    let mut bytes = vec![0x10, kind as u8];
    prost::encoding::bytes::encode(13, &vec![0u8; context], &mut bytes);
    RaftMessage::decode(bytes.as_slice()).unwrap()
}

const APPEND: i32 = 3;
const HEARTBEAT: i32 = 8;

#[test]
fn nothing_is_kept_without_a_connection() {
    let outbox = Outbox::new();
    outbox.push_messages(vec![message(HEARTBEAT, 0)]);
    assert_eq!(outbox.push_request(request(1, 10), in_an_hour()), Err(NotTaken::Disconnected));
    assert_eq!(outbox.dropped(), 1);
    assert!(take_frame(&outbox).is_none());
    open(&outbox);
    assert_eq!(outbox.push_request(request(2, 10), in_an_hour()), Ok(()));
    let left: Vec<u64> = outbox.close().into_iter().map(|request| request.id).collect();
    assert_eq!(left, [2]);
    assert_eq!(outbox.push_request(request(3, 10), in_an_hour()), Err(NotTaken::Disconnected));
}

#[test]
fn heartbeats_leave_before_large_appends() {
    let outbox = Outbox::new();
    open(&outbox);
    let appends = (0..4).map(|_| message(APPEND, FRAME_BYTES)).collect();
    outbox.push_messages(appends);
    outbox.push_messages(vec![message(HEARTBEAT, 3)]);
    let first = take_frame(&outbox).unwrap();
    let kinds: Vec<RaftMessage> =
        first.messages.into_iter().map(|m| RaftMessage::decode(m).unwrap()).collect();
    assert_eq!(kinds.len(), 2, "a frame is closed when it is large enough");
    assert!(!kinds[0].is_append() && kinds[1].is_append());
}

#[test]
fn heartbeats_take_the_express_link_only_while_it_has_a_connection() {
    let (outbox, express) = (Outbox::new(), Outbox::new());
    let queued = || {
        outbox.push_beside(&express, vec![message(APPEND, 3), message(HEARTBEAT, 3)]);
        [&outbox, &express].map(|it| take_frame(it).unwrap_or_default().messages.len())
    };
    open(&outbox);
    assert_eq!(queued(), [2, 0]);
    open(&express);
    assert_eq!(queued(), [1, 1]);
}

#[test]
fn messages_are_encoded_as_the_field_of_a_frame() {
    let messages = [message(HEARTBEAT, 3), RaftMessage::default(), message(APPEND, 300)];
    let alone = messages.iter().map(|message| message.encode_to_vec().into()).collect();
    let frame = PeerFrame { messages: alone, ..PeerFrame::default() };
    let (messages, mut encoded) = (Messages::new(messages.into()), Vec::new());
    messages.encode(&mut encoded);
    assert_eq!((messages.encoded_len(), encoded), (frame.encoded_len(), frame.encode_to_vec()));
}

#[test]
fn what_waits_is_bounded_by_bytes() {
    let outbox = Outbox::new();
    open(&outbox);
    let mut taken = 0;
    while outbox.push_request(request(taken, 1 << 20), in_an_hour()).is_ok() {
        taken += 1;
        assert!(taken < 1000, "there is no bound");
    }
    assert_eq!(outbox.push_request(request(taken, 1 << 20), in_an_hour()), Err(NotTaken::Full));
    // Kinds do not take each other's room.
    outbox.push_messages(vec![message(HEARTBEAT, 3)]);
    assert_eq!(outbox.dropped(), 0);
    let frame = take_frame(&outbox).unwrap();
    assert_eq!((frame.messages.len(), frame.requests.len()), (1, 1));
    assert_eq!(outbox.push_request(request(taken, 1 << 20), in_an_hour()), Ok(()));
}

#[test]
fn a_small_queue_takes_a_larger_item_only_when_it_is_empty() {
    let outbox = Outbox::with_capacity(1000);
    open(&outbox);
    assert_eq!(outbox.push_request(request(1, 5000), in_an_hour()), Ok(()));
    assert_eq!(outbox.push_request(request(2, 10), in_an_hour()), Err(NotTaken::Full));
}

#[test]
fn time_in_the_queue_counts_against_the_deadline_of_a_request() {
    let outbox = Outbox::new();
    open(&outbox);
    let (soon, later) = (Instant::now() + Duration::from_millis(5), in_an_hour());
    outbox.push_request(request(1, FRAME_BYTES), soon).unwrap();
    outbox.push_request(request(2, 10), later).unwrap();
    while Instant::now() <= soon {
        std::thread::yield_now();
    }
    let most_ms = (later - Instant::now()).as_millis();
    let requests = take_frame(&outbox).unwrap().requests;
    assert_eq!(requests.iter().map(|request| request.id).collect::<Vec<_>>(), [2]);
    let timeout_ms = u128::from(requests[0].timeout_ms);
    assert!((3_000_000..=most_ms).contains(&timeout_ms), "{timeout_ms}");
    assert!(take_frame(&outbox).is_none());
}

#[test]
fn answers_for_a_caller_that_reads_none_are_bounded() {
    let outbox = Outbox::new();
    open(&outbox);
    outbox.state.lock().responses.bytes = outbox.queue_bytes;
    for id in 1..=MAX_MESSAGE_ITEMS as u64 + 1 {
        outbox.push_response(ForwardResponse { id, ..ForwardResponse::default() });
    }
    let notices = take_frame(&outbox).unwrap().responses;
    assert!(notices[0].id == 1 && notices[0].error.is_some(), "the first caller is told");
    assert!(notices.len() <= MAX_MESSAGE_ITEMS, "the caller would refuse the frame");
    assert!(take_frame(&outbox).is_none(), "the rest was dropped");
}
