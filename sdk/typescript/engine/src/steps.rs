//! The steps between layouts. The SDK takes plain functions, so there is one for each place and direction.

use raft_kv_sdk::object::__private::{convert, row_parts};
use raft_kv_sdk::object::{Error, ErrorKind, StoredRow};
use raft_kv_sdk::{Failure, Layout, Row, Step};

use crate::host::{self, Phase};
use crate::{program, script};

macro_rules! steps {
    ($($place:literal)*) => { [$(step::<$place>),*] };
}

/// `MAX_STEPS` in `../src/steps.ts` is their number.
const STEPS: [fn(&program::Step) -> Step; 16] = steps!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);

pub fn layout(number: u32, steps: &[program::Step]) -> Layout {
    Layout::new(
        number,
        Vec::from_iter(steps.iter().zip(STEPS).map(|(step, make)| make(step))).leak(),
    )
}

fn step<const PLACE: usize>(declared: &program::Step) -> Step {
    let make = if declared.gradual { Step::gradual } else { Step::by_rows };
    make(declared.layout, converted::<PLACE, true>, converted::<PLACE, false>)
}

fn converted<const PLACE: usize, const UP: bool>(row: Row<'_>) -> Result<Option<Vec<u8>>, Failure> {
    convert(row, (|row| run(PLACE, UP, row), &label(PLACE, UP)), None)
}

fn label(place: usize, is_up: bool) -> String {
    format!("`{}` of step {}", if is_up { "up" } else { "down" }, program::get().steps[place])
}

fn run(place: usize, is_up: bool, row: &mut StoredRow) -> Result<(), Error> {
    let key = row.key().to_owned();
    let (table, value) = row_parts(row);
    let arguments = (place, is_up, key, table, &*String::from_utf8_lossy(value));
    // A gradual step also runs when a method reads an old row.
    let answer: Vec<String> = host::during(Phase::Step, || script::hook("step", arguments));
    match <[String; 2]>::try_from(answer).expect("a step gives a problem and a value") {
        [problem, converted] if problem.is_empty() => *value = converted.into_bytes(),
        [problem, _] => return Err(Error::new(ErrorKind::Internal, problem)),
    }
    Ok(())
}
