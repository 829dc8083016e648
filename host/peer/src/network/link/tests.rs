use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use futures::FutureExt;
use prost::Message;
use raft_kv_proto::v1::ForwardRequest;
use raft_lite::RaftMessage;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::sleep,
};

use super::{frames::BUFFER_BYTES, *};
use crate::network::{Vitals, outbox::Outbox, vitals::Latest};

const SOON: Duration = Duration::from_secs(60);

/// A link, and the other end of its connection.
async fn connected() -> (Link, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    near.set_nodelay(true).unwrap();
    let far = listener.accept().await.unwrap().0;
    far.set_nodelay(true).unwrap();
    (Link::new(near.into()), far)
}

fn frame(written: u64, bytes: usize) -> PeerFrame {
    let messages = vec![(0..bytes).map(|n| n as u8).collect()];
    PeerFrame { written, messages, ..PeerFrame::default() }
}

fn encoded(frame: &PeerFrame) -> Vec<u8> {
    [&(frame.encoded_len() as u32).to_be_bytes()[..], &frame.encode_to_vec()].concat()
}

/// An append as it comes from the wire: group (1), kind (2), context (13).
fn append(group: u64, bytes: usize) -> RaftMessage {
    let mut encoded = vec![0x10, 3];
    prost::encoding::uint64::encode(1, &group, &mut encoded);
    prost::encoding::bytes::encode(13, &vec![7u8; bytes], &mut encoded);
    RaftMessage::decode(encoded.as_slice()).unwrap()
}

/// The next messages, at least `count`.
async fn messages(reader: &mut FrameReader, count: usize) -> Vec<Bytes> {
    let mut messages = Vec::new();
    loop {
        messages.extend(reader.take_all().unwrap().unwrap_or_default().messages);
        if messages.len() >= count {
            return messages;
        }
        timeout(SOON, reader.fill()).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_frame_that_arrives_byte_by_byte_is_taken_when_it_is_whole() {
    let (Link { mut reader, .. }, mut far) = connected().await;
    for byte in encoded(&frame(1, 20)) {
        assert_eq!(reader.take_all().unwrap(), None);
        far.write_all(&[byte]).await.unwrap();
        reader.fill().await.unwrap();
    }
    assert_eq!(reader.take_all().unwrap(), Some(frame(1, 20)));
}

#[tokio::test]
async fn frames_that_arrive_together_are_taken_as_one_without_the_keep_alives() {
    let (Link { mut reader, .. }, mut far) = connected().await;
    let frames = [frame(1, 1), frame(2, 2), PeerFrame::default()];
    far.write_all(&frames.each_ref().map(encoded).concat()).await.unwrap();
    reader.fill().await.unwrap();
    let all = reader.take_all().unwrap().unwrap();
    assert_eq!((all.written, all.messages.len()), (2, 2));
}

#[tokio::test]
async fn a_keep_alive_with_vitals_says_when_it_was_sent() {
    let (Link { reader, .. }, far) = connected().await;
    let [own, heard] = [(); 2].map(|()| Arc::new(Latest::default()));
    own.set(Vitals::default());
    let (mut reader, mut writer) =
        (reader.noting(&heard), Link::new(far.into()).writer.telling(&own));
    writer.add_keep_alive();
    writer.flush().await.unwrap();
    reader.fill().await.unwrap();
    assert_eq!(reader.take_all().unwrap(), None);
    assert!(heard.get().unwrap().sent_ms.is_some());
}

#[tokio::test]
async fn frames_of_any_size_arrive_and_share_no_memory() {
    let (Link { mut reader, .. }, mut far) = connected().await;
    let sizes = (BUFFER_BYTES - 16..BUFFER_BYTES).chain([1, 3 << 20, 2, 3, BUFFER_BYTES, 4]);
    let frames: Vec<PeerFrame> = sizes.map(|bytes| frame(1, bytes)).collect();
    let bytes: Vec<u8> = frames.iter().flat_map(encoded).collect();
    let (sent, received) = tokio::join!(far.write_all(&bytes), messages(&mut reader, frames.len()));
    sent.unwrap();
    assert!(received.iter().eq(frames.iter().flat_map(|frame| &frame.messages)));
    assert!(received.iter().all(Bytes::is_unique));
}

#[tokio::test]
async fn an_oversized_length_is_refused_before_its_frame_arrives() {
    let (Link { mut reader, .. }, mut far) = connected().await;
    far.write_u32(MAX_FRAME_BYTES as u32 + 1).await.unwrap();
    reader.fill().await.unwrap();
    assert_eq!(reader.take_all().unwrap_err().code(), Code::OutOfRange);

    let (mut link, mut far) = connected().await;
    far.write_all(LINK_PREFACE).await.unwrap();
    far.write_u32(MAX_HELLO_BYTES as u32 + 1).await.unwrap();
    assert_eq!(link.hello().await.unwrap_err().code(), Code::OutOfRange);
}

#[tokio::test]
async fn a_caller_is_told_why_it_is_refused() {
    let (mut link, far) = connected().await;
    let refusing = refuse_link(far.into(), Status::not_found("removed"));
    let status = tokio::join!(link.greet(Hello::default()), refusing).0.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::NotFound, "removed"));

    let (mut link, mut far) = connected().await;
    far.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    let status = link.greet(Hello::default()).await.unwrap_err();
    assert!(status.message().contains("run the same version"), "{status}");
}

