//! The search of one shard for data that its running version cannot read.

use bytes::Bytes;
use raft_kv_topology::ShardDescriptor;

use crate::{call::Call, error::ControlError, exchange::Reply};

/// A call is repeated this often.
const RETRIES: u32 = 3;

pub(crate) struct Inspection {
    pub(crate) shard: ShardDescriptor,
    /// `None` once all data is read. A look then shows whether the result still applies.
    resume: Option<Bytes>,
    /// The problems so far.
    pub(crate) lines: Vec<String>,
    /// The calls that have left data unread.
    pub(crate) parts: u32,
    failures: u32,
}

pub(crate) enum Inspected {
    /// A line for each problem.
    Found(Vec<String>),
    /// The shard has other slots or another plugin by now.
    Changed,
    Failed(ControlError),
}

impl Inspection {
    pub(crate) fn new(shard: ShardDescriptor) -> Self {
        Inspection { shard, resume: Some(Bytes::new()), lines: Vec::new(), parts: 0, failures: 0 }
    }

    /// The next call.
    pub(crate) fn call(&self) -> Call {
        match &self.resume {
            Some(resume) => Call::check_stored(self.shard.group, resume.clone()),
            None => Call::look(self.shard.group),
        }
    }

    /// Takes the reply to that call; `None` if it needs another.
    pub(crate) fn resume(&mut self, reply: Reply) -> Option<Inspected> {
        self.read(reply).unwrap_or_else(|error| {
            self.failures += 1;
            (self.failures > RETRIES).then_some(Inspected::Failed(error))
        })
    }

    fn read(&mut self, reply: Reply) -> Result<Option<Inspected>, ControlError> {
        if self.resume.is_some() {
            let trial = reply.response()?.trial.unwrap_or_default();
            self.resume = Some(trial.resume).filter(|resume| !resume.is_empty());
            (self.lines, self.failures) = (trial.breaks, 0);
            self.parts += u32::from(self.resume.is_some());
            return Ok(None);
        }
        let (before, now) = (&self.shard, reply.look()?.record);
        let is_same = now.slots == before.slots && now.activated_at == before.activated_at;
        Ok(Some(if is_same { Inspected::Found(self.lines.clone()) } else { Inspected::Changed }))
    }
}
