//! Detects a leader that still commits, but too slowly for its backlog, as over a link that loses
//! messages.

use std::time::Duration;

use crate::clock::BootTime;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crawl {
    None,
    /// The log ended at `goal` at that time. `committed` is the commit index at the last tick.
    Timing {
        goal: u64,
        since: BootTime,
        committed: u64,
    },
    /// It takes no commands until the log is committed up to `goal`. A transfer would time out.
    Draining {
        goal: u64,
    },
    /// It can hand over.
    Drained,
}

impl Crawl {
    /// The state after a leader's tick. Only a tick that finds a new commit begins a drain.
    pub(super) fn after(
        self,
        committed: u64,
        last: u64,
        patience: Duration,
        now: BootTime,
    ) -> Self {
        match self {
            Crawl::Timing { goal, since, committed: before } if committed < goal => {
                match committed > before && now >= since + patience {
                    true => Crawl::Draining { goal: last },
                    false => Crawl::Timing { goal, since, committed },
                }
            }
            // Another leader may have cut the log since the last tick.
            Crawl::Draining { goal } if committed < goal.min(last) => self,
            Crawl::Draining { .. } | Crawl::Drained => Crawl::Drained,
            _ if committed < last => Crawl::Timing { goal: last, since: now, committed },
            _ => Crawl::None,
        }
    }

    pub(super) fn is_overdue(self) -> bool {
        matches!(self, Crawl::Draining { .. } | Crawl::Drained)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each tick is a second, a commit index and a last index.
    fn after(ticks: &[(u64, u64, u64)]) -> Crawl {
        let at = Duration::from_secs;
        ticks.iter().fold(Crawl::None, |crawl, (second, committed, last)| {
            crawl.after(*committed, *last, at(10), at(*second))
        })
    }

    #[test]
    fn only_commits_that_lag_by_the_patience_are_a_crawl() {
        assert!(after(&[(0, 1, 9), (10, 2, 20)]).is_overdue());
        assert!(!after(&[(0, 1, 9), (9, 2, 20)]).is_overdue(), "too early");
        assert!(!after(&[(0, 1, 9), (9, 9, 20), (18, 10, 30)]).is_overdue(), "it keeps up");
        assert!(!after(&[(0, 1, 9), (1, 2, 9), (60, 2, 20)]).is_overdue(), "it stands still");
        assert!(!after(&[(0, 9, 9), (500, 9, 20), (501, 10, 20)]).is_overdue(), "it has slept");
    }

    #[test]
    fn entries_that_come_later_do_not_prolong_the_drain() {
        assert_eq!(after(&[(0, 1, 9), (10, 2, 20), (11, 19, 21)]), Crawl::Draining { goal: 20 });
        assert_eq!(after(&[(0, 1, 9), (10, 2, 20), (11, 20, 21)]), Crawl::Drained);
        assert_eq!(after(&[(0, 1, 9), (10, 2, 20), (11, 5, 5)]), Crawl::Drained, "the log was cut");
    }
}
