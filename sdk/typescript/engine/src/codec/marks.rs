//! Shows that a value was not changed since it was read or written, without a copy of it.

use super::{Plan, time_of};
use crate::js::{Atom, Js};

/// A fact about one object within the value.
#[repr(u8)]
pub(super) enum Mark {
    Member(Atom, Js, Js),
    Time(Js, f64),
    Names(Vec<Atom>, Js),
    Count(usize, Js),
    /// It always counts as touched.
    Unknown,
}

pub struct Marks(pub(super) Vec<Mark>);

impl Marks {
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Those of a value for which its own plan gave up.
    pub fn of(value: &Js) -> Self {
        let mut marks = Self::new();
        note_all(&mut Some(&mut marks), value);
        marks
    }

    /// It may deny that although the value is equal.
    pub fn is_untouched(&self) -> bool {
        self.0.iter().all(|mark| match mark {
            Mark::Member(name, object, value) => object.own(name).is_some_and(|now| now.is(value)),
            Mark::Time(date, ms) => time_of(date) == Some(*ms),
            Mark::Names(names, object) => object.names() == *names,
            Mark::Count(count, object) => object.names().len() == *count,
            Mark::Unknown => false,
        })
    }
}

/// Notes all of a part that the library has converted.
pub(super) fn note_all(marks: &mut Option<&mut Marks>, value: &Js) {
    if let Some(marks) = marks
        && Plan::Any.write(value, Some(marks)).is_none()
    {
        marks.0.push(Mark::Unknown);
    }
}

#[inline(always)]
pub(super) fn note(marks: &mut Option<&mut Marks>, mark: impl FnOnce() -> Mark) {
    if let Some(marks) = marks {
        marks.0.push(mark());
    }
}
