//! Numbered data layouts, and the steps between them.

use crate::gradual::{self, Converting, Marker};
use crate::machine::request_value;
use crate::{Context, ConvertFn, Failure, Migration, Response, Row, Wake, codes};

/// Rewrites the rows of one slot. A failure refuses the switch for the whole shard.
pub type StepFn = fn(&Context<'_>) -> Result<(), Failure>;

/// Converts another plugin's rows of one slot to the present layout.
pub type TakeoverFn = fn(&Context<'_>, &Migration<'_>) -> Result<(), Failure>;

/// The form in which a plugin stores its data: a number, and the steps that lead to it.
///
/// A switch between two versions runs exactly the steps between their layouts, in order, on each slot
/// that has data. Between versions of one layout nothing runs. A plugin that names no layout counts as
/// layout 1. One that names a layout requires a cluster at feature level 3.
///
/// ```
/// use raft_kv_sdk::{Context, Failure, Layout, Step, storage::Counter};
/// # use raft_kv_sdk::{QueryContext, Response, StateMachine};
/// # struct Shop;
/// # impl StateMachine for Shop {
/// #     fn apply(_: &Context<'_>, _: &[u8]) -> Result<Response, Failure> { Ok(Response::empty()) }
/// #     fn query(_: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> { Ok(Response::empty()) }
/// # }
///
/// const PRICE: Counter = Counter::new("price");
/// pub const LAYOUT: Layout = Layout::new(2, &[Step::new(2, to_cents, to_euros)]);
///
/// fn to_cents(context: &Context<'_>) -> Result<(), Failure> {
///     PRICE.set(context, PRICE.get(context)? * 100)
/// }
///
/// fn to_euros(context: &Context<'_>) -> Result<(), Failure> {
///     PRICE.set(context, PRICE.get(context)? / 100)
/// }
///
/// raft_kv_sdk::plugin!(Shop, name: "shop", layout: LAYOUT);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub(crate) number: u32,
    steps: &'static [Step],
    pub(crate) takeovers: &'static [(&'static str, TakeoverFn)],
}

/// The change between a [`Layout`] and the one before it.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    layout: u32,
    change: Change,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Atomic {
        up: StepFn,
        down: StepFn,
    },
    Rows {
        up: ConvertFn,
        down: ConvertFn,
        /// None unless `up` is gradual.
        begin: Option<BeginFn>,
    },
}

