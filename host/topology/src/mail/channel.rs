//! What a courier knows of one channel, in memory that does not grow with its letters.

use std::ops::Range;

use raft_lite::planted;

/// The numbers that a channel lists. Beyond them it knows only their range.
const LISTED: usize = 32;

/// The rows to read for a channel's oldest letters. Some may be gone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Window {
    pub range: Range<u64>,
    /// All numbers of the channel within the range, if they are known: that saves a scan.
    pub listed: Option<Vec<u64>>,
}

/// Invariant: each of the channel's letters below its window is settled.
#[derive(Clone, Debug)]
pub struct Channel(Window);

impl Channel {
    /// A channel that was empty until this letter was sent.
    pub fn of_letter(number: u64) -> Self {
        Channel(Window { range: number..number + 1, listed: Some(vec![number]) })
    }

    /// A channel that was found in storage with its oldest letter, while its head's newest was `last`.
    pub fn found(oldest: u64, last: u64) -> Self {
        Channel(Window { range: oldest..last.max(oldest) + 1, listed: None })
    }

    /// Takes note of a letter that was sent. None may be left out.
    pub fn note_sent(&mut self, number: u64) {
        let Window { range, listed } = &mut self.0;
        if number >= range.end {
            range.end = number + 1;
            match listed {
                Some(numbers) if numbers.len() < LISTED => numbers.push(number),
                _ => *listed = None,
            }
        }
    }

    pub fn window(&self) -> Window {
        self.0.clone()
    }

    /// Ends an attempt with the letters below `tried`, of which those below `settled` are gone.
    pub fn note_attempt(&mut self, settled: u64, tried: u64) {
        let start = if planted("window overtakes an unsettled one") { tried } else { settled };
        self.0.range.start = self.0.range.start.max(start);
        if let Some(numbers) = &mut self.0.listed {
            numbers.retain(|number| *number >= start);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.range.is_empty()
    }
}