#[tokio::test]
async fn small_messages_are_written_by_their_sender_and_large_ones_by_the_task() {
    let (mut link, far) = connected().await;
    let mut far = Link::new(far.into()).reader;
    link.send_first(Ok(Hello::default())).await.unwrap();
    far.first(MAX_HELLO_BYTES).await.unwrap();
    let outbox = Outbox::new();
    let opened = outbox.open(link.writer, |_, _| {});
    outbox.push_messages(vec![append(1, 100)]);
    assert_eq!(messages(&mut far, 1).await, [append(1, 100).encode_to_vec()]);

    outbox.push_messages(vec![append(2, 1 << 20)]);
    opened.send_keep_alive();
    assert_eq!(far.first(MAX_FRAME_BYTES).await.unwrap(), PeerFrame::default());
    tokio::select! {
        error = opened.write() => panic!("{error}"),
        large = messages(&mut far, 1) => assert!(large == [append(2, 1 << 20).encode_to_vec()]),
    }
}

#[tokio::test]
async fn a_peer_that_stops_reading_blocks_no_sender_and_later_gets_whole_frames_in_order() {
    let (mut link, far) = connected().await;
    let mut far = Link::new(far.into()).reader;
    link.send_first(Ok(Hello::default())).await.unwrap();
    let outbox = Outbox::new();
    let opened = outbox.open(link.writer, |_, _| {});
    // The socket fills, most likely in the middle of a frame, and then the outbox does.
    let mut pushed = 0;
    while outbox.dropped() == 0 {
        outbox.push_messages(vec![append(pushed, 50_001)]);
        pushed += 1;
        assert!(pushed < 10_000, "there is no bound");
    }
    let received = tokio::select! {
        error = opened.write() => panic!("{error}"),
        received = messages(&mut far, pushed as usize - 1) => received,
    };
    let groups = received.into_iter().map(|bytes| RaftMessage::decode(bytes).unwrap().group().0);
    assert!(groups.eq(0..pushed - 1));
}

#[tokio::test]
async fn the_end_of_a_link_closes_its_socket_and_keeps_the_requests_that_never_left() {
    let (Link { reader, writer }, mut far) = connected().await;
    let outbox = Outbox::new();
    let opened = outbox.open(writer, |_, _| {});
    let request = ForwardRequest { id: 7, ..ForwardRequest::default() };
    outbox.push_request(request.clone(), Instant::now() + SOON).unwrap();
    assert!(run(Side::Caller, reader, opened, drop).now_or_never().is_none());
    assert_eq!(timeout(SOON, far.read(&mut [0])).await.unwrap().unwrap(), 0);
    assert_eq!(outbox.close(), [request]);
}

#[tokio::test]
async fn a_caller_gives_up_a_silent_link_and_keeps_an_idle_one() {
    let side = async |side, Link { reader, writer }| {
        let outbox = Outbox::new();
        run(side, reader, outbox.open(writer, |_, _| {}), drop).await
    };
    let (idle, callee) = connected().await;
    let (silent, _unread) = connected().await;
    // The silent link begins later, so the idle one would end first.
    let silent = async {
        sleep(2 * TICK).await;
        side(Side::Caller, silent).await
    };
    tokio::select! {
        status = side(Side::Caller, idle) => panic!("{status}"),
        status = side(Side::Callee, Link::new(callee.into())) => panic!("{status}"),
        status = timeout(SOON, silent) => assert!(status.unwrap().message().contains("keep-alive")),
    }
}

#[tokio::test]
async fn a_callee_that_hears_nothing_sends_no_keep_alives() {
    let (Link { reader, writer }, far) = connected().await;
    let (caller, outbox) = (Link::new(far.into()), Outbox::new());
    // The caller's frames go to another connection, as if they were lost.
    let (lost, _unread) = connected().await;
    let lossy = Outbox::new();
    let calling = run(Side::Caller, caller.reader, lossy.open(lost.writer, |_, _| {}), drop);
    tokio::select! {
        status = run(Side::Callee, reader, outbox.open(writer, |_, _| {}), drop) => panic!("{status}"),
        status = calling => assert!(status.message().contains("keep-alive"), "{status}"),
    }
}
