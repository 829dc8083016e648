//! Decides from a trial's counts whether a deployment goes on, and formats the counts.

use std::collections::BTreeMap;

use clap::Args;
use raft_kv_client::{MethodCounts, scripting::quoted};
use raft_kv_text::escape;
use serde::Serialize;

/// The nodes count a wake under this name if it has called no method.
const WAKE: &str = "(wake)";
/// The names of all calls without a method.
const KINDS: [&str; 5] = ["(command)", "(query)", "(message)", "(callback)", WAKE];

/// The differences that the author intends.
#[derive(Debug, Default, Args)]
pub(super) struct Accepted {
    /// Go on although these methods differ in the shadow trial, unless the new version faults
    #[arg(long, value_name = "METHOD,METHOD", value_delimiter = ',', requires = "shadow")]
    accept: Vec<String>,
    /// The same for all methods
    #[arg(long, requires = "shadow", conflicts_with = "accept")]
    accept_all: bool,
    /// Go on although calls of these methods trap or exceed a limit in the new version
    #[arg(long, value_name = "METHOD,METHOD", value_delimiter = ',', requires = "shadow")]
    accept_faults: Vec<String>,
}

impl Accepted {
    /// The given names that have to be methods or workflows.
    pub(super) fn methods(&self) -> Vec<&str> {
        let names = self.accept.iter().chain(&self.accept_faults).map(String::as_str);
        names.filter(|name| !KINDS.contains(name)).collect()
    }

    /// The method's differing calls that no option covers.
    fn unaccepted_calls_of(&self, one: &Counts) -> u64 {
        let results = one.different.saturating_sub(one.faults);
        u64::from(self.lacks_results_of(one)) * results
            + u64::from(self.lacks_faults_of(one)) * one.faults
    }

    /// Whether the method needs `--accept`. A new fault differs in nothing else, and a mended fault in its answer.
    fn lacks_results_of(&self, one: &Counts) -> bool {
        (one.different > one.faults || one.not_deterministic > 0)
            && !self.accept_all
            && !self.accept.contains(&one.method)
    }

    /// Whether it needs `--accept-faults`.
    fn lacks_faults_of(&self, one: &Counts) -> bool {
        one.faults > 0 && !self.accept_faults.contains(&one.method)
    }
}

/// The counts of one method.
#[derive(Debug, Default, Serialize)]
pub(super) struct Counts {
    pub(super) method: String,
    /// The calls that the trial saw.
    pub(super) calls: u64,
    pub(super) compared: u64,
    pub(super) different: u64,
    answers: u64,
    writes: u64,
    events: u64,
    messages: u64,
    faults: u64,
    /// The calls among `answers` on which only the running version faults.
    mended: u64,
    not_deterministic: u64,
    writes_not_compared: u64,
    /// The sampled calls that could not be compared, by reason.
    not_compared: BTreeMap<String, u64>,
    /// Whether these calls run none of the author's methods, and so cannot make a trial pass.
    #[serde(skip)]
    is_incidental: bool,
}

impl Counts {
    pub(super) fn of(counts: &MethodCounts) -> Self {
        Counts {
            method: counts.method.clone(),
            calls: counts.seen,
            compared: counts.calls,
            different: counts.different,
            answers: counts.answers,
            writes: counts.writes,
            events: counts.events,
            messages: counts.messages,
            faults: counts.faults,
            mended: counts.mended,
            not_deterministic: counts.not_deterministic,
            writes_not_compared: counts.writes_not_compared,
            not_compared: counts.not_compared.clone().into_iter().collect(),
            is_incidental: false,
        }
    }

    /// The same counts in a plugin with methods, or else in a byte-level plugin.
    pub(super) fn in_plugin(self, has_methods: bool) -> Self {
        let is_incidental = self.method == WAKE || (has_methods && KINDS.contains(&&*self.method));
        Counts { is_incidental, ..self }
    }

