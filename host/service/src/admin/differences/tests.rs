//! Comparisons of more nodes and entries than a test can start.

use std::{
    future::ready,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::*;
use crate::{Entries, Entry};

fn users(count: usize, token_of: impl Fn(usize) -> usize) -> Arc<Entries> {
    let user = |number| {
        let entry = Entry::new(format!("users.user{number:05}")).with("tokens", token_of(number));
        entry.with("certificates", ()).with("roles", ())
    };
    Arc::new((0..count).map(user).collect())
}

fn inventory(users: Option<Arc<Entries>>) -> Inventory {
    let (web, endpoints, cas, settings, refused) = Default::default();
    Inventory { users, web, endpoints, cas, settings, refused }
}

/// The messages, and the bytes of all answers. `node` gives a node's inventory by its number.
async fn outcome(count: usize, node: impl Fn(usize) -> Option<Inventory>) -> (Vec<String>, usize) {
    let nodes = Vec::from_iter((0..count).map(|number| format!("n{number:02}")));
    let bytes = AtomicUsize::new(0);
    let ask = |name: String, question: Question| {
        let answer = node(name[1..].parse().unwrap()).map(|own| question.answer(&own));
        bytes.fetch_add(answer.as_ref().map_or(0, Message::encoded_len), Relaxed);
        ready(answer)
    };
    let faults = compare(&nodes, ask).await;
    (faults.into_iter().map(|fault| fault.message).collect(), bytes.into_inner())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_hundred_nodes_send_their_entries_once_for_each_version() {
    let (usual, odd) = (users(10_000, |_| 0), users(10_000, |user| usize::from(user == 9_999)));
    let (messages, bytes) = outcome(100, |_| Some(inventory(Some(usual.clone())))).await;
    assert!(messages.is_empty() && bytes < 100 * 100, "{messages:?} {bytes}");

    let node = |number| Some(inventory(Some(if number == 42 { &odd } else { &usual }.clone())));
    let (messages, bytes) = outcome(100, node).await;
    let expected = "users.user09999 on n42 differs from n00, n01, n02 and 96 more in its tokens";
    assert_eq!(messages, [expected]);
    assert!(bytes < 2 << 20, "{bytes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nodes_that_all_differ_give_few_faults_which_hide_no_other_file() {
    let node = |number| {
        let mut own = inventory(Some(users(100, |_| number)));
        own.endpoints = Arc::new([Entry::of("endpoints.a", number == 99)].into_iter().collect());
        Some(own)
    };
    let (messages, bytes) = outcome(100, node).await;
    assert!(messages.len() == 12 && bytes < 60_000, "{messages:?} {bytes}");
    assert!(messages[10].starts_with("auth-file on n01, n02, n03 and 96 more"), "{messages:?}");
    assert!(messages[11].starts_with("endpoints.a on n99 differs"), "{messages:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn entries_beyond_the_cut_of_a_list_do_not_count_as_missing() {
    let long = |number: usize| Entry::new(format!("{number}{}", "x".repeat(600 << 10)));
    let node = |number| Some(inventory(Some(Arc::new((number..6).map(long).collect()))));
    let (messages, _) = outcome(2, node).await;
    assert!(messages.len() == 2 && messages[0].len() < 300, "{}", messages.len());
    assert!(messages[0].starts_with("0x") && messages[1].starts_with("auth-file on n01"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn silent_nodes_and_the_fields_of_a_newer_release_are_no_difference() {
    let old = || Entry::new("users.a").with("tokens", 1);
    let node = |number| {
        let entry = [Some(old()), Some(old().with("new", 2)), None].into_iter().nth(number)??;
        Some(inventory(Some(Arc::new([entry].into_iter().collect()))))
    };
    assert_eq!(outcome(3, node).await.0, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nodes_without_users_are_named_even_as_the_majority() {
    let node = |number| Some(inventory((number == 2).then(|| users(1, |_| 0))));
    assert_eq!(outcome(3, node).await.0, ["auth-file is missing on n00 and n01, but not on n02"]);
}

#[test]
fn no_fingerprint_is_repeated_by_another_comparison_or_entry() {
    let own = inventory(Some(users(2, |_| 0)));
    let fingerprints = || {
        let answer = Question::with_new_salt().listing(Part::Users).answer(&own);
        let tokens = answer.entries.iter().map(|entry| entry.fields["tokens"]);
        Vec::from_iter(tokens.chain(answer.of(Part::Users)))
    };
    let all = std::collections::BTreeSet::from_iter([fingerprints(), fingerprints()].concat());
    assert_eq!(all.len(), 6);
}
