//! One schema for the stubs of several versions. A request is read in the form that it has, and a result is
//! written in each form that holds it.

use std::collections::BTreeSet;

use super::{Field, Kind, MAX_SIZE, Schema, Service, forms};
use crate::{Finding, FindingKind, Interface, breaks::bounded};

/// The most fields that one version's comparison looks at.
const MAX_STEPS: usize = 10 * MAX_SIZE;

/// What a switch to `next` means for the gRPC stubs of `running`.
pub fn changes(running: &Interface, next: &Interface) -> Vec<Finding> {
    let mut found = Schema::new(next).merge(running);
    // A version that breaks its callers has been named already.
    if !found.is_empty() && !running.breaks_in(next).is_empty() {
        found.retain(|finding| finding.kind != FindingKind::Warning);
    }
    found.sort_by_key(|finding| finding.kind == FindingKind::Warning);
    bounded(found)
}

impl Schema {
    /// Also serves the stubs of another version, unless the schema is full.
    pub fn add_version(&mut self, other: &Interface) {
        if self.size <= MAX_SIZE {
            self.merge(other);
        }
    }

    /// Whether the stubs of `other` know one of this schema's members or methods in a form that it lacks.
    pub fn lacks_forms_of(mut self, other: &Interface) -> bool {
        self.merge(other).iter().any(|finding| finding.kind == FindingKind::Warning)
    }

    fn merge(&mut self, other: &Interface) -> Vec<Finding> {
        let (mut found, mut waiting) = (Vec::new(), Vec::new());
        let methods = self.services.iter().flat_map(|service| &service.rpcs);
        let methods = Vec::from_iter(methods.cloned());
        for Service { name, rpcs, docs } in forms::add(self, other) {
            let at = self.services.iter().position(|own| own.name == name).unwrap_or_else(|| {
                self.services.push(Service { name: name.clone(), docs, rpcs: Vec::new() });
                self.services.len() - 1
            });
            for rpc in rpcs {
                if let Some(own) = self.rpc(&name, &rpc.name) {
                    waiting.extend([(own.request, rpc.request), (own.response, rpc.response)]);
                    continue;
                }
                if methods.iter().any(|own| own.method == rpc.method) {
                    found.push(outdated(&format!("{name}/{} has another name", rpc.name)));
                }
                self.services[at].rpcs.push(rpc);
            }
        }
        let (mut seen, mut enums, mut steps) = (BTreeSet::new(), BTreeSet::new(), 0);
        while let Some((own, theirs)) = waiting.pop().filter(|_| steps < MAX_STEPS) {
            if !seen.insert((own, theirs)) {
                continue;
            }
            for field in self.messages[theirs].fields.clone() {
                let place = format!("{}.{}", self.messages[theirs].name, field.name);
                let message = &self.messages[own];
                steps += 1;
                let Some(&at) = message.by_number.get(&field.number) else {
                    if message.by_member.contains_key(&field.member) {
                        found.push(outdated(&format!("{place} has another type and number")));
                    }
                    self.messages[own].push(Field { unset: None, ..field });
                    self.size += 1;
                    continue;
                };
                let same = &message.fields[at];
                match (same.kind, field.kind) {
                    _ if same.member != field.member || self.form(same) != self.form(&field) => {
                        found.push(reused(&place, same));
                    }
                    (Kind::Message(own), Kind::Message(theirs)) => waiting.push((own, theirs)),
                    (Kind::Enum(own), Kind::Enum(theirs)) => {
                        enums.insert((own, theirs));
                    }
                    (_, Kind::Integer { is_signed: true, .. }) => {
                        self.messages[own].fields[at].may_have_sign = true;
                    }
                    _ => {}
                }
            }
        }
        for (own, theirs) in enums {
            for value in self.enums[theirs].values.clone() {
                let values = &mut self.enums[own].values;
                steps += 1;
                match values.iter().find(|same| same.number == value.number) {
                    _ if steps > MAX_STEPS => return found,
                    Some(same) if same.member == value.member => {}
                    Some(same) => found.push(reused(&value.name, same)),
                    None => {
                        values.push(value);
                        self.size += 1;
                    }
                }
            }
        }
        found
    }
}

fn outdated(change: &str) -> Finding {
    let advice = "generate any stubs again, since the old ones are served only for a limited number \
                  of versions, and not by a cluster that is restored from a backup";
    Finding::new(FindingKind::Warning, format!("in gRPC, {change}: {advice}"))
}

fn reused(place: &str, by: &Field) -> Finding {
    let text = format!("in gRPC, {} would get the number of {place}: rename it", by.name);
    Finding::new(FindingKind::Other, text)
}
