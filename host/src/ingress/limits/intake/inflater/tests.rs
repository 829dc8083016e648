//! Compressed messages that are cut anywhere, damaged, too long, or beyond the budget or their caller's limits.

use std::{convert::Infallible, io::Write, sync::Arc};

use flate2::{
    Compression,
    write::{GzEncoder, ZlibEncoder},
};
use futures::StreamExt;
use http_body_util::BodyExt;
use raft_kv_common::bounds::Bound;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tonic::Code;

use super::*;
use crate::ingress::{
    Account, Quota,
    compression::Encoding,
    limits::intake::tests::{arriving, room},
};

const ENCODINGS: [Encoding; 2] = [Encoding::Gzip, Encoding::Deflate];
const MOST: usize = 4 << 20;
const BUDGET: usize = 8 << 20;

fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

fn compressed(encoding: Encoding, message: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    // Dropping an encoder ends its output.
    match encoding {
        Encoding::Gzip => GzEncoder::new(&mut output, Compression::fast()).write_all(message),
        Encoding::Deflate => ZlibEncoder::new(&mut output, Compression::fast()).write_all(message),
    }
    .unwrap();
    output
}

fn call(encoding: Encoding) -> Compressed {
    Compressed {
        encoding,
        most_sent: MOST,
        most_inflated: MOST,
        bound: Bound::RequestBytes,
        account: None,
        is_pipeline: false,
    }
}

fn inflated(arriving: Arriving, encoding: Encoding, sent: &[u8], piece_bytes: usize) -> Body {
    let piece = |piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece));
    let pieces: Vec<_> = sent.chunks(piece_bytes).map(piece).collect();
    Inflater::wrap(arriving, Body::from_stream(stream::iter(pieces)), call(encoding))
}

/// A caller whose limit is 1 KiB a second.
fn caller(now: Instant) -> Arc<Account> {
    Account::new(String::new(), "", Quota { bytes_per_second: 1 << 10, ..Quota::default() }, now)
}

/// The body of that caller's call, with one message in gzip.
fn charged(account: &Arc<Account>, is_pipeline: bool, message: &[u8]) -> Body {
    let call =
        Compressed { account: Some(Arc::clone(account)), is_pipeline, ..call(Encoding::Gzip) };
    Inflater::wrap(arriving(&room(BUDGET), true, is_pipeline), Body::from(framed(1, message)), call)
}

fn status_of(error: axum::Error) -> Status {
    Status::from_error(error.into_inner())
}

#[tokio::test]
async fn a_handler_reads_the_plain_messages_however_they_were_sent_and_cut() {
    for seed in 0..24 {
        let mut rng = StdRng::seed_from_u64(seed);
        let encoding = ENCODINGS[seed as usize % 2];
        let (mut sent, mut plain) = (Vec::new(), Vec::new());
        for _ in 0..6 {
            // Noise decides the compressed length, and zeros the inflated one.
            let noise = [0, 3, 900, 1100, 300_000][rng.random_range(0..5_usize)];
            let zeros = [0, 0, 20, 40_000, 1_200_000][rng.random_range(0..5_usize)];
            let mut message = vec![0_u8; noise + zeros];
            rng.fill(&mut message[..noise]);
            plain.extend(framed(0, &message));
            sent.extend(match rng.random_bool(0.75) {
                true => framed(1, &compressed(encoding, &message)),
                false => framed(0, &message),
            });
        }
        let piece_bytes = 1 + sent.len() / [1, 7, 3000][seed as usize % 3];
        let room = room(BUDGET);
        let mut body = inflated(arriving(&room, true, true), encoding, &sent, piece_bytes);
        let read = (&mut body).collect().await.unwrap().to_bytes();
        assert!(read == plain, "seed {seed}");
        assert_eq!(room.bytes.available_permits(), BUDGET, "seed {seed}");
    }
}

