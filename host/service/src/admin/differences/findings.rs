//! Turns the nodes' fingerprints into faults, which have only the names of nodes, entries and fields.
//!
//! No node can know which version is right. The most common one counts as usual, and the other nodes are named.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::fingerprints::{Fingerprints, Part};
use crate::admin::faults::{Fault, listed};

/// The most faults that name an entry of one part. One more stands for all others.
const MAX_NAMED: usize = 10;
/// A longer name of an entry is cut. Only an issuer's can be.
const MAX_NAME_CHARS: usize = 200;

type Fields = BTreeMap<String, u64>;

/// The nodes on which a part is the same.
pub(super) struct Version {
    pub(super) nodes: Vec<String>,
    pub(super) fingerprint: u64,
    /// Its entries, if they could be fetched.
    pub(super) listing: Option<Fingerprints>,
}

impl Version {
    /// An entry's fields, or `Some(None)` if there is no such entry. `None` if that is unknown.
    fn find(&self, name: &str) -> Option<Option<&Fields>> {
        let Fingerprints { entries, is_cut, .. } = self.listing.as_ref()?;
        match entries.binary_search_by(|entry| entry.name.as_str().cmp(name)) {
            Ok(place) => Some(Some(&entries[place].fields)),
            Err(place) if *is_cut && place == entries.len() => None,
            Err(_) => Some(None),
        }
    }

    fn is_known(&self) -> bool {
        self.listing.as_ref().is_some_and(|listing| !listing.is_cut)
    }
}

/// The versions of a part, the most common first. The answers are sorted by node.
pub(super) fn versions(part: Part, answers: &[(String, Fingerprints)]) -> Vec<Version> {
    let mut by_fingerprint = BTreeMap::<u64, Vec<String>>::new();
    for (node, answer) in answers {
        if let Some(fingerprint) = answer.of(part) {
            by_fingerprint.entry(fingerprint).or_default().push(node.clone());
        }
    }
    let version = |(fingerprint, nodes)| Version { nodes, fingerprint, listing: None };
    let mut versions = Vec::from_iter(by_fingerprint.into_iter().map(version));
    versions.sort_by_key(|version| (Reverse(version.nodes.len()), version.nodes[0].clone()));
    versions
}

/// The nodes that serve everyone while others do not. They are named even if they are the majority.
pub(super) fn without_users(answers: &[(String, Fingerprints)]) -> Option<Fault> {
    let nodes = |has_users: bool| {
        let chosen = answers.iter().filter(|(_, it)| it.of(Part::Users).is_some() == has_users);
        Vec::from_iter(chosen.map(|(node, _)| node.as_str()))
    };
    let (open, closed) = (nodes(false), nodes(true));
    if open.is_empty() || closed.is_empty() {
        return None;
    }
    let message =
        format!("auth-file is missing on {}, but not on {}", listed(&open), listed(&closed));
    let advice = "A node without users serves everyone. Restart it with --auth-file.";
    Some(fault("auth-file", &open, message, advice))
}

/// One fault for each kind of file that nodes have refused. If all did, nothing else would show it.
pub(super) fn refusals(answers: &[(String, Fingerprints)]) -> Vec<Fault> {
    let mut by_file = BTreeMap::<&str, Vec<&str>>::new();
    for (node, answer) in answers {
        answer.refused.iter().for_each(|file| by_file.entry(file).or_default().push(node));
    }
    let advice = "The previous one is in force, without newer revocations. The log has the fault.";
    let refusal = |(file, nodes): (&str, Vec<&str>)| {
        let message = format!("{} refused a new {file} file", listed(&nodes));
        Fault { kind: "refused_file", ..fault(file, &nodes, message, advice) }
    };
    by_file.into_iter().map(refusal).collect()
}

