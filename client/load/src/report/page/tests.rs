//! Whole pages, from calls that are made up.

use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};

use super::*;
use crate::{
    args::Args,
    cluster::{Answer, Failure},
    phase::Kind,
    tally::Tally,
    timeline::Recorder,
};

const MS: Duration = Duration::from_millis(1);
const TOKEN: &str = "s3cr<et";

fn done() -> Answer {
    Answer { done: 1, ..Answer::default() }
}

fn failed(message: &str) -> Answer {
    let failure =
        Failure { kind: "Internal".to_owned(), message: message.to_owned(), operations: 1 };
    Answer { failures: vec![failure], ..Answer::default() }
}

/// The page of one phase, from each call's end, latency and answer.
fn page(duration: Duration, calls: Vec<(Duration, Duration, Answer)>) -> String {
    let matches = Args::command().get_matches_from(["raft-kv-benchmark", "--token", TOKEN]);
    let mut args = Args::from_arg_matches(&matches).unwrap();
    args.load_credentials(&matches).unwrap();
    args.keyspace.name = Some("<i>bank".to_owned());
    let (mut tally, mut recorder) = (Tally::new(), Recorder::new(duration, None));
    let kinds = [Kind::Read, Kind::Update].into_iter().cycle();
    for ((ended, latency, answer), kind) in calls.into_iter().zip(kinds) {
        recorder.record(ended, latency, &answer);
        tally.record_kind(kind, latency, &answer);
        tally.record(latency, answer);
    }
    tally.timeline = Some(recorder.finish(&[]));
    let setup = Setup {
        args: &args,
        endpoints: vec!["a&b:1".to_owned()],
        connections: 1,
        development_builds: Vec::new(),
    };
    render(&setup, &[Figures::new(Phase::Mixed, duration, tally)], None)
}

/// The number of separate pieces of the first series of this class.
fn pieces(page: &str, class: &str) -> usize {
    let path = page.split_once(&format!("class=\"{class}\" d=\""));
    path.map_or(0, |(_, rest)| rest.split('"').next().unwrap().matches('M').count())
}

#[test]
fn the_page_has_the_settings_the_table_and_the_charts_and_loads_nothing() {
    let page = page(MS * 200, vec![(MS, MS, done()), (MS * 100, MS, done())]);
    for part in [
        "<dd>concurrency 100, connections 1</dd>",
        "<tr><td>mixed</td><td>2</td><td>10</td><td>0</td><td>1.000</td>",
        "<tr><td>  read</td><td>1</td>",
        "Latency per 100ms",
        "Throughput in operations a second",
        "No operation failed.",
        "Latency by percentile of 2 calls",
        ">99.99 %<",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    for part in ["<script", "src=", "href=", "url(", "@import", "NaN", "no call succeeded"] {
        assert!(!page.contains(part), "{part}: {page}");
    }
}

#[test]
fn a_stall_is_shaded_and_breaks_the_lines() {
    let page = page(MS * 400, vec![(MS, MS, done()), (MS * 300, MS * 299, done())]);
    let classes = ["line p50", "line p99", "line max", "area stall"];
    assert_eq!(classes.map(|class| pieces(&page, class)), [2, 2, 2, 1]);
    assert!(page.contains("no call succeeded"));
}

#[test]
fn a_phase_without_a_success_has_errors_and_no_latencies() {
    let page = page(MS * 200, vec![(MS, MS, failed("no quorum"))]);
    let classes = ["line p50", "line all", "area stall", "area failed"];
    assert_eq!(classes.map(|class| pieces(&page, class)), [0, 0, 1, 1]);
}

#[test]
fn text_from_outside_is_escaped_and_has_no_token() {
    let message = format!("<script>\u{202e}&lt; Bearer {TOKEN}");
    let page = page(MS * 100, vec![(MS, MS, failed(&message))]);
    for part in
        ["<li>1 x Internal: &lt;script&gt;", "&amp;lt; Bearer [token]", "a&amp;b", "&lt;i&gt;"]
    {
        assert!(page.contains(part), "{part}: {page}");
    }
    for part in ["<script", "<i>", "\u{202e}", "s3cr"] {
        assert!(!page.contains(part), "{part}: {page}");
    }
}

#[test]
fn a_phase_takes_less_than_100_kb_whatever_its_course() {
    let (duration, long) = (Duration::from_hours(600), "é".repeat(100_000));
    for every in [1, 2] {
        let mut calls = vec![(MS, MS, failed(&long))];
        for hour in (0..600).step_by(every) {
            let ended = Duration::from_hours(hour);
            calls.extend([(ended, MS * hour as u32, done()), (ended, MS, failed(""))]);
        }
        let page = page(duration, calls);
        assert_eq!(pieces(&page, "area stall"), (every - 1) * 300);
        assert!(page.len() < 100_000, "{}", page.len());
    }
}