#[tokio::test]
async fn no_byte_of_a_damaged_message_is_handed_over() {
    for (encoding, length) in ENCODINGS.into_iter().flat_map(|it| [(it, 100), (it, 2 << 20)]) {
        let sound = compressed(encoding, &vec![7; length]);
        let mut wrong_sum = sound.clone();
        *wrong_sum.last_mut().unwrap() ^= 1;
        let whole = framed(1, &sound);
        for sent in [
            framed(1, &wrong_sum),
            framed(1, &sound[..sound.len() - 1]),
            framed(1, &[&sound[..], &b"more"[..]].concat()),
            framed(1, b""),
            whole[..whole.len() - 1].to_vec(),
            whole[..3].to_vec(),
        ] {
            let body = inflated(arriving(&room(BUDGET), true, false), encoding, &sent, 1000);
            let first = body.into_data_stream().next().await.unwrap();
            assert_eq!(status_of(first.unwrap_err()).code(), Code::Internal, "{encoding:?}");
        }
    }
}

#[tokio::test]
async fn a_message_takes_its_room_only_once_its_handler_has_accepted_its_length() {
    // The inflated length, the budget, and the bound that refuses it.
    let cases = [(4 * MOST, BUDGET, "request-bytes"), (MOST, MOST / 2, "max-incoming-bytes")];
    for (length, budget, bound) in cases {
        let (room, sent) = (room(budget), framed(1, &compressed(Encoding::Gzip, &vec![0; length])));
        let body = inflated(arriving(&room, true, false), Encoding::Gzip, &sent, 1000);
        let mut pieces = body.into_data_stream();
        let prefix = pieces.next().await.unwrap().unwrap();
        let announced = message_length(prefix[..].try_into().unwrap());
        assert!((MOST..2 * MOST).contains(&announced), "{announced}");
        let held = budget - room.bytes.available_permits();
        assert_eq!(held, sent.len() - PREFIX_BYTES + DECODER_BYTES);
        let refused = status_of(pieces.next().await.unwrap().unwrap_err());
        assert!(refused.message().contains(bound), "{refused:?}");
        assert_eq!(room.bytes.available_permits(), budget);
    }
}

#[tokio::test]
async fn a_message_is_charged_however_it_ends_unless_a_pipeline_has_accepted_it() {
    let sound = compressed(Encoding::Gzip, &vec![0; 2 << 20]);
    let mut wrong_sum = compressed(Encoding::Gzip, &vec![0; 1 << 19]);
    *wrong_sum.last_mut().unwrap() ^= 1;
    let oversized = sound.repeat(8);
    for is_pipeline in [false, true] {
        // The message, the most pieces that its handler reads, and about how many KiB are charged.
        for (message, pieces, kibibytes) in [
            (&wrong_sum, 9, 400..600),
            (&oversized, 9, 3600..4000),
            (&sound, 1, 2000..2500),
            (&sound, 9, if is_pipeline { 0..1 } else { 2000..2500 }),
        ] {
            let start = Instant::now();
            let account = caller(start);
            let body = charged(&account, is_pipeline, message);
            body.into_data_stream().take(pieces).count().await;
            let debt = account.charge(0, start).unwrap_or_default().as_secs();
            // A debt lasts an hour at most.
            assert!(kibibytes.contains(&debt), "{is_pipeline}: {debt}, not {kibibytes:?}");
        }
    }
}

#[tokio::test]
async fn a_pipeline_in_a_long_debt_inflates_only_short_messages() {
    let account = caller(Instant::now());
    account.charge(1 << 20, Instant::now());
    let short = compressed(Encoding::Gzip, b"short");
    let read = charged(&account, true, &short).collect().await.unwrap().to_bytes();
    assert_eq!(read, framed(0, b"short"));
    // The first begins as a short piece.
    for length in [100_000, 2 << 20] {
        let long = compressed(Encoding::Gzip, &vec![0; length]);
        let first = charged(&account, true, &long).into_data_stream().next().await.unwrap();
        let refused = status_of(first.unwrap_err());
        assert!(refused.message().contains("caller-bytes"), "{refused:?}");
    }
}

#[tokio::test]
async fn the_first_of_two_messages_of_a_unary_call_is_not_handed_over() {
    for one in [framed(0, b"plain"), framed(1, &compressed(Encoding::Gzip, b"compressed"))] {
        let mut call = arriving(&room(BUDGET), true, false);
        call.sequel = Sequel::End;
        let body = inflated(call, Encoding::Gzip, &one.repeat(2), 1000);
        let first = body.into_data_stream().next().await.unwrap();
        assert_eq!(status_of(first.unwrap_err()).code(), Code::InvalidArgument);
    }
}
