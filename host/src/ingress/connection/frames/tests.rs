use std::sync::Arc;

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, join};

use super::*;

/// `https://www.example.com` and `www.example.com` as Huffman-coded strings, from appendix C of RFC 7541.
const URL: &str = "919d29ad171863c78f0b97c8e9ae82ae43d3";
const HOST: &str = "8cf1e3c2e5f23a6ba0ab90f4ff";

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
}

fn request(stream: u8, authority: &[u8]) -> Vec<u8> {
    let block = [b"\x3f\xe1\x1f\x83\x86\x44\x02/a\x41", authority, b"\x40\x02te\x01/"].concat();
    frame(HEADERS, END_HEADERS | END_STREAM, stream, &block)
}

/// The frames that hyper gets, if they arrive in pieces of this size.
async fn received(frames: &[u8], piece_bytes: usize) -> io::Result<Vec<u8>> {
    let ((mut client, node), sent) = (duplex(piece_bytes), [PREFACE, frames].concat());
    tokio::spawn(async move { client.write_all(&sent).await });
    let mut all = Vec::new();
    Framed::new(node, Some(Streams::fixed(2, &Arc::default()))).read_to_end(&mut all).await?;
    Ok(all.split_off(PREFACE.len()))
}

#[tokio::test]
async fn only_malformed_authorities_and_later_acknowledgements_change_however_frames_are_cut() {
    let [url, host] = [URL, HOST].map(|text| hex::decode(text).unwrap());
    let (ack, data) = (frame(SETTINGS, ACK, 0, &[]), frame(DATA, 0, 1, &request(9, &url)));
    let frames = [
        (ack.clone(), ack.clone()),
        (request(1, &url), request(1, b"\x11-----------------")),
        (data.clone(), data),
        (request(3, &host), request(3, &host)),
        (ack, frame(UNKNOWN, ACK, 0, &[])),
        (request(5, b"\x03a/b"), request(5, b"\x03---")),
    ];
    let (sent, expected): (Vec<_>, Vec<_>) = frames.into_iter().unzip();
    for piece_bytes in 1..250 {
        assert_eq!(received(&sent.concat(), piece_bytes).await.unwrap(), expected.concat());
    }
}

#[test]
fn a_damaged_block_changes_only_if_it_is_reported_as_mended() {
    let mut random = StdRng::seed_from_u64(1);
    let whole = request(1, &hex::decode(URL).unwrap()).split_off(HEAD_BYTES);
    for _ in 0..20_000 {
        let mut block = whole.clone();
        block[random.random_range(0..whole.len())] = random.random();
        block.truncate(random.random_range(0..=whole.len()));
        let before = block.clone();
        assert!(authority::mend(&mut block) || block == before, "{before:?}");
    }
}

#[test]
fn streams_beyond_the_limit_are_refused_until_refusals_pile_up() {
    let mut streams = Streams::fixed(2, &Arc::default());
    let admits = |streams: &mut Streams, id| {
        streams.open(id).unwrap();
        streams.excess.admit().is_ok()
    };
    let end = |kind, stream| Head { length: 0, kind, flags: END_STREAM, stream };
    assert!(admits(&mut streams, 1) && admits(&mut streams, 3));
    streams.note(end(DATA, 1), Side::Client);
    assert!(!admits(&mut streams, 5));
    streams.note(end(RESET, 5), Side::Node);
    streams.note(end(HEADERS, 1), Side::Node);
    assert!(admits(&mut streams, 7));
    let error = (9..99_999).try_for_each(|id| streams.open(id)).unwrap_err();
    assert!(error.to_string().contains("(max-requests)"), "{error}");
}

#[tokio::test]
async fn the_limit_follows_the_lasting_calls_and_is_announced_between_frames() {
    let (lasting, mut written) = (Arc::default(), Vec::new());
    let mut node = Framed::new(join(&b""[..], &mut written), Some(Streams::fixed(100, &lasting)));
    node.write_all(&frame(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0])).await.unwrap();
    let calls: Vec<_> = (0..50).map(|_| Arc::clone(&lasting)).collect();
    let answer = [frame(HEADERS, 0, 1, b"ab"), frame(CONTINUATION, END_HEADERS, 1, b"c")].concat();
    for byte in &answer {
        node.write_u8(*byte).await.unwrap();
        node.flush().await.unwrap();
    }
    drop(calls);
    node.flush().await.unwrap();
    let first = frame(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0, 0, 3, 0, 0, 0, 100]);
    let limit = |streams| frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, streams]);
    assert_eq!(written, [first, answer, limit(150), limit(100)].concat());
}
