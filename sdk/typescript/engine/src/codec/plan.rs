//! A type as the engine sees it: `Plan` in `../../src/plans.ts`.

use std::cell::{OnceCell, RefCell};

use super::MAX_SAFE_INTEGER;
use crate::js::{Atom, Js, Result};

type Definition = &'static OnceCell<Plan>;

thread_local! {
    static PLANS: RefCell<Vec<&'static Plan>> = const { RefCell::new(Vec::new()) };
    static DEFINITIONS: RefCell<Vec<Definition>> = const { RefCell::new(Vec::new()) };
}

#[repr(u8)]
pub enum Plan {
    /// Always gives up.
    Unplanned,
    Any,
    Boolean,
    Double,
    Int64,
    Uint32,
    Text,
    Uuid,
    Time,
    /// Each with its JSON.
    Constants(Vec<(Js, String)>),
    /// With the values that `undefined` and `null` become.
    Optional(Box<Self>, [Js; 2]),
    Array(Box<Self>),
    Tuple(Vec<Self>),
    Record(Box<Self>),
    Object(Vec<Member>),
    /// Objects by the value of one member.
    Tagged(Atom, Vec<(Js, Self)>),
    /// Any alternative that fits gives the same, and at most one looks into an object or an array.
    Either(Vec<Self>),
    Defined(Definition),
    /// A part that the library reads and writes. Its functions give `undefined` to give up.
    Checked {
        read: Js,
        write: Js,
    },
}

pub struct Member {
    pub name: Atom,
    /// `"name":`
    pub label: String,
    pub plan: Plan,
}

impl Plan {
    fn new(plan: Js) -> Result<Self> {
        let parts = plan.items(Ok)?;
        let inner = || Self::new(parts[1].clone()).map(Box::new);
        let part = |list: &Js, place| list.get(&Atom::index(place));
        Ok(match &*parts[0].text() {
            "any" => Self::Any,
            "boolean" => Self::Boolean,
            "double" => Self::Double,
            "int64" => Self::Int64,
            "uint32" => Self::Uint32,
            "string" => Self::Text,
            "uuid" => Self::Uuid,
            "date-time" => Self::Time,
            "constants" => {
                Self::Constants(parts[1].items(|one| Ok((part(&one, 0)?, part(&one, 1)?.text())))?)
            }
            "optional" => Self::Optional(inner()?, [parts[2].clone(), parts[3].clone()]),
            "array" => Self::Array(inner()?),
            "tuple" => Self::Tuple(parts[1].items(Self::new)?),
            "record" => Self::Record(inner()?),
            "object" => Self::Object(parts[1].items(|one| {
                let (name, label) = (Atom::of(&part(&one, 0)?), part(&one, 1)?.text());
                Ok(Member { name, label, plan: Self::new(part(&one, 2)?)? })
            })?),
            "tagged" => Self::Tagged(
                Atom::of(&parts[1]),
                parts[2].items(|one| Ok((part(&one, 0)?, Self::new(part(&one, 1)?)?)))?,
            ),
            "either" => Self::Either(parts[1].items(Self::new)?),
            "defined" => Self::Defined(definition(parts[1].place())),
            "checked" => Self::Checked { read: parts[1].clone(), write: parts[2].clone() },
            _ => Self::Unplanned,
        })
    }

    /// The plan for which `register` gave this number.
    pub fn at(place: &Js) -> &'static Self {
        PLANS.with_borrow(|plans| plans[place.place()])
    }

    /// The value that `undefined` or `null` becomes.
    pub fn absent(&self, given: &Js) -> Option<Js> {
        match self {
            Self::Any => Some(given.clone()),
            Self::Optional(_, values) => Some(values[usize::from(!given.is_undefined())].clone()),
            Self::Defined(plan) => plan.get()?.absent(given),
            _ => None,
        }
    }

    #[inline(always)]
    pub(super) fn allows(&self, number: f64) -> bool {
        match self {
            Self::Int64 => number.trunc() == number && number.abs() <= MAX_SAFE_INTEGER,
            Self::Uint32 => f64::from(number as u32) == number,
            _ => number.is_finite(),
        }
    }
}

fn definition(place: usize) -> Definition {
    DEFINITIONS.with_borrow_mut(|all| {
        all.resize_with(all.len().max(place + 1), || Box::leak(Box::default()));
        all[place]
    })
}

/// Sets the plan of a named type, to which others may already refer.
pub fn define([place, plan]: &[Js; 2]) -> Result {
    let is_new = definition(place.place()).set(Plan::new(plan.clone())?).is_ok();
    assert!(is_new, "a program has one list of definitions");
    Ok(Js::UNDEFINED)
}

pub fn register([plan]: &[Js; 1]) -> Result {
    let plan = Box::leak(Box::new(Plan::new(plan.clone())?));
    PLANS.with_borrow_mut(|plans| {
        plans.push(plan);
        Ok(Js::number((plans.len() - 1) as f64))
    })
}
