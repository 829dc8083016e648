//! Bodies that stall, trickle or exceed the byte budget.

use std::convert::Infallible;

use http_body_util::BodyExt;
use tower::ServiceExt;

use super::*;

const PIPELINE: &str = "/raftkv.v1.StateMachine/Pipeline";
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";

pub(super) fn room(bytes: usize) -> Arc<Room> {
    let places = || Arc::new(Semaphore::new(9));
    let (bytes, most_bytes) = (Semaphore::new(bytes), bytes);
    let silence = Duration::from_millis(100);
    let turn = Arc::new(Semaphore::new(1));
    let (requests, pipelines, paused) = (places(), places(), Arc::new(Paused::new(9)));
    Arc::new(Room {
        requests,
        most_requests: 9,
        pipelines,
        lasting: Budget::new(9),
        renewals: Budget::new(9),
        checks: Turns::new(9),
        watches: Watches::new(9, Bound::HealthCalls),
        bytes,
        most_bytes,
        turn,
        paused,
        silence,
        pacer: None,
    })
}

pub(super) fn arriving(room: &Arc<Room>, is_grpc: bool, is_stream: bool) -> Arriving {
    let place = Arc::clone(&room.requests).try_acquire_owned().unwrap();
    Arriving {
        paced_since: None,
        place: Some(Arc::new(place)),
        room: Arc::clone(room),
        messages: is_grpc.then(Messages::default),
        sequel: Sequel::Watched,
        has_message: false,
        free_bytes: 0,
        is_stream,
        keeps_room: false,
        held: 0,
        turn: None,
        come: 0,
        waited: Duration::ZERO,
        progress: Progress::Coming,
    }
}

/// These pieces, each after a pause, and then nothing more.
fn slowly(pieces: Vec<&'static [u8]>, pause: Duration) -> Body {
    let pieces = stream::iter(pieces).then(move |piece| async move {
        sleep(pause).await;
        Ok::<_, Infallible>(piece)
    });
    Body::from_stream(pieces.chain(stream::pending()))
}

#[test]
fn of_grpc_only_what_is_not_whole_is_held_however_it_is_cut() {
    let one = [0_u8, 0, 0, 0, 3, 7, 7, 7];
    let two = [0, 0, 0, 1, 0];
    let sent = [&one[..], &[0; 5], &one, &two, &[7; 255]].concat();
    for size in 1..sent.len() {
        let mut messages = Messages::default();
        let ended = sent.chunks(size).filter(|piece| messages.pass(piece)).count();
        assert!((1..=3).contains(&ended), "{size}: {ended}");
        assert!(messages.held == 255 && !messages.is_between(), "{size}");
        assert!(messages.pass(&[7]));
        assert!(messages.held == 0 && messages.is_between(), "{size}");
    }
}

#[tokio::test]
async fn what_is_on_its_way_has_only_so_much_room_and_gives_it_back() {
    let room = room(10);
    let mut first = arriving(&room, false, false);
    first.take(&[0; 4]).await.unwrap();
    first.take(&[0; 4]).await.unwrap();
    let mut second = arriving(&room, true, false);
    second.take(&[0, 0, 0, 0, 9]).await.unwrap();
    let refused = second.take(&[0; 8]).await.unwrap_err();
    assert!(refused.message().contains("max-incoming-bytes"), "{refused:?}");
    // A stream waits for the budget instead of failing.
    let mut third = arriving(&room, true, true);
    third.take(&[0, 0, 0, 0, 9]).await.unwrap();
    let (taken, ()) = tokio::join!(third.take(&[0; 8]), async { drop(first) });
    taken.unwrap();
    third.take(&[0]).await.unwrap();
    assert_eq!(room.bytes.available_permits(), 10);
}