/// The faults of a part that has several versions.
pub(super) fn of_part(part: Part, versions: &[Version]) -> Vec<Fault> {
    let (whole, advice) = words(part);
    let listings = versions.iter().filter_map(|version| version.listing.as_ref());
    let names = BTreeSet::from_iter(listings.flat_map(|it| &it.entries).map(|it| it.name.as_str()));
    let (mut faults, mut others) = (Vec::new(), BTreeSet::new());
    for name in names {
        let variants = variants(name, versions);
        let Some((usual, odd)) = variants.split_first() else { continue };
        for variant in odd {
            if faults.len() < MAX_NAMED {
                let name = format!("{name:.MAX_NAME_CHARS$}");
                faults.push(fault(&name, &variant.nodes, variant.describe(&name, usual), advice));
            } else {
                others.extend(variant.nodes.iter().copied());
            }
        }
    }
    let unknown = versions[1..].iter().filter(|it| !it.is_known() || !versions[0].is_known());
    others.extend(unknown.flat_map(|version| &version.nodes).map(String::as_str));
    if !others.is_empty() {
        let others = Vec::from_iter(others);
        let message =
            format!("{whole} on {} can differ in entries not named here", listed(&others));
        faults.push(fault(whole, &others, message, advice));
    }
    faults
}

/// A part's name as an entry, and the advice for its differences.
fn words(part: Part) -> (&'static str, &'static str) {
    match part {
        Part::Users => ("auth-file", "Give all nodes the same file of users."),
        Part::Web => ("web-file", "Give all nodes the same web file and keys."),
        Part::Endpoints => ("endpoints-file", "Give all nodes the same file of endpoints."),
        Part::Cas => ("ca", "Give all nodes the same CAs and revocation lists."),
        Part::Settings => ("config", "Restart the nodes with the same setting."),
    }
}

/// The nodes on which an entry is the same.
struct Variant<'a> {
    /// `None` if they lack it.
    fields: Option<&'a Fields>,
    nodes: Vec<&'a str>,
}

/// The variants of an entry, the most common first; none if the nodes agree.
fn variants<'a>(name: &str, versions: &'a [Version]) -> Vec<Variant<'a>> {
    let known = versions.iter().filter_map(|version| Some((version.find(name)?, &version.nodes)));
    let mut groups: Vec<(Option<&Fields>, Vec<&Vec<String>>)> = Vec::new();
    for (fields, nodes) in known {
        match groups.iter_mut().find(|(other, _)| are_same(fields, *other)) {
            Some((_, all)) => all.push(nodes),
            None => groups.push((fields, vec![nodes])),
        }
    }
    if groups.len() < 2 {
        return Vec::new();
    }
    let mut variants = Vec::new();
    for (fields, all) in groups {
        let mut nodes = Vec::from_iter(all.into_iter().flatten().map(String::as_str));
        nodes.sort_unstable();
        variants.push(Variant { fields, nodes });
    }
    variants.sort_by_key(|variant| (Reverse(variant.nodes.len()), variant.nodes[0]));
    variants
}

fn are_same(one: Option<&Fields>, other: Option<&Fields>) -> bool {
    match one.zip(other) {
        Some((one, other)) => differing(one, other).next().is_none(),
        None => one.is_none() && other.is_none(),
    }
}

/// A field that only one side has is that of a newer release.
fn differing<'a>(one: &'a Fields, other: &'a Fields) -> impl Iterator<Item = &'a str> {
    let fields = one.iter().filter(|(field, own)| other.get(*field).is_some_and(|it| it != *own));
    fields.map(|(field, _)| field.as_str())
}

impl Variant<'_> {
    fn describe(&self, entry: &str, usual: &Variant<'_>) -> String {
        let (here, there) = (listed(&self.nodes), listed(&usual.nodes));
        match (self.fields, usual.fields) {
            (Some(own), Some(other)) => {
                let fields = Vec::from_iter(differing(own, other)).join(", ");
                let detail = if fields.is_empty() { fields } else { format!(" in its {fields}") };
                format!("{entry} on {here} differs from {there}{detail}")
            }
            (Some(_), None) => format!("{entry} is on {here}, but not on {there}"),
            (None, _) => format!("{entry} is missing on {here}, but not on {there}"),
        }
    }
}

fn fault(entry: &str, nodes: &[&str], message: String, advice: &'static str) -> Fault {
    let mut fault = Fault::new("differs", nodes[0].to_owned(), message, advice);
    fault.entry = entry.to_owned();
    fault.nodes = nodes.iter().map(|node| node.to_string()).collect();
    fault
}
