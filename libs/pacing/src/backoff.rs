//! The pauses between the attempts of a call, for clients and nodes alike.

use std::time::Duration;

use tokio::time::sleep;

/// Pauses that double after each attempt, up to a limit.
#[derive(Clone, Debug)]
pub struct Backoff {
    shortest: Duration,
    longest: Duration,
    pause: Duration,
}

impl Backoff {
    /// Pauses that grow from `shortest` to `longest`.
    ///
    /// # Panics
    /// If `shortest` is longer than `longest`.
    pub fn new(shortest: Duration, longest: Duration) -> Self {
        assert!(shortest <= longest, "the shortest pause is longer than the longest");
        Self { shortest, longest, pause: shortest }
    }

    /// Pauses that do not grow.
    pub fn constant(pause: Duration) -> Self {
        Self::new(pause, pause)
    }

    /// Puts a pause of zero before the shortest one.
    #[must_use]
    pub fn immediate_at_first(self) -> Self {
        Self { pause: Duration::ZERO, ..self }
    }

    /// The pause before the next attempt.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// The pause after `steps` more calls of [`Backoff::advance`].
    pub fn pause_after(&self, steps: u32) -> Duration {
        let mut later = self.clone();
        for _ in 0..steps {
            if later.pause == later.longest {
                break;
            }
            later.advance();
        }
        later.pause
    }

    /// Moves on to the next longer pause.
    pub fn advance(&mut self) {
        self.pause = self.pause.saturating_mul(2).clamp(self.shortest, self.longest);
    }

    /// Returns to the shortest pause.
    pub fn reset(&mut self) {
        self.pause = self.shortest;
    }

    /// Sleeps for the pause, and advances.
    pub async fn wait(&mut self) {
        sleep(self.pause).await;
        self.advance();
    }

    /// Between half of a pause and all of it, so that callers that failed together retry apart.
    pub fn jitter(pause: Duration) -> Duration {
        pause.mul_f64(rand::random_range(0.5..1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn pauses_double_up_to_the_limit_until_they_are_reset() {
        let mut backoff = Backoff::new(ms(5), ms(30)).immediate_at_first();
        assert_eq!(backoff.pause_after(2), ms(10));
        assert_eq!(backoff.pause_after(u32::MAX), ms(30));
        for expected in [0, 5, 10, 20, 30, 30] {
            assert_eq!(backoff.pause(), ms(expected));
            backoff.advance();
        }
        backoff.reset();
        assert_eq!(backoff.pause(), ms(5));
    }

    #[test]
    fn jitter_takes_off_at_most_half_of_a_pause() {
        assert!((0..100).all(|_| (ms(50)..=ms(100)).contains(&Backoff::jitter(ms(100)))));
    }
}
