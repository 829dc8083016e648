//! Draws programs for `interpreter.ts`, and their inputs.
//!
//! A program has one right outcome, since the test can order all that it awaits side by side. So a branch
//! calls no object, and a child in a branch begins with a request, and is the program's last.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde::Serialize;

/// Keeps the waits' times, which follow from the ids, within a day.
const MAX_OPERATIONS: u32 = 24;
const MAX_DEPTH: u32 = 3;

#[derive(Debug, Serialize)]
pub struct Operation {
    kind: &'static str,
    id: u32,
    amount: u32,
    parts: Vec<Vec<Operation>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    Signal(&'static str),
    Cancel,
    /// Answers one of the open requests.
    Answer(usize),
    /// Lets the next wait end.
    Tick,
}

#[derive(Clone, Copy, Debug)]
pub enum Failover {
    Transfer,
    Kill,
}

#[derive(Debug)]
pub struct Case {
    pub program: Vec<Operation>,
    pub script: Vec<(Input, Option<Failover>)>,
}

impl Case {
    pub fn draw(rng: &mut StdRng) -> Self {
        let place = Place { depth: 0, is_branch: false, has_signals: true };
        let program = Drawing { rng, operations: 0, has_last_child: false }.sequence(place);
        let script = (0..rng.random_range(4..16)).map(|_| (input(rng), failover(rng))).collect();
        Case { program, script }
    }
}

fn input(rng: &mut StdRng) -> Input {
    match rng.random_range(0..14) {
        0 => Input::Cancel,
        1..=3 => Input::Signal("value"),
        4 => Input::Signal("heard"),
        5..=7 => Input::Tick,
        _ => Input::Answer(rng.random_range(0..6)),
    }
}

fn failover(rng: &mut StdRng) -> Option<Failover> {
    match rng.random_range(0..30) {
        0 => Some(Failover::Kill),
        1..=8 => Some(Failover::Transfer),
        _ => None,
    }
}

#[derive(Clone, Copy)]
struct Place {
    depth: u32,
    is_branch: bool,
    /// False in a child, and in a race's branches, where the build refuses them.
    has_signals: bool,
}

struct Drawing<'a> {
    rng: &'a mut StdRng,
    operations: u32,
    has_last_child: bool,
}

impl Drawing<'_> {
    fn sequence(&mut self, place: Place) -> Vec<Operation> {
        let length = self.rng.random_range(if place.depth == 0 { 3..7 } else { 1..3 });
        (0..length).map(|_| self.operation(place)).collect()
    }

    fn kind(&mut self, place: Place) -> &'static str {
        let mut kinds = vec!["step", "step", "request", "sleep"];
        if place.has_signals {
            kinds.extend(["signal", "signal", "until"]);
        }
        if place.depth < MAX_DEPTH && self.operations < MAX_OPERATIONS {
            kinds.extend([
                "all", "settled", "race", "catch", "catch", "finally", "finally", "shield",
            ]);
            kinds.extend(place.has_signals.then_some("race_signal"));
            kinds.extend((!self.has_last_child).then_some("child"));
        }
        kinds.choose(self.rng).unwrap()
    }

    fn operation(&mut self, place: Place) -> Operation {
        let kind = self.kind(place);
        let mut operation = self.bare(kind);
        let inner = Place { depth: place.depth + 1, ..place };
        let (count, inner) = match kind {
            "all" | "settled" => (self.rng.random_range(2..4), Place { is_branch: true, ..inner }),
            "race" => (2, Place { is_branch: true, has_signals: false, ..inner }),
            "race_signal" => (1, Place { is_branch: true, has_signals: false, ..inner }),
            "child" => (1, Place { is_branch: false, has_signals: false, ..inner }),
            "catch" => (2, inner),
            "finally" | "shield" => (1, inner),
            _ => (0, inner),
        };
        let is_last_child = kind == "child" && place.is_branch;
        self.has_last_child |= is_last_child;
        operation.parts = (0..count).map(|_| self.sequence(inner)).collect();
        if is_last_child {
            operation.parts[0].insert(0, self.bare("request"));
        }
        operation
    }

    fn bare(&mut self, kind: &'static str) -> Operation {
        self.operations += 1;
        let amount = match kind {
            "step" | "request" => self.rng.random_ratio(1, 8).into(),
            "sleep" => self.rng.random_range(1..3),
            "signal" | "until" => self.rng.random_range(0..3),
            _ => 0,
        };
        Operation { kind, id: self.operations, amount, parts: Vec::new() }
    }
}
