//! Finds the waiting messages and dead letters that a version's handlers cannot take.

use std::{ops::ControlFlow, time::Instant};

use prost::Message;
use raft_kv_interface::{FindingKind, Holder, Interface};
use raft_kv_storage::ReadView;
use raft_kv_topology::mail::{DEAD_LETTERS, DeadLetter, HEAD_KEY, Letter, OUTBOX, Scope};

use super::{
    AnyError, ExecutorPool, Switch, findings::Findings, page::Converter, plan::layout,
    sample::excerpt, sdk_rows::is_same_call,
};

pub(super) struct LetterChecker<'a> {
    pub(super) switch: &'a Switch<'a>,
    pub(super) executors: &'a ExecutorPool,
    pub(super) view: &'a ReadView,
    /// The version whose misfits are no news.
    pub(super) known: Option<&'a Interface>,
    pub(super) new: &'a Interface,
    pub(super) are_dead: bool,
}

impl LetterChecker<'_> {
    /// Goes on from the place in `found`, and says whether it got to the last letter.
    pub(super) fn run(&self, found: &mut Findings, deadline: Instant) -> Result<bool, AnyError> {
        let [first, end] = if self.are_dead { DEAD_LETTERS } else { OUTBOX };
        for slot in self.switch.record.slots.iter().flat_map(|range| range.slots()) {
            if !found.enter(slot) || self.view.mail_row(slot, HEAD_KEY)?.is_none() {
                continue;
            }
            let (start, mut is_cut, mut checked) =
                (first.max(&found.start).to_vec(), false, Ok(()));
            self.view.scan_mail(slot, &start, Some(end), &mut |key, row| {
                checked = self.check(row, found);
                (found.start, is_cut) =
                    ([key, &[0]].concat(), checked.is_err() || Instant::now() > deadline);
                if is_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            if is_cut {
                return checked.map(|()| false);
            }
        }
        Ok(true)
    }

    fn check(&self, row: &[u8], found: &mut Findings) -> Result<(), AnyError> {
        let (noun, letter) = match self.are_dead {
            // The retry of a failed callback does not send the letter again.
            true => {
                let dead =
                    DeadLetter::decode(row).ok().filter(|dead| dead.callback_error.is_none());
                ("dead letters", dead.map(|dead| dead.letter))
            }
            false => ("messages under way", Letter::decode(row).ok()),
        };
        let Some(Letter { payload, from, key, .. }) =
            letter.filter(|it| it.to.scope() == Scope::Own)
        else {
            return Ok(());
        };
        let example = || format!("from \"{}\" to \"{}\"", excerpt(&from, 0), excerpt(&key, 0));
        // The SDK's own, between a run and its child.
        if payload.starts_with(b"$") {
            let refuses = |version: &Interface| version.refuses_result(&payload);
            if refuses(self.new) && !self.known.is_some_and(refuses) {
                let line = format!("{noun} would fail to give a child's result to its parent");
                found.count(FindingKind::Message, &line, example);
            }
        } else if self.known.is_none_or(|known| known.refused_message(&payload).is_none())
            && let Some((kind, problem)) = self.problem(&payload)?
        {
            let method = payload.split(|byte| *byte == b' ').next().unwrap_or_default();
            found.count(kind, &format!("{noun} would {problem} {}", excerpt(method, 0)), example);
        }
        Ok(())
    }

    fn problem(&self, payload: &[u8]) -> Result<Option<(FindingKind, &str)>, AnyError> {
        let (refused, to) = (Some((FindingKind::Message, "fail to call")), self.switch.to);
        if self.new.refused_message(payload).is_some() {
            return Ok(refused);
        }
        let is_upgrade = layout(self.switch.from) < layout(to);
        let Some((older, added, call)) =
            is_upgrade.then(|| self.new.converted_message(payload)).flatten()
        else {
            return Ok(None);
        };
        let mut converter = Converter::new(self.switch, self.executors);
        let fits = |call: &Vec<u8>| {
            self.new
                .stored_as(added)
                .is_some_and(|of| of.unreadable(Holder::Timer, call).is_empty())
        };
        let Some(arrived) =
            converter.convert_call(to, [older, layout(to)], added, call.as_bytes())?.filter(fits)
        else {
            return Ok(refused);
        };
        let returned = converter.convert_call(to, [layout(to), older], added, &arrived)?;
        let is_kept = returned.is_some_and(|returned| is_same_call(&returned, call.as_bytes()));
        Ok((!is_kept).then_some((FindingKind::Loss, "lose values on their way to")))
    }
}
