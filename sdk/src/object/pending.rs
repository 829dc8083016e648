//! The part of a step that converts work under way.
//!
//! Timers, callbacks and journals are rows, which are converted with all others. Messages pass between shards of
//! different layouts, so they have [a form of their own](wire).

pub(super) mod wire;

use serde::Serialize;

use super::json::{self, Members, Writer};
use super::machine::{Data, split};
use super::{migrate, post, rows, workflow};
use crate::{Failure, Row, codes};

/// Says how a step changes the values of timers, messages, callbacks and workflow runs.
///
/// Each conversion has a function up and one down, which must depend on nothing but the value. `None` stays as it is.
///
/// ```
/// use raft_kv_sdk::{object::Pending, prelude::*};
///
/// #[object(layout = 2, step(2, up = up, down = down, pending = pending))]
/// struct Account {
///     cash: u64,
/// }
///
/// fn up(row: &mut StoredRow) -> Result {
///     row.field("cash", |euros: u64| euros * 100)
/// }
///
/// fn down(row: &mut StoredRow) -> Result {
///     row.field("cash", |cents: u64| cents / 100)
/// }
///
/// fn pending(work: &mut Pending) {
///     work.argument("credit", "sum", |euros: u64| euros * 100, |cents| cents / 100);
///     work.unchanged("expire");
/// }
/// ```
#[non_exhaustive]
pub struct Pending {
    /// The step that is being declared: its layout, and its added type or none.
    step: (u32, &'static str),
    /// In the order of their layouts.
    pub(super) all: Vec<Conversion>,
}

/// Declares the conversions of all steps of a plugin.
pub type Declare = fn(&mut Pending);

/// The kind of value that a conversion changes.
#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Part {
    /// An argument of a method or a workflow.
    Argument,
    /// The value of a signal.
    Signal,
    /// The result of a workflow.
    Result,
    /// None: arguments or a signal keep their meaning.
    Unchanged,
    /// None: a result does.
    UnchangedResult,
}

/// Converts JSON up, or with `false` down.
type Change = Box<dyn Fn(bool, &str) -> Result<String, String>>;

#[derive(Serialize)]
pub(super) struct Conversion {
    layout: u32,
    of: &'static str,
    part: Part,
    name: &'static str,
    argument: &'static str,
    /// Tells the check that a result is converted in parents too, which SDK 0.3.0 leaves out.
    #[serde(rename = "inParents", skip_serializing_if = "std::ops::Not::not")]
    in_parents: bool,
    #[serde(skip)]
    change: Change,
}

impl Pending {
    /// Converts an argument of a timer's method, a handler, a callback or a workflow.
    pub fn argument<A: Data + 'static, B: Data + 'static>(
        &mut self,
        method: &'static str,
        name: &'static str,
        up: fn(A) -> B,
        down: fn(B) -> A,
    ) {
        self.__add(Part::Argument, [method, name], typed(up, down));
    }

    /// Converts the values of a signal that running workflows have taken, or keep.
    pub fn signal<A: Data + 'static, B: Data + 'static>(
        &mut self,
        name: &'static str,
        up: fn(A) -> B,
        down: fn(B) -> A,
    ) {
        self.__add(Part::Signal, [name, ""], typed(up, down));
    }

    /// Converts the results of a workflow's ended runs, also in the runs that await them as children. A method's result has to keep its meaning.
    pub fn result<A: Data + 'static, B: Data + 'static>(
        &mut self,
        workflow: &'static str,
        up: fn(A) -> B,
        down: fn(B) -> A,
    ) {
        self.__add(Part::Result, [workflow, ""], typed(up, down));
    }

    /// Declares that a signal, or the unconverted arguments of a method or a workflow, keep their meaning.
    pub fn unchanged(&mut self, name: &'static str) {
        self.__add(Part::Unchanged, [name, ""], Box::new(|_, json| Ok(json.to_owned())));
    }

    /// Declares that a handler or a workflow returns the same units as before.
    pub fn unchanged_result(&mut self, name: &'static str) {
        self.__add(Part::UnchangedResult, [name, ""], Box::new(|_, json| Ok(json.to_owned())));
    }

    #[doc(hidden)]
    pub fn __step(&mut self, layout: u32, of: &'static str) -> &mut Self {
        self.step = (layout, of);
        self
    }

    #[doc(hidden)]
    pub fn __add(&mut self, part: Part, [name, argument]: [&'static str; 2], change: Change) {
        let (layout, of) = self.step;
        let in_parents = part == Part::Result;
        self.all.push(Conversion { layout, of, part, name, argument, in_parents, change });
    }

    pub(super) fn of(declare: Declare) -> Self {
        let mut pending = Self { step: (0, ""), all: Vec::new() };
        declare(&mut pending);
        pending
    }
}

fn typed<A: Data + 'static, B: Data + 'static>(up: fn(A) -> B, down: fn(B) -> A) -> Change {
    Box::new(move |is_up, json| {
        let changed = match is_up {
            true => migrate::changed("it", json.as_bytes(), up),
            false => migrate::changed("it", json.as_bytes(), down),
        };
        changed
            .map(|json| String::from_utf8_lossy(&json).into_owned())
            .map_err(|error| error.message().to_owned())
    })
}

/// The steps to one layout, in one direction, for the values of one type.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    /// Those of all types. There is at least one.
    conversions: &'a [Conversion],
    of: &'a str,
    pub(super) is_up: bool,
}

