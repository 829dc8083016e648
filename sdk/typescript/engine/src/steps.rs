//! The steps between layouts. The SDK takes plain functions, so there is one for each place and direction.

use raft_kv_sdk::object::__private::{Declare, convert, convert_pending, row_parts, row_type};
use raft_kv_sdk::object::{Error, ErrorKind, StoredRow};
use raft_kv_sdk::{Failure, Layout, Row, Step};
use rquickjs::function::IntoArgs;

use crate::host::{self, Phase};
use crate::{program, script};

macro_rules! steps {
    ($($place:literal)*) => { [$(step::<$place>),*] };
}

/// `MAX_STEPS` in `../src/steps.ts` is their number.
const STEPS: [fn(&program::Step) -> Step; 16] = steps!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);

/// The steps of all types to one layout are one step of the SDK.
pub fn layout(number: u32, steps: &[program::Step]) -> Layout {
    let layouts = steps.chunk_by(|one, next| one.layout == next.layout);
    Layout::new(number, Vec::from_iter(layouts.zip(STEPS).map(|(all, make)| make(&all[0]))).leak())
}

fn step<const PLACE: usize>(declared: &program::Step) -> Step {
    let make = if declared.gradual { Step::gradual } else { Step::by_rows };
    make(declared.layout, converted::<PLACE, true>, converted::<PLACE, false>)
}

fn converted<const PLACE: usize, const UP: bool>(row: Row<'_>) -> Result<Option<Vec<u8>>, Failure> {
    convert_any(row, PLACE, UP, |row| run(PLACE, UP, row))
}

/// The steps to the layout at this place, each with its own place in the declaration.
fn steps_at(place: usize) -> impl Iterator<Item = (usize, &'static program::Step)> {
    let steps = &program::get().steps;
    steps
        .iter()
        .enumerate()
        .filter(move |(_, step)| (step.layout - steps[0].layout) as usize == place)
}

/// Converts a row by the step of its type, if that has one.
fn convert_any(
    row: Row<'_>,
    place: usize,
    is_up: bool,
    run: fn(&mut StoredRow) -> Result<(), Error>,
) -> Result<Option<Vec<u8>>, Failure> {
    let converted = steps_at(place).find_map(|(_, step)| {
        let label = format!("`{}` of step {}", if is_up { "up" } else { "down" }, step.layout);
        convert(row, &step.of, (run, &label), None).transpose()
    });
    let layout = program::get().steps[0].layout + place as u32;
    converted.map_or_else(|| convert_pending(row, layout, is_up, pending()), |row| row.map(Some))
}

fn run(place: usize, is_up: bool, row: &mut StoredRow) -> Result<(), Error> {
    let found = steps_at(place).find(|(_, step)| step.of == row_type(row));
    let (place, _) = found.expect("the SDK gives a step only the rows of its type");
    let key = row.key().to_owned();
    let (table, value) = row_parts(row);
    let arguments = (place, is_up, key, table, &*String::from_utf8_lossy(value));
    let converted =
        hook("step", arguments).map_err(|problem| Error::new(ErrorKind::Internal, problem))?;
    *value = converted.into_bytes();
    Ok(())
}

/// The steps' conversions of work under way, if they have any.
pub fn pending() -> Option<Declare> {
    let declare: Declare = |work| {
        for (place, one) in program::get().pending.iter().enumerate() {
            let change =
                move |is_up: bool, json: &str| hook("convertPending", (place, is_up, json));
            work.__step(one.layout, &one.of).__add(
                one.part,
                [&one.name, &one.argument],
                Box::new(change),
            );
        }
    };
    (!program::get().pending.is_empty()).then_some(declare)
}

/// A step also runs within a method, which reads an old row or sends a message.
fn hook(name: &str, arguments: impl IntoArgs<'static>) -> Result<String, String> {
    let answer: Vec<String> = host::during(Phase::Step, || script::hook(name, arguments));
    let [problem, value] =
        <[String; 2]>::try_from(answer).expect("a step gives a problem and a value");
    if problem.is_empty() { Ok(value) } else { Err(problem) }
}
