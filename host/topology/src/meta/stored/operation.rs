//! Operations to and from their message. Reading checks that kind and step fit together.

use super::messages::{StoredOperation, StoredRequest};
use crate::{
    Slot, SlotRange, flattened,
    meta::{Operation, Origin, Outcome},
};

impl StoredRequest {
    /// A request of this kind, with defaults in all other fields.
    pub(in crate::meta) fn of(kind: i32) -> Self {
        StoredRequest { kind, ..StoredRequest::default() }
    }
}

impl From<&Operation> for StoredOperation {
    fn from(operation: &Operation) -> Self {
        let kind = &operation.kind;
        let mut stored = StoredOperation {
            id: operation.id,
            request_id: operation.request_id,
            request: kind.request().into(),
            group: kind.group().map_or(0, |group| group.0),
            child: kind.child().map_or(0, |child| child.0),
            slots: kind.new_shard().map(|(_, slots)| flattened(slots)).unwrap_or_default(),
            step: kind.inner().step().0,
            steps: operation.steps,
            message: operation.message.clone(),
            reason: operation.origin.to_string(),
            started_ms: operation.started_ms,
            ended_ms: operation.ended_ms,
            outcome: match operation.outcome {
                Outcome::Running => 0,
                Outcome::Done => 1,
                Outcome::RolledBack => 2,
            },
            cancelled: operation.cancelled,
            fault: operation.fault.clone().unwrap_or_default(),
            ..StoredOperation::default()
        };
        kind.inner().store(&mut stored);
        stored
    }
}

impl StoredOperation {
    /// The error says which operation is not valid.
    pub(in crate::meta) fn read(self) -> Result<Operation, String> {
        let invalid = || format!("operation {} has an invalid kind, step or outcome", self.id);
        let kind = self.request.clone().read().and_then(|request| request.read_running(&self));
        let kind = kind.filter(|kind| kind.inner().step().0 == self.step);
        Ok(Operation {
            id: self.id,
            request_id: self.request_id,
            origin: Origin::read(&self.reason),
            kind: kind.ok_or_else(invalid)?,
            steps: self.steps,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            outcome: match self.outcome {
                0 => Outcome::Running,
                1 => Outcome::Done,
                2 => Outcome::RolledBack,
                _ => return Err(invalid()),
            },
            cancelled: self.cancelled,
            message: self.message,
            fault: text(self.fault),
        })
    }

    pub(in crate::meta) fn slot_ranges(&self) -> Vec<SlotRange> {
        ranges(&self.slots)
    }
}

impl Origin {
    /// The inverse of its display. Any other text is an operator's.
    pub(in crate::meta) fn read(reason: &str) -> Self {
        let removed = || reason.strip_prefix("node ")?.strip_suffix(" is to be removed");
        if let Some(reason) = reason.strip_prefix("balancer: ") {
            Origin::Balancer(reason.to_owned())
        } else if let Some(reason) = reason.strip_prefix("guard: ") {
            Origin::Guard(reason.to_owned())
        } else {
            removed().map_or(Origin::Operator, |node| Origin::Removal(node.to_owned()))
        }
    }
}

pub(in crate::meta) fn text(stored: String) -> Option<String> {
    Some(stored).filter(|text| !text.is_empty())
}

pub(in crate::meta) fn ranges(flat: &[u32]) -> Vec<SlotRange> {
    let range = |[start, end]: &[u32; 2]| SlotRange { start: Slot(*start), end: Slot(*end) };
    flat.as_chunks::<2>().0.iter().map(range).collect()
}