#[tokio::test]
async fn streams_that_have_all_the_room_do_not_wait_for_each_other() {
    async fn finish(stream: &mut Arriving) -> Result<(), Status> {
        for _ in 0..4 {
            stream.take(&[7]).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }
    let room = room(10);
    let mut streams = [arriving(&room, true, true), arriving(&room, true, true)];
    for stream in &mut streams {
        stream.take(&[0, 0, 0, 0, 9, 7, 7, 7, 7, 7]).await.unwrap();
    }
    assert_eq!(room.bytes.available_permits(), 0);
    let [first, second] = &mut streams;
    let (first, second) = tokio::join!(finish(first), finish(second));
    first.and(second).unwrap();
    assert_eq!((room.bytes.available_permits(), room.turn.available_permits()), (10, 1));
}

#[tokio::test]
async fn the_rest_of_a_body_that_was_refused_is_dropped() {
    let room = room(4);
    let sent = ["more", "than", "fits"].map(Ok::<_, Infallible>);
    let body = Body::from_stream(stream::iter(sent));
    let mut pieces = arriving(&room, false, false).watch(body).into_data_stream();
    assert_eq!(pieces.next().await.unwrap().unwrap(), "more");
    pieces.next().await.unwrap().unwrap_err();
    assert_eq!(room.bytes.available_permits(), 4);
    assert_eq!(pieces.next().await.unwrap().unwrap(), "");
    assert!(pieces.next().await.is_none() && pieces.next().await.is_none());
}

#[tokio::test]
async fn a_body_that_stalls_or_trickles_is_given_up() {
    let room = room(1000);
    for (pieces, pause) in [(1, 0), (1000, 30)] {
        let body = slowly(vec![&b"x"[..]; pieces], Duration::from_millis(pause));
        let watched = arriving(&room, false, false).watch(body);
        let status = Status::from_error(watched.collect().await.unwrap_err().into_inner());
        assert_eq!(status.code(), tonic::Code::DeadlineExceeded);
        assert!(status.message().contains("silence-ms"), "{status:?}");
    }
}

#[tokio::test]
async fn a_stream_may_rest_between_two_messages_and_not_within_one() {
    let (whole, begun): (&[u8], &[u8]) = (&[0, 0, 0, 0, 1, 7], &[0, 0]);
    let body = slowly(vec![whole, whole, begun], Duration::from_millis(300));
    let mut pieces = arriving(&room(9), true, true).watch(body).into_data_stream();
    for expected in [whole, whole, begun] {
        assert_eq!(pieces.next().await.unwrap().unwrap(), expected);
    }
    pieces.next().await.unwrap().unwrap_err();
}

#[tokio::test]
async fn the_only_message_of_a_call_is_not_decoded_before_its_body_ends() {
    let whole: &[u8] = &[0, 0, 0, 0, 1, 7];
    let mut call = arriving(&room(9), true, false);
    call.sequel = Sequel::End;
    let mut pieces = call.watch(slowly(vec![whole], Duration::ZERO)).into_data_stream();
    pieces.next().await.unwrap().unwrap_err();
}

#[tokio::test]
async fn only_a_short_message_of_a_node_needs_no_room() {
    let mut call = arriving(&room(0), true, false);
    call.free_bytes = 2;
    call.take(&[0, 0, 0, 0, 9, 7, 7]).await.unwrap();
    call.take(&[7]).await.unwrap_err();
}

/// An intake with one place for requests, before routes that read their bodies.
fn intake(connections: usize) -> impl Fn(Request<Body>) -> Answering {
    let router = axum::Router::new().fallback(|_body: Bytes| async {});
    let limits = ServerLimits { connections, requests: 1, ..ServerLimits::default() };
    let room = Room::new(limits, None);
    move |request| {
        let class = Class::of(&request);
        match room.check(class, [127, 0, 0, 1].into(), || Tenant::DEFAULT) {
            Ok(ticket) => room.serve(class, ticket, request, |it| router.clone().oneshot(it)),
            Err(refusal) => {
                let (response, draining) = refusal.answer(class, request);
                draining.map(|()| Ok(response)).boxed()
            }
        }
    }
}

fn post(path: &str, body: Body) -> Request<Body> {
    Request::post(path).body(body).unwrap()
}

#[tokio::test]
async fn stalled_health_checks_keep_neither_clients_nor_probes_out() {
    let intake = intake(9);
    let mut stalled = Vec::new();
    for _ in 0..MAX_HEALTH_CALLS {
        let mut check = intake(post(HEALTH_CHECK, slowly(Vec::new(), Duration::ZERO)));
        assert!(check.as_mut().now_or_never().is_none());
        stalled.push(check);
    }
    for path in ["/kv/key", HEALTH_CHECK] {
        assert_eq!(intake(post(path, Body::empty())).await.unwrap().status(), 200);
    }
    assert_eq!(stalled.remove(0).await.unwrap().status(), 429);
}

#[tokio::test]
async fn watches_of_health_are_bounded_apart_from_pipelines() {
    let intake = intake(MAX_HEALTH_CALLS / PIPELINES);
    let mut watches = Vec::new();
    for _ in 0..MAX_HEALTH_CALLS {
        watches.push(intake(post(HEALTH_WATCH, Body::empty())).await.unwrap());
    }
    assert!(watches.iter().all(|watch| watch.status() == 200));
    for (path, status) in [(HEALTH_WATCH, 429), (PIPELINE, 200)] {
        assert_eq!(intake(post(path, Body::empty())).await.unwrap().status(), status);
    }
}

#[tokio::test]
async fn a_health_call_takes_only_one_message() {
    for path in [HEALTH_CHECK, HEALTH_WATCH] {
        let messages = stream::iter([&[0_u8; 5][..]; 2].map(Ok::<_, Infallible>));
        let answer = intake(9)(post(path, Body::from_stream(messages))).await.unwrap();
        assert_eq!(answer.status(), 400, "{path}");
    }
}
