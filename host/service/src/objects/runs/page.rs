//! Reads the runs that slots report, and merges them into a page without gaps.

use std::collections::BTreeMap;

use raft_kv_proto::v1::WorkflowRun;
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use crate::ServiceError;

/// The bytes of JSON after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

/// An object's key and a run's name.
pub(super) type Position = (String, String);

#[derive(Default)]
pub(super) struct Page {
    pub(super) runs: BTreeMap<Position, WorkflowRun>,
    /// The last position that the page covers, if there may be runs after it.
    pub(super) end: Option<Position>,
    bytes: usize,
}

impl Page {
    /// A slot's answer to `$runs`.
    pub(super) fn read(object_type: &str, answer: &[u8]) -> Result<Self, ServiceError> {
        #[derive(Deserialize)]
        struct Answer {
            runs: Vec<Box<RawValue>>,
            next: Option<Position>,
        }
        let Answer { runs, next } = serde_json::from_slice(answer).map_err(|_| malformed())?;
        let mut page = Page { end: next, ..Page::default() };
        for run in runs {
            page.insert(read_run(object_type, run.get().as_bytes())?);
        }
        Ok(page)
    }

    pub(super) fn reaches_beyond(&self, position: &Position) -> bool {
        self.end.as_ref().is_none_or(|end| end > position)
    }

    pub(super) fn merge(&mut self, other: Page, limit: usize) {
        self.end = self.end.take().into_iter().chain(other.end).min();
        other.runs.into_values().for_each(|run| self.insert(run));
        while let Some((position, run)) = self.runs.last_key_value() {
            let is_covered = self.end.as_ref().is_none_or(|end| position <= end);
            let before = self.bytes - run.json.len();
            if is_covered && self.runs.len() <= limit && before < PAGE_BYTES {
                return;
            }
            self.runs.pop_last();
            self.bytes = before;
            if is_covered {
                self.end = self.runs.keys().next_back().cloned();
            }
        }
    }

    fn insert(&mut self, run: WorkflowRun) {
        self.bytes += run.json.len();
        let replaced = self.runs.insert((run.key.clone(), run.name.clone()), run);
        self.bytes -= replaced.map_or(0, |run| run.json.len());
    }
}

/// Adds the type to a run's JSON. The rest stays the plugin's text, so that no number is rounded.
pub(super) fn read_run(object_type: &str, answer: &[u8]) -> Result<WorkflowRun, ServiceError> {
    #[derive(Deserialize)]
    struct Head {
        key: String,
        name: String,
        workflow: String,
        status: String,
    }
    let text = str::from_utf8(answer).map_err(|_| malformed())?;
    let members = text.trim().strip_prefix('{').ok_or_else(malformed)?;
    let mut run = WorkflowRun::default();
    Head { key: run.key, name: run.name, workflow: run.workflow, status: run.status } =
        serde_json::from_str(text).map_err(|_| malformed())?;
    run.json = format!(r#"{{"type":{},{members}"#, json!(object_type));
    run.object_type = object_type.to_owned();
    Ok(run)
}

fn malformed() -> ServiceError {
    ServiceError::Internal("the plugin's description of a run is malformed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a key. Gives the keys of the page, a bar, and its end.
    fn merged(slots: &[(&str, Option<char>)], limit: usize) -> String {
        let mut page = Page::default();
        for (keys, next) in slots {
            let run = |key| json!({ "key": key, "name": "n", "workflow": "w", "status": "done" });
            let (runs, next) = (Vec::from_iter(keys.chars().map(run)), next.map(|key| (key, "n")));
            let answer = json!({ "runs": runs, "next": next }).to_string();
            page.merge(Page::read("T", answer.as_bytes()).unwrap(), limit);
        }
        let keys = String::from_iter(page.runs.into_values().map(|run| run.key));
        format!("{keys}|{}", page.end.unwrap_or_default().0)
    }

    #[test]
    fn a_page_ends_at_its_limit_or_where_a_slot_stopped_looking() {
        assert_eq!(merged(&[("ad", None), ("bz", None), ("ad", None)], 4), "abdz|");
        assert_eq!(merged(&[("ad", None), ("bz", None)], 3), "abd|d");
        assert_eq!(merged(&[("ad", None), ("", Some('c')), ("b", Some('x'))], 9), "ab|c");
        assert_eq!(merged(&[("", Some('c')), ("z", None)], 9), "|c");
    }
}
