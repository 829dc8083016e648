use std::pin::pin;

use futures::{FutureExt, StreamExt};
use raft_kv_proto::message;

use super::*;
use crate::{channel::CurrentLink, request::Request};

fn reply() -> Reply {
    Reply::Get(raft_kv_proto::v1::GetResponse::default())
}

#[test]
fn an_answer_reaches_the_caller_of_its_tag_only() {
    let (waiting, now) = (Waiting::default(), Instant::now());
    let (first, mut to_first) = waiting.enter(now, now..now).unwrap();
    let (second, mut to_second) = waiting.enter(now, now..now).unwrap();
    waiting.answer(second, reply());
    assert!(to_second.try_recv().unwrap().is_ok());
    assert!(to_first.try_recv().is_err());
    drop(Place { waiting: &waiting, tag: Some(first) });
    let (third, mut to_third) = waiting.enter(now, now..now).unwrap();
    assert_eq!(third as u32, first as u32, "the place is used again");
    waiting.answer(first, reply());
    assert!(to_third.try_recv().is_err(), "a late answer is nobody's");
    waiting.answer(third, reply());
    assert!(to_third.try_recv().unwrap().is_ok());
    assert_eq!(waiting.lock().taken, 0);
}

#[test]
fn what_is_late_ends_and_the_rest_goes_on() {
    let (waiting, start) = (Waiting::default(), Instant::now());
    let second = Duration::from_secs(1);
    let (_, mut short) = waiting.enter(start, start + second..start + 9 * second).unwrap();
    let (long, mut longer) = waiting.enter(start, start + 3 * second..start + 9 * second).unwrap();
    assert!(!waiting.sweep(start + second / 4, false));
    assert!(waiting.sweep(start + second, false), "nothing was heard");
    assert!(!waiting.sweep(start + second, false), "it is just asked");
    assert!(!waiting.found_out(false, start + second));
    assert!(matches!(short.try_recv().unwrap(), Err(Lost::Late)));
    assert!(longer.try_recv().is_err());
    let (_, mut other) =
        waiting.enter(start + second, start + 2 * second..start + 9 * second).unwrap();
    waiting.answer(u64::MAX, reply());
    assert!(!waiting.sweep(start + 2 * second, false), "a late answer is a sign of life");
    assert!(waiting.found_out(false, start + second), "and so it is while the node is asked");
    assert!(other.try_recv().unwrap().is_err());
    waiting.answer(long, reply());
    assert!(longer.try_recv().unwrap().is_ok());
}

#[test]
fn the_queue_ends_with_its_stream_though_the_connection_keeps_it() {
    let (requests, queue) = mpsc::channel(1);
    let (sending, sent) = Sending::begin(queue, Arc::default());
    let mut sent = pin!(sent);
    requests.try_send(PipelineRequest::default()).unwrap();
    let mut room = pin!(requests.reserve());
    assert!(room.as_mut().now_or_never().is_none());
    drop(sending);
    assert!(requests.is_closed());
    assert!(matches!(room.now_or_never(), Some(Err(_))));
    assert!(matches!(sent.next().now_or_never(), Some(None)));
}

#[test]
fn all_who_wait_learn_that_the_stream_broke() {
    let (waiting, now) = (Waiting::default(), Instant::now());
    let mut answers: Vec<_> = (0..3).map(|_| waiting.enter(now, now..now).unwrap()).collect();
    assert!(answers.iter().all(|(tag, _)| waiting.release(*tag)));
    waiting.close(&Lost::Broken("x".into()));
    for (_, answer) in &mut answers {
        assert!(matches!(answer.try_recv().unwrap(), Err(Lost::Broken(_))));
    }
    assert!(waiting.enter(now, now..now).is_none());
}

#[test]
fn a_request_whose_streams_end_as_they_are_opened_is_reported_as_not_sent() {
    // A runtime that is shut down drops each task as it is spawned.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    drop(runtime);
    let _entered = handle.enter();
    let (heading, now) = (Heading::default(), Instant::now());
    let pipeline = Pipeline::new(false, &CurrentLink::unused(), &Arc::new(Health::new(now)));
    let put = Request::Put(raft_kv_proto::v1::PutRequest::default());
    let by = now + Duration::from_secs(60);
    let answer = pipeline.ask(&heading, &put, now, by..by).now_or_never();
    assert!(matches!(answer, Some(Err(Lost::Unreachable(_)))), "{answer:?}");
}

