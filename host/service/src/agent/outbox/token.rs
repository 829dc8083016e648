//! The token that the SDK gives the letters of a workflow run: `TYPE/wID/STEP/NAME`.

pub(super) struct StepToken<'a> {
    /// Empty for the main type.
    pub(super) object_type: &'a str,
    /// Counted from 0. The letter of a turn has a number that no step has.
    pub(super) step: usize,
    /// The run's name.
    pub(super) name: &'a str,
}

impl<'a> StepToken<'a> {
    /// `None` for the token of an ordinary callback.
    pub(super) fn of(token: &'a [u8]) -> Option<Self> {
        let mut parts = str::from_utf8(token).ok()?.splitn(4, '/');
        let object_type = parts.next()?;
        parts.next()?.strip_prefix('w')?.parse::<u64>().ok()?;
        Some(StepToken { object_type, step: parts.next()?.parse().ok()?, name: parts.next()? })
    }
}
