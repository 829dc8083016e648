//! A letter at its target.

use bytes::Bytes;
use prost::Message;
use raft_lite::planted;

use super::{
    Deliver, Hold, Host, Letter, MAX_ANSWER_BYTES, MAX_STEP_ANSWER_BYTES, Outcome, Receipt, Run,
    WINDOW, keys::mark_key, origin_of_message, rows::Mark, seen::Seen,
};

/// No further letter runs once a mark keeps this many bytes of outcomes.
const KEPT_BYTES: usize = 64 << 10;
/// The longest answer of a handler that reaches a workflow's step below feature level 6.
const LEVEL_5_STEP_ANSWER_BYTES: usize = 256 << 10;

impl Deliver {
    /// The order for a channel's oldest letters, which must have one target slot. It takes those of the first
    /// one's stream, so an older stream goes first.
    pub fn of(letters: &[Letter], source: &str) -> Option<Self> {
        let first = letters.first()?;
        let for_target = |letter: &Letter| Letter {
            number: letter.number,
            key: letter.key.clone(),
            payload: letter.payload.clone(),
            from: letter.from.clone(),
            token: match letter.is_step || letter.token.is_empty() {
                true => letter.token.clone(),
                false => Bytes::from_static(&[1]),
            },
            is_step: letter.is_step,
            trace: letter.trace.clone(),
            hops: letter.hops,
            idempotency_key: letter.idempotency_key.clone(),
            ..Letter::default()
        };
        let letters = letters.iter().take_while(|letter| letter.stream == first.stream);
        Some(Deliver {
            stream: first.stream.clone(),
            channel: first.channel().into(),
            source: source.to_owned(),
            floor: first.number,
            letters: letters.take(WINDOW).map(for_target).collect(),
            ..Deliver::default()
        })
    }

    /// The order that frees the outcomes up to a letter that is settled.
    pub fn release(settled: &Letter) -> Self {
        let (stream, channel) = (settled.stream.to_vec().into(), settled.channel().into());
        let floor = if planted("release names no letter") { u64::MAX } else { settled.number + 1 };
        Deliver { stream, channel, floor, ..Deliver::default() }
    }

    pub(super) fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        let key = mark_key(&self.stream, &self.channel);
        let mut mark: Mark = host.read(&key)?.unwrap_or_default();
        let before = (mark.last, mark.outcomes.len());
        mark.outcomes.retain(|number, _| *number >= self.floor);
        let mut kept_bytes: usize = mark.outcomes.values().map(|kept| kept.data.len()).sum();
        let mut receipt = Receipt::default();
        for letter in &self.letters {
            if letter.number <= mark.last {
                receipt.outcomes.push(mark.recall(letter.number));
                continue;
            }
            if !host.has_room() || kept_bytes >= KEPT_BYTES || mark.outcomes.len() >= WINDOW {
                break;
            }
            let outcome = match self.run(host, letter)? {
                Ok(outcome) => outcome,
                Err(hold) => {
                    receipt.hold = Some(hold);
                    break;
                }
            };
            kept_bytes += outcome.data.len();
            mark.last = letter.number;
            mark.outcomes.insert(letter.number, outcome.clone());
            receipt.outcomes.push(outcome);
        }
        if before != (mark.last, mark.outcomes.len()) {
            host.set(&key, Some(&mark.encode_to_vec()));
        }
        Ok(receipt)
    }

    fn run<H: Host>(
        &self,
        host: &mut H,
        letter: &Letter,
    ) -> Result<Result<Outcome, Hold>, H::Error> {
        let is_foreign = !self.source.is_empty();
        let seen = if is_foreign { Seen::read(host, &letter.idempotency_key)? } else { None };
        if seen.as_ref().is_some_and(Seen::is_repeat) {
            return Ok(Ok(Outcome::answer_not_kept()));
        }
        let call = Run {
            key: letter.key.clone(),
            payload: letter.payload.clone(),
            origin: origin_of_message(&self.source, &letter.from),
            hops: letter.hops.saturating_add(1),
            cause: letter.cause(b'h', &self.stream),
            token: if letter.is_step { letter.token.clone() } else { Bytes::new() },
            trace: letter.trace.clone(),
            reports: false,
        };
        let most_bytes = match letter.is_step {
            true if self.keeps_long_answers => MAX_STEP_ANSWER_BYTES,
            true => LEVEL_5_STEP_ANSWER_BYTES,
            false => MAX_ANSWER_BYTES,
        };
        let result = host.run(call)?;
        if let Some(seen) = seen.filter(|_| result.is_ok()) {
            seen.add(host);
        }
        Ok(match result {
            Ok(_) if letter.token.is_empty() => Ok(Outcome::default()),
            Ok(answer) if answer.len() > most_bytes => Ok(Outcome::answer_not_kept()),
            Ok(answer) => Ok(Outcome::done(answer)),
            Err(failure) => match Hold::of(host, letter.number, &failure, self.finality.as_ref()) {
                Some(hold) => Err(hold),
                None => Ok(Outcome::refused(failure.code, failure.message)),
            },
        })
    }
}

impl Mark {
    fn recall(&self, number: u64) -> Outcome {
        match self.outcomes.get(&number) {
            _ if planted("repeated letter counts as done") => Outcome::default(),
            Some(outcome) => outcome.clone(),
            None => Outcome::unknown("it had ended before its sender was restored"),
        }
    }
}
