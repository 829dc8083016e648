//! Sets the share of a connection from samples of the load.

/// Below this, a round trip to the client would leave the node idle.
const LEAST_SHARE: usize = 2;
/// Sampling ends after this many samples at the full share.
const CALM: u32 = 10;

pub(super) struct Policy {
    full_share: usize,
    share: usize,
    calm: u32,
}

impl Policy {
    pub(super) fn new(full_share: usize) -> Self {
        Policy { full_share, share: full_share, calm: 0 }
    }

    pub(super) fn share(&self) -> usize {
        self.share
    }

    pub(super) fn is_calm(&self) -> bool {
        self.calm >= CALM
    }

    /// The node `is_saturated` if calls wait for a serving thread.
    pub(super) fn note(&mut self, is_saturated: bool) {
        self.share = match is_saturated {
            true => (self.share / 3 * 2).max(LEAST_SHARE),
            false => self.share.saturating_add(self.share.div_ceil(4)).min(self.full_share),
        };
        self.calm = if self.share == self.full_share { self.calm.saturating_add(1) } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share_after(policy: &mut Policy, is_saturated: bool, times: u32) -> usize {
        (0..times).for_each(|_| policy.note(is_saturated));
        policy.share()
    }

    #[test]
    fn the_share_falls_while_the_node_is_saturated_and_is_back_within_a_second() {
        let mut policy = Policy::new(256);
        assert_eq!(share_after(&mut policy, true, 100), LEAST_SHARE);
        assert_eq!(share_after(&mut policy, false, 20), 256);
        assert!(!policy.is_calm());
        share_after(&mut policy, false, CALM);
        assert!(policy.is_calm());
    }
}
