//! Changes the JSON of a run. All other members stay the plugin's text, so that no number is rounded.

use std::collections::BTreeMap;

use raft_kv_proto::v1::WorkflowRun;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::{RawValue, to_raw_value};

/// A JSON object.
#[derive(Default, serde::Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct Members(BTreeMap<String, Box<RawValue>>);

impl Members {
    pub(crate) fn of(run: &WorkflowRun) -> Self {
        serde_json::from_str(&run.json).unwrap_or_default()
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }

    pub(crate) fn is(&self, name: &str, text: &str) -> bool {
        self.get::<String>(name).is_some_and(|value| value == text)
    }

    pub(crate) fn set(&mut self, name: &str, value: &impl Serialize) {
        self.0.extend(to_raw_value(value).map(|value| (name.to_owned(), value)));
    }

    pub(crate) fn store_in(&self, run: &mut WorkflowRun) {
        if let Ok(json) = serde_json::to_string(self) {
            run.json = json;
        }
    }

    /// Whether this is a run that cannot go on.
    pub(crate) fn is_held(&self) -> bool {
        self.is("status", "running")
            && self.get::<Members>("error").is_some_and(|error| error.is("name", super::HELD))
    }

    /// Leaves out the first steps of a run that has all of its steps.
    pub(super) fn skip_steps(&mut self, from: usize) {
        let steps: Vec<Box<RawValue>> = self.get("steps").unwrap_or_default();
        let from = from.min(steps.len());
        self.set("step_count", &steps.len());
        self.set("first_step", &from);
        self.set("steps", &&steps[from..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_steps_are_counted_and_numbers_keep_their_digits() {
        let mut run = WorkflowRun::default();
        run.json = r#"{"steps":[{"n":1},{"n":123456789012345678901234567890}]}"#.to_owned();
        let mut members = Members::of(&run);
        members.skip_steps(1);
        members.store_in(&mut run);
        let expected =
            r#"{"first_step":1,"step_count":2,"steps":[{"n":123456789012345678901234567890}]}"#;
        assert_eq!(run.json, expected);
    }
}
