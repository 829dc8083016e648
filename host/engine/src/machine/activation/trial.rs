//! A switch that is tried on a snapshot: a dry run, and the step before every activation.
//!
//! Trials are not part of applying, so they can refuse switches that older logs hold and must still
//! replay: the mistakes of modules without a layout number.

use raft_kv_storage::{Overlay, ReadView, Slot};

use super::{
    AnyError, CarriedOver, ExecutorPool, MAX_FUEL, NotCarriedOver, Switch,
    plan::{Migration, Plan, manifest, migrates_by_version, version},
    sample::{RowSample, samples},
    slots_with_data,
};

/// The result of a switch that was only tried.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The work of `migrate`, or the reason for which the switch would be refused.
    pub outcome: Result<CarriedOver, NotCarriedOver>,
    /// The first rows that `migrate` changed.
    pub samples: Vec<RowSample>,
}

impl From<NotCarriedOver> for Trial {
    fn from(refusal: NotCarriedOver) -> Self {
        Trial { outcome: Err(refusal), samples: Vec::new() }
    }
}

impl Switch<'_> {
    pub(super) fn trial(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
    ) -> Result<Trial, AnyError> {
        let (from, to) = (self.from.to_string(), self.to.to_string());
        let is_doubted = !self.force && migrates_by_version(self.to);
        if is_doubted
            && manifest(self.from).name != manifest(self.to).name
            && self.has_data(view)?
        {
            return Ok(NotCarriedOver::Undeclared { from, to }.into());
        }
        let may_repeat = is_doubted && migrates_by_version(self.from);
        let mut overlay = Overlay::new(view.clone());
        let mut outcome = match self.carry_over(executors, view, &mut overlay)? {
            Err(failed @ NotCarriedOver::Failed { .. }) if may_repeat && self.is_patch() => {
                return Ok(NotCarriedOver::FailedAgain(Box::new(failed)).into());
            }
            Err(refusal) => return Ok(refusal.into()),
            carried => carried,
        };
        let samples = samples(self.record, view, &overlay)?;
        let first = samples.first().map(|row| Slot(self.record.keyspace.first.0 + row.slot));
        if let Some(first) = first.filter(|_| may_repeat)
            && (self.is_patch() || self.repeats(executors, view, first, &overlay)?)
        {
            outcome = Err(NotCarriedOver::Repeated { from, to });
        }
        Ok(Trial { outcome, samples })
    }

    /// Whether the two versions are of one minor release. Every 0.0.x is a release of its own.
    fn is_patch(&self) -> bool {
        let [from, to] = [self.from, self.to].map(version).map(|of| (of.major, of.minor));
        from == to && from != (0, 0)
    }

    /// Whether the older version writes the same to a slot when it is asked to migrate to itself. Both
    /// versions then have the same migration, and it does not check the versions.
    fn repeats(
        &self,
        executors: &ExecutorPool,
        view: &ReadView,
        slot: Slot,
        migrated: &Overlay,
    ) -> Result<bool, AnyError> {
        let probe = Plan::of(self.from, self.to).migration.and_then(|real| {
            let older = if real.is_upgrade { self.from } else { self.to };
            Migration::between(older, older, real.is_upgrade)
        });
        let Some(probe) = probe else { return Ok(false) };
        // The position decides the seed.
        let slots = slots_with_data(self.record, view).collect::<Result<Vec<_>, _>>()?;
        let position = slots.iter().take_while(|other| **other != slot).count();
        let call = self.call(slot, position, probe.request.clone());
        let mut probed = Overlay::new(view.clone());
        let ran = self.migrate_slot(executors, &probe, (call, MAX_FUEL), view, &mut probed)?;
        Ok(ran.is_ok() && probed.writes(slot).eq(migrated.writes(slot)))
    }
}