#[test]
fn a_request_still_queued_when_the_stream_breaks_is_reported_as_not_sent_and_never_is() {
    let (waiting, now) = (Arc::new(Waiting::default()), Instant::now());
    let (requests, queue) = mpsc::channel(2);
    let (_sending, sent) = Sending::begin(queue, waiting.clone());
    let mut sent = pin!(sent);
    let ask = || {
        let (tag, answer) = waiting.enter(now, now..now).unwrap();
        requests.try_send(message!(PipelineRequest { tag })).unwrap();
        answer
    };
    let mut taken = ask();
    assert!(matches!(sent.next().now_or_never(), Some(Some(_))));
    let mut queued = ask();
    waiting.close(&Lost::Broken("x".into()));
    assert!(matches!(taken.try_recv().unwrap(), Err(Lost::Broken(_))));
    assert!(matches!(queued.try_recv().unwrap(), Err(Lost::Unreachable(_))));
    assert!(matches!(sent.next().now_or_never(), Some(None)));
}

#[test]
fn a_request_whose_caller_has_left_the_queue_is_not_sent() {
    let (waiting, now) = (Arc::new(Waiting::default()), Instant::now());
    let (requests, queue) = mpsc::channel(2);
    let (_sending, sent) = Sending::begin(queue, waiting.clone());
    let [left, stays] = [(); 2].map(|()| {
        let (tag, _) = waiting.enter(now, now..now).unwrap();
        requests.try_send(message!(PipelineRequest { tag })).unwrap();
        tag
    });
    drop(Place { waiting: &waiting, tag: Some(left) });
    assert_eq!(pin!(sent).next().now_or_never().unwrap().unwrap().tag, stays);
}

#[test]
fn a_request_behind_many_others_is_refused_only_after_late_answers() {
    let (waiting, now) = (Waiting::default(), Instant::now());
    let ask = || waiting.enter(now, now..now).unwrap();
    let tags = Vec::from_iter((0..100).map(|_| ask().0));
    assert!(tags.iter().all(|tag| waiting.release(*tag)));
    for &tag in &tags[..8] {
        drop(Place { waiting: &waiting, tag: Some(tag) });
        waiting.answer(tag, reply());
    }
    let (tag, mut answer) = ask();
    assert!(!waiting.release(tag));
    let Ok(Reply::Error(error)) = answer.try_recv().unwrap() else { panic!("it is not refused") };
    assert_eq!(error.code, Code::ResourceExhausted as i32);
    tags[8..].iter().for_each(|tag| waiting.answer(*tag, reply()));
    assert!(waiting.release(ask().0));
}

/// Polls a new stream once after each step, in which that many callers ask. Tells which polls gave a request.
fn polls_that_send(answered: u64, steps: &[usize]) -> Vec<bool> {
    let (waiting, now) = (Arc::new(Waiting::default()), Instant::now());
    (0..answered).for_each(|tag| waiting.answer(tag, reply()));
    let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
    let (_sending, sent) = Sending::begin(queue, waiting.clone());
    let mut sent = pin!(sent);
    let step = |&callers: &usize| {
        for _ in 0..callers {
            let (tag, _) = waiting.enter(now, now..now).unwrap();
            requests.try_send(message!(PipelineRequest { tag })).unwrap();
        }
        sent.next().now_or_never().is_some()
    };
    steps.iter().map(step).collect()
}

#[test]
fn the_request_of_a_lone_caller_goes_out_at_once() {
    assert_eq!(polls_that_send(1, &[0, 1]), [false, true]);
}

#[test]
fn a_frame_waits_for_callers_that_were_answered_together_while_they_add_requests() {
    assert_eq!(polls_that_send(3, &[1, 2, 0, 0, 0, 0]), [false, false, true, true, true, false]);
}

#[test]
fn callers_that_keep_asking_delay_a_frame_by_four_turns_at_most() {
    assert_eq!(polls_that_send(0, &[2; 6]), [false, false, false, false, true, true]);
}

#[tokio::test]
async fn a_frame_that_waits_for_other_tasks_is_woken_without_a_further_request() {
    let (waiting, (requests, queue)) = (Arc::new(Waiting::default()), mpsc::channel(1));
    (0..2).for_each(|tag| waiting.answer(tag, reply()));
    let now = Instant::now();
    let (tag, _answer) = waiting.enter(now, now..now).unwrap();
    let (_sending, sent) = Sending::begin(queue, waiting);
    requests.try_send(message!(PipelineRequest { tag })).unwrap();
    let sending = tokio::spawn(async { pin!(sent).next().await });
    let sent = tokio::time::timeout(Duration::from_secs(60), sending).await;
    assert!(sent.unwrap().unwrap().is_some());
}
