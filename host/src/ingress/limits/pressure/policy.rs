//! Sets the share of a connection from samples of the load, and what happens to calls beyond it.
//!
//! Calls that wait in their clients cost the node nothing, while a refusal costs a third of a put. But a client
//! that queues without a bound ends up sending each call just before its deadline, and only refusals empty its queue.

/// Below this, a round trip to the client would leave the node idle.
const LEAST_SHARE: usize = 2;

// Times, in samples.
/// Refusals begin once callers have been giving up for this long.
const LOSING_BEFORE: u32 = 5;
/// They end after this time, because the callers may have become patient.
const REFUSING: u32 = 400;
/// If callers give up for this long despite them, calls come faster than they can be refused. Refusals then rest.
const LOSING_IN_VAIN: u32 = 100;
const RESTING: u32 = 200;
/// Sampling ends after this time at the full share.
const CALM: u32 = 10;

#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// Calls wait for a serving thread.
    pub is_saturated: bool,
    pub answered: usize,
    pub abandoned: usize,
}

/// With the samples that are left.
#[derive(Clone, Copy)]
enum Refusals {
    Ready,
    On(u32),
    Resting(u32),
}

pub(super) struct Policy {
    full_share: usize,
    share: usize,
    refusals: Refusals,
    losing: u32,
    calm: u32,
}

impl Policy {
    pub(super) fn new(full_share: usize) -> Self {
        Policy { full_share, share: full_share, refusals: Refusals::Ready, losing: 0, calm: 0 }
    }

    pub(super) fn share(&self) -> usize {
        self.share
    }

    pub(super) fn refuses(&self) -> bool {
        matches!(self.refusals, Refusals::On(_))
    }

    pub(super) fn is_calm(&self) -> bool {
        self.calm >= CALM
    }

    pub(super) fn note(&mut self, Sample { is_saturated, answered, abandoned }: Sample) {
        self.share = match is_saturated {
            true => (self.share / 3 * 2).max(LEAST_SHARE),
            false => self.share.saturating_add(self.share.div_ceil(4)).min(self.full_share),
        };
        if self.share == self.full_share {
            *self = Policy { calm: self.calm.saturating_add(1), ..Policy::new(self.full_share) };
            return;
        }
        self.calm = 0;
        let losing =
            if abandoned > answered { self.losing + 1 } else { self.losing.saturating_sub(1) };
        (self.refusals, self.losing) = match self.refusals {
            Refusals::Ready if losing >= LOSING_BEFORE => (Refusals::On(REFUSING), 0),
            Refusals::Ready => (Refusals::Ready, losing),
            Refusals::On(_) if losing >= LOSING_IN_VAIN => (Refusals::Resting(RESTING), 0),
            Refusals::On(1) | Refusals::Resting(1) => (Refusals::Ready, 0),
            Refusals::On(left) => (Refusals::On(left - 1), losing),
            Refusals::Resting(left) => (Refusals::Resting(left - 1), 0),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVING: Sample = Sample { is_saturated: true, answered: 100, abandoned: 10 };
    const LOSING: Sample = Sample { answered: 0, ..SERVING };

    fn after(policy: &mut Policy, sample: Sample, times: u32) -> (usize, bool) {
        (0..times).for_each(|_| policy.note(sample));
        (policy.share(), policy.refuses())
    }

    #[test]
    fn callers_that_are_served_only_wait_and_have_their_share_back_within_a_second() {
        let mut policy = Policy::new(256);
        assert_eq!(after(&mut policy, SERVING, 100), (LEAST_SHARE, false));
        let idle = Sample { is_saturated: false, ..SERVING };
        assert_eq!(after(&mut policy, idle, 20), (256, false));
        assert!(!policy.is_calm());
        after(&mut policy, idle, CALM);
        assert!(policy.is_calm());
    }

    #[test]
    fn callers_that_give_up_on_a_stuck_shard_cause_no_refusals() {
        let stuck = Sample { is_saturated: false, ..LOSING };
        assert_eq!(after(&mut Policy::new(256), stuck, 100), (256, false));
    }

    #[test]
    fn refusals_end_by_themselves_while_the_node_stays_saturated() {
        let mut policy = Policy::new(256);
        assert!(!after(&mut policy, LOSING, LOSING_BEFORE - 1).1);
        assert!(after(&mut policy, LOSING, 1).1);
        assert!(after(&mut policy, SERVING, REFUSING - 1).1);
        assert!(!after(&mut policy, SERVING, 1).1);
    }

    #[test]
    fn refusals_that_do_not_help_rest() {
        let mut policy = Policy::new(256);
        assert!(after(&mut policy, LOSING, LOSING_BEFORE).1);
        assert!(!after(&mut policy, LOSING, LOSING_IN_VAIN).1);
        assert!(!after(&mut policy, LOSING, RESTING).1);
        assert!(after(&mut policy, LOSING, LOSING_BEFORE).1);
    }
}