/// A pointer, so that a module imports `wake_at` only if it has a gradual step.
type BeginFn = fn(&Context<'_>, u32) -> Result<(), Failure>;

impl Step {
    /// `up` turns layout `layout - 1` into `layout`, and `down` undoes that. The `down` of a step that
    /// cannot be undone returns a failure.
    #[must_use]
    pub const fn new(layout: u32, up: StepFn, down: StepFn) -> Self {
        Self { layout, change: Change::Atomic { up, down } }
    }

    /// A step for slots of any size: `up` converts the values row by row, in the background. Keys stay as
    /// they are. It requires `plugin!(Machine, wake, ..)`, and [`Timers`](crate::Timers) or an
    /// `impl Wake for Machine {}`.
    ///
    /// From the switch on, the plugin sees only the new layout: a row that is still old is converted
    /// when it is read. Until a slot is done,
    ///
    /// - a further change of the layout is refused;
    /// - the empty key is reserved, and a value has 16 bytes less room;
    /// - a row for which `up` fails stops the conversion and panics its readers. Overwrite or delete it,
    ///   roll back, or activate a version with the same layout and a corrected `up`.
    ///
    /// `down` runs within the switch, or in the background before it if the shard is too large for that.
    /// `up` runs within the switch if a later step follows in it.
    ///
    /// ```
    /// use raft_kv_sdk::{Failure, Layout, Step, storage::Map};
    ///
    /// const PRICES: Map<String, u64> = Map::per_key("prices");
    /// const LAYOUT: Layout = Layout::new(2, &[Step::gradual(
    ///     2,
    ///     |row| PRICES.convert(row, |euros: u32| Ok(u64::from(euros) * 100)),
    ///     |_| Err(Failure::new(1, "cents would be lost")),
    /// )]);
    /// ```
    #[must_use]
    pub const fn gradual(layout: u32, up: ConvertFn, down: ConvertFn) -> Self {
        Self { layout, change: Change::Rows { up, down, begin: Some(gradual::begin) } }
    }

    /// An object's step that is not gradual: `up` runs within the switch.
    #[doc(hidden)]
    #[must_use]
    pub const fn by_rows(layout: u32, up: ConvertFn, down: ConvertFn) -> Self {
        Self { layout, change: Change::Rows { up, down, begin: None } }
    }

    /// Runs the step for a module whose own layout is `newest`.
    fn up(&self, context: &Context<'_>, newest: u32) -> Result<(), Failure> {
        let layouts = [self.layout - 1, self.layout];
        match self.change {
            Change::Atomic { up, .. } => up(context),
            Change::Rows { begin: Some(begin), .. } if self.layout == newest => {
                begin(context, newest)
            }
            Change::Rows { up, begin: None, .. } => {
                gradual::convert_at_once(context, up, layouts, "mark the step as `gradual`")
            }
            Change::Rows { up, .. } => {
                let advice = format!("activate a version with layout {} first", self.layout);
                gradual::convert_at_once(context, up, layouts, &advice)
            }
        }
    }

    fn down(&self, context: &Context<'_>) -> Result<(), Failure> {
        match self.change {
            Change::Atomic { down, .. } => down(context),
            Change::Rows { down, .. } => {
                let advice =
                    "go back one layout at a time, or release the old form as a new layout";
                gradual::convert_at_once(context, down, [self.layout, self.layout - 1], advice)
            }
        }
    }
}

impl Layout {
    /// Layout `number`, from 1, with its steps in rising order. The oldest steps may be left out once
    /// no shard needs them.
    ///
    /// # Panics
    /// If the steps have a gap or do not end at `number`. In a constant, that is a compile error.
    #[must_use]
    pub const fn new(number: u32, steps: &'static [Step]) -> Self {
        assert!(steps.len() < number as usize, "layouts count from 1, and steps from 2");
        let mut back = 0;
        while back < steps.len() {
            assert!(
                steps[steps.len() - 1 - back].layout == number - back as u32,
                "steps must rise by one, and the last must have the number of the layout"
            );
            back += 1;
        }
        Self { number, steps, takeovers: &[] }
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn __number(&self) -> u32 {
        self.number
    }

    /// Names up to 16 other plugins whose data this one accepts, each with its conversion:
    /// `.takes_over(&[("kv", from_kv)])`. A shard with data of any other plugin refuses this one.
    #[must_use]
    pub const fn takes_over(self, takeovers: &'static [(&'static str, TakeoverFn)]) -> Self {
        Self { takeovers, ..self }
    }

    /// Migrates one slot according to the host's `migrate` request.
    pub(crate) fn migrate(&self, context: &Context<'_>, request: &[u8]) -> Result<(), Failure> {
        let unknown = || Failure::new(codes::MALFORMED, "the host's request to migrate is unknown");
        let migration = Migration::parse(request).ok_or_else(unknown)?;
        if migration.is_upgrade
            && let Some(marker) = Marker::load(context)
        {
            return Err(marker.refusal(context, "try again when that has finished"));
        }
        if migration.from_name != migration.to_name {
            return self.takeover(migration.from_name)?(context, &migration);
        }
        let layout = |key| request_value(request, key)?.parse::<u32>().ok();
        let (from, to) = layout("from-layout").zip(layout("to-layout")).ok_or_else(unknown)?;
        let from = match self.converting(context)? {
            Some(converting) => gradual::retreat::finish(context, converting, to)?,
            None => from,
        };
        // At most one of the two ranges has anything in it.
        (from..to).try_for_each(|lower| self.step_after(lower)?.up(context, self.number))?;
        (to..from).rev().try_for_each(|lower| self.step_after(lower)?.down(context))
    }

    /// Makes the context of a command or query show this layout, if the slot is still being converted.
    pub(crate) fn prepare(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        #[cfg(feature = "objects")]
        context.set_layout(self.number);
        if let Some(converting) = self.converting(context)? {
            context.set_view(converting);
        }
        Ok(())
    }

    /// Gives a wake to the slot's conversion, or else to the plugin.
    pub(crate) fn wake<M: Wake>(
        &self,
        context: &mut Context<'_>,
        payload: &[u8],
    ) -> Result<Response, Failure> {
        #[cfg(feature = "objects")]
        context.set_layout(self.number);
        let converting = self.converting(context)?;
        if let Some(request) = gradual::retreat::Request::parse(payload) {
            return request.run(context, *self, converting).map(|()| Response::empty());
        }
        match converting {
            Some(converting) => gradual::wake::<M>(context, converting, payload),
            None => M::__dispatch(context, payload),
        }
    }

    pub(crate) const fn has_gradual_step(&self) -> bool {
        let mut steps = self.steps;
        while let [
            Step { change: Change::Atomic { .. } | Change::Rows { begin: None, .. }, .. },
            rest @ ..,
        ] = steps
        {
            steps = rest;
        }
        !steps.is_empty()
    }

    /// The slot's unfinished conversion. A layout without a gradual step has to look too: no migration
    /// runs before a version that has dropped the step but kept the number.
    fn converting(&self, context: &Context<'_>) -> Result<Option<Converting>, Failure> {
        if self.number == 1 {
            return Ok(None);
        }
        let Some(marker) = Marker::load(context) else { return Ok(None) };
        match self.steps.last() {
            Some(&Step { layout, change: Change::Rows { .. } }) if layout == marker.layout => {
                Ok(Some(Converting { marker, layout: *self }))
            }
            _ => {
                Err(marker.refusal(context, "activate a version that ends with that gradual step"))
            }
        }
    }

    /// The `up` and `down` from a layout to the next, if they convert one row at a time.
    pub(crate) fn row_step(&self, lower: u32) -> Result<(ConvertFn, ConvertFn), Failure> {
        match self.step_after(lower)?.change {
            Change::Rows { up, down, .. } => Ok((up, down)),
            Change::Atomic { .. } => {
                Err(Failure::new(codes::NO_MIGRATION, "the step is not gradual"))
            }
        }
    }

    /// A row's value in another layout; `None` if it stays as it is.
    pub(crate) fn convert(
        &self,
        row: Row<'_>,
        from: u32,
        to: u32,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut converted = None;
        for lower in (from..to).chain((to..from).rev()) {
            let (up, down) = self.row_step(lower)?;
            let row = Row { value: converted.as_deref().unwrap_or(row.value), ..row };
            let (step, layouts) =
                if from < to { (up, [lower, lower + 1]) } else { (down, [lower + 1, lower]) };
            converted = gradual::convert(step, layouts, row)?.or(converted);
        }
        Ok(converted)
    }

    fn step_after(&self, lower: u32) -> Result<&Step, Failure> {
        let upper = lower + 1;
        self.steps.iter().find(|step| step.layout == upper).ok_or_else(|| {
            let message = format!(
                "there is no step between layouts {lower} and {upper}: go through a version that has it"
            );
            Failure::new(codes::NO_MIGRATION, message)
        })
    }

    fn takeover(&self, plugin: &str) -> Result<TakeoverFn, Failure> {
        let found = self.takeovers.iter().find(|(name, _)| *name == plugin);
        found.map(|(_, convert)| *convert).ok_or_else(|| {
            Failure::new(codes::NO_MIGRATION, format!("the layout takes over no data of {plugin}"))
        })
    }
}