    pub(super) fn total(all: &[Counts]) -> Self {
        let sum = |of: fn(&Counts) -> u64| all.iter().map(of).sum();
        Counts {
            calls: sum(|one| one.calls),
            compared: sum(|one| one.compared),
            different: sum(|one| one.different),
            not_deterministic: sum(|one| one.not_deterministic),
            ..Counts::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    /// No compared call differs.
    Same,
    /// The same, but writes, methods that were called, or nodes were left out.
    Partial,
    /// The author has accepted all differences.
    Accepted,
    /// Calls differ, or the running version is not deterministic.
    Differs,
    /// No call of a method or a workflow was compared; in a byte-level plugin, no call but wakes.
    Inconclusive,
}

impl Verdict {
    pub(super) fn of(methods: &[Counts], has_gaps: bool, accepted: &Accepted) -> Self {
        let total = Counts::total(methods);
        let stops = |one: &Counts| accepted.lacks_results_of(one) || accepted.lacks_faults_of(one);
        if methods.iter().any(stops) {
            Verdict::Differs
        } else if methods.iter().all(|one| one.compared == 0 || one.is_incidental) {
            Verdict::Inconclusive
        } else if total.different + total.not_deterministic > 0 {
            Verdict::Accepted
        } else if has_gaps || !reservations(methods).is_empty() {
            Verdict::Partial
        } else {
            Verdict::Same
        }
    }
}

/// The names of some methods, or none if no method is wanted.
fn names(methods: &[Counts], is_wanted: impl Fn(&Counts) -> bool) -> Option<String> {
    let wanted = methods.iter().filter(|one| is_wanted(one));
    let names = Vec::from_iter(wanted.map(|one| escape(&one.method)));
    (!names.is_empty()).then(|| names.join(","))
}

/// The line about the faults that the new version mends, if it mends any.
pub(super) fn mended(methods: &[Counts]) -> Option<String> {
    let count: u64 = methods.iter().map(|one| one.mended).sum();
    names(methods, |one| one.mended > 0).map(|names| {
        format!("mended: only the running version faults in {count} of the ANSWERS of {names}")
    })
}

/// Warnings about the things that a trial could not show.
pub(super) fn reservations(methods: &[Counts]) -> Vec<String> {
    let unsteady = names(methods, |one| one.not_deterministic > 0).map(|names| {
        format!(
            "the running version is not deterministic in {names}: it did not repeat its own \
             outcome, so those calls were not compared"
        )
    });
    let unwritten = names(methods, |one| one.writes_not_compared > 0).map(|names| {
        format!(
            "the writes of {names} were not compared, because the versions store rows differently"
        )
    });
    let skipped = names(methods, |one| one.calls > 0 && one.compared == 0)
        .map(|names| format!("no call of {names} was compared"));
    let hindered = methods.iter().flat_map(|one| {
        one.not_compared.iter().map(move |(reason, count)| {
            let (method, reason) = (escape(&one.method), escape(reason));
            format!("{count} of the calls of {method} could not be compared: {reason}")
        })
    });
    [unsteady, unwritten, skipped].into_iter().flatten().chain(hindered).collect()
}

/// Why a trial stops the deployment, and the options with which it would not.
pub(super) fn objection(methods: &[Counts], accepted: &Accepted) -> (String, String) {
    let unaccepted: u64 = methods.iter().map(|one| accepted.unaccepted_calls_of(one)).sum();
    let reason = match unaccepted {
        0 => "the running version is not deterministic".to_owned(),
        1 => "1 call differs".to_owned(),
        calls => format!("{calls} calls differ"),
    };
    let results = names(methods, |one| accepted.lacks_results_of(one));
    let faults = names(methods, |one| accepted.lacks_faults_of(one));
    let options = [
        results.map(|names| format!("--accept {}", quoted(&names))),
        faults.map(|names| format!("--accept-faults {}", quoted(&names))),
    ];
    (reason, Vec::from_iter(options.into_iter().flatten()).join(" "))
}

/// A row for each method. A dash stands for a comparison that never took place.
pub(super) fn table(methods: &[Counts]) -> String {
    let head = ["METHOD", "CALLS", "COMPARED", "ANSWERS", "WRITES", "EVENTS", "MESSAGES", "FAULTS"];
    let mut rows = vec![head.map(str::to_owned)];
    for one in methods {
        let cell = |count: u64, of: u64| if of == 0 { "-".to_owned() } else { count.to_string() };
        rows.push([
            escape(&one.method).into_owned(),
            one.calls.to_string(),
            one.compared.to_string(),
            cell(one.answers, one.compared),
            cell(one.writes, one.compared.saturating_sub(one.writes_not_compared)),
            cell(one.events, one.compared),
            cell(one.messages, one.compared),
            cell(one.faults, one.compared),
        ]);
    }
    let widest = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths = Vec::from_iter((0..head.len()).filter_map(widest));
    let lines = rows.iter().map(|row| {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}  "));
        String::from_iter(cells).trim_end().to_owned()
    });
    Vec::from_iter(lines).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same(method: &str) -> Counts {
        Counts { method: method.to_owned(), calls: 12, compared: 10, ..Counts::default() }
    }

    fn accepting(accept: &[&str], accept_faults: &[&str]) -> Accepted {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Accepted { accept: owned(accept), accept_all: false, accept_faults: owned(accept_faults) }
    }

    #[test]
    fn a_difference_needs_its_method_accepted_and_a_fault_its_own_option() {
        let methods = [
            Counts { different: 2, writes: 2, ..same("add") },
            Counts { different: 3, answers: 2, faults: 1, ..same("checkout") },
            Counts { different: 1, faults: 1, ..same("(command)") },
        ];
        let faulty = ["checkout", "(command)"];
        let all = Accepted { accept_all: true, ..Accepted::default() };
        for (accepted, calls, options) in [
            (accepting(&[], &[]), 6, "--accept add,checkout --accept-faults 'checkout,(command)'"),
            (all, 2, "--accept-faults 'checkout,(command)'"),
            (accepting(&["add"], &faulty), 2, "--accept checkout"),
        ] {
            assert_eq!(Verdict::of(&methods, false, &accepted), Verdict::Differs);
            let (reason, missing) = objection(&methods, &accepted);
            assert_eq!((reason, &*missing), (format!("{calls} calls differ"), options));
        }
        let accepted = accepting(&["add", "checkout"], &faulty);
        assert_eq!(Verdict::of(&methods, false, &accepted), Verdict::Accepted);
    }

    #[test]
    fn a_mended_fault_needs_only_accept() {
        let methods = [Counts { different: 2, answers: 2, mended: 2, ..same("add") }, same("get")];
        assert_eq!(objection(&methods, &Accepted::default()).1, "--accept add");
        assert_eq!(Verdict::of(&methods, false, &accepting(&["add"], &[])), Verdict::Accepted);
        assert!(mended(&methods).unwrap().ends_with("2 of the ANSWERS of add"));
        assert_eq!(mended(&methods[1..]), None);
    }

    #[test]
    fn only_a_trial_that_compared_everything_is_a_clean_pass() {
        let verdict = |one: Counts| Verdict::of(&[same("get"), one], false, &Accepted::default());
        assert_eq!(verdict(same("add")), Verdict::Same);
        assert_eq!(verdict(Counts { writes_not_compared: 1, ..same("add") }), Verdict::Partial);
        assert_eq!(verdict(Counts { compared: 0, ..same("add") }), Verdict::Partial);
        let not_compared = BTreeMap::from([("too large".to_owned(), 2)]);
        assert_eq!(verdict(Counts { not_compared, ..same("add") }), Verdict::Partial);
        assert_eq!(verdict(Counts { not_deterministic: 1, ..same("add") }), Verdict::Differs);
        assert_eq!(Verdict::of(&[same("get")], true, &Accepted::default()), Verdict::Partial);
    }

    #[test]
    fn no_option_accepts_a_trial_without_a_compared_call() {
        let all = Accepted { accept_all: true, ..Accepted::default() };
        let unsteady = Counts { compared: 0, not_deterministic: 12, ..same("add") };
        assert_eq!(Verdict::of(&[], false, &all), Verdict::Inconclusive);
        assert_eq!(Verdict::of(&[unsteady], false, &all), Verdict::Inconclusive);
    }

    #[test]
    fn a_trial_that_compared_none_of_the_authors_code_is_inconclusive() {
        let verdict = |method: &str, has_methods: bool| {
            let methods = [same(WAKE), same(method)].map(|one| one.in_plugin(has_methods));
            Verdict::of(&methods, false, &Accepted::default())
        };
        assert_eq!(verdict("(command)", true), Verdict::Inconclusive);
        assert_eq!(verdict(WAKE, false), Verdict::Inconclusive);
        assert_eq!(verdict("add", true), Verdict::Same);
        assert_eq!(verdict("(query)", false), Verdict::Same);
        assert_eq!(accepting(&["add", WAKE], &["ad"]).methods(), ["add", "ad"]);
    }

    #[test]
    fn the_table_shows_no_zero_for_a_comparison_that_was_left_out() {
        let methods = [
            Counts { answers: 7, writes_not_compared: 10, ..same("checkout") },
            Counts { compared: 0, ..same("add") },
        ];
        let expected = "\
METHOD    CALLS  COMPARED  ANSWERS  WRITES  EVENTS  MESSAGES  FAULTS
checkout  12     10        7        -       0       0         0
add       12     0         -        -       -       -         -";
        assert_eq!(table(&methods), expected);
    }
}