impl Conversion {
    /// Whether it converts the result of a workflow, whose name begins with that of its added type.
    fn has_result_of(&self, workflow: &str) -> bool {
        // A journal shortens long names.
        self.part == Part::Result
            && json::shown(&json::qualified(self.of, self.name)) == json::shown(workflow)
    }
}

impl Pass<'_> {
    /// The higher of its two layouts.
    pub(super) fn layout(self) -> u32 {
        self.conversions[0].layout
    }

    pub(super) fn converts_child(self, workflow: &str) -> bool {
        self.conversions.iter().any(|one| one.has_result_of(workflow))
    }

    /// The result of a child of any type in the other layout.
    pub(super) fn child_result(self, workflow: &str, json: &str) -> Result<String, String> {
        match self.conversions.iter().find(|one| one.has_result_of(workflow)) {
            Some(one) => Pass { of: one.of, ..self }.value(Part::Result, [one.name, ""], json),
            None => Ok(json.to_owned()),
        }
    }

    /// A value in the other layout.
    pub(super) fn value(
        self,
        part: Part,
        [name, argument]: [&str; 2],
        json: &str,
    ) -> Result<String, String> {
        let is_meant = |one: &&Conversion| {
            (one.of, one.part, one.name, one.argument) == (self.of, part, name, argument)
        };
        let Some(one) = self.conversions.iter().find(is_meant).filter(|_| json != "null") else {
            return Ok(json.to_owned());
        };
        (one.change)(self.is_up, json).map_err(|problem| {
            let what = match part {
                Part::Argument => format!("the argument {argument} of {name}"),
                Part::Signal => format!("the signal {name:?}"),
                _ => format!("the result of {name}"),
            };
            let direction = if self.is_up { "up" } else { "down" };
            format!("`pending` of step {} cannot convert {what} {direction}: {problem}", one.layout)
        })
    }

    /// The same for the JSON object with the arguments of a method or a workflow.
    pub(super) fn arguments(self, method: &str, json: &[u8]) -> Result<Vec<u8>, String> {
        let mut converted = Writer::new("");
        for (name, value) in Members::parse(json).map_err(|error| error.to_string())?.texts() {
            let value = self.value(Part::Argument, [method, name], value)?;
            converted.name(name).map_err(|failure| failure.message)?.extend(value.bytes());
        }
        Ok(converted.finish())
    }

    /// The same for a method's name with its arguments.
    pub(super) fn call(self, command: &[u8]) -> Result<Vec<u8>, String> {
        let (method, arguments) = split(command);
        match self.conversions.iter().find(|one| one.of == self.of && one.name.as_bytes() == method)
        {
            Some(one) => Ok([method, b" ", &self.arguments(one.name, arguments)?].concat()),
            None => Ok(command.to_vec()),
        }
    }
}

/// Runs the steps to a layout on a row, if that holds work under way. A type without a step may await another's runs.
pub fn convert_pending(
    row: Row<'_>,
    layout: u32,
    is_up: bool,
    declare: Option<Declare>,
) -> Result<Option<Vec<u8>>, Failure> {
    let Some(declare) = declare else { return Ok(None) };
    let (of, page) = match (workflow::ValuePage::of(row.key, row.value), rows::type_of(row.key)) {
        (Some((of, page)), _) => (of, Some(page)),
        (None, Some(of)) => (of, None),
        (None, None) => return Ok(None),
    };
    let of = &*of;
    let (object, table, _) = rows::split(of, row.key).unwrap_or_default();
    let convert: &dyn Fn(Pass<'_>, &[u8]) -> _ = match (&*table, &page) {
        (_, Some(page)) => &|pass, row| page.convert(pass, row),
        (rows::CALLS, _) => &post::convert_timer,
        (rows::CALLBACKS, _) => &|pass, command| pass.call(command),
        (rows::JOURNALS, _) => &workflow::convert_journal,
        _ => return Ok(None),
    };
    let mut conversions = Pending::of(declare).all;
    conversions.retain(|one| {
        one.layout == layout
            && (one.of == of || one.part == Part::Result)
            && !matches!(one.part, Part::Unchanged | Part::UnchangedResult)
    });
    if conversions.is_empty() {
        return Ok(None);
    }
    let value =
        convert(Pass { conversions: &conversions, of, is_up }, row.value).map_err(|problem| {
            let noun = if of.is_empty() { "key" } else { of };
            let owner = match page {
                Some(_) => "a long run".to_owned(),
                None => format!("{noun} {:?}", json::shown(&object)),
            };
            Failure::new(codes::NO_MIGRATION, format!("{owner}: {problem}"))
        })?;
    Ok(Some(value).filter(|value| value != row.value))
}
