//! Shortcuts for the work on each row of a table, which costs many times the fuel in JavaScript. The
//! library decides whenever one of them gives up.

use rquickjs::function::This;
use rquickjs::{Array, Atom, Ctx, Function, Object, Result, Value, qjs};

use crate::host::parse_time;

const MAX_SAFE_INTEGER: f64 = 9_007_199_254_740_991.0;
/// As in `../src/checks.ts`.
const TIMES_MS: std::ops::RangeInclusive<f64> = -62_167_219_200_000.0..=253_402_300_799_999.0;
/// The comparison gives up below this depth, to stay within the stack's reserve.
const MAX_DEPTH: usize = 24;

/// `Plan` in `../src/checks.ts`.
enum Plan<'js> {
    Boolean,
    Double,
    Int,
    Text,
    Time,
    Array(Box<Self>),
    Object(Vec<(Atom<'js>, Self)>),
    Check(Function<'js>),
}

impl<'js> Plan<'js> {
    fn new(plan: &Value<'js>) -> Result<Self> {
        if let Some(check) = plan.as_function() {
            return Ok(Self::Check(check.clone()));
        }
        if let Some(items) = plan.as_array() {
            return Ok(Self::Array(Box::new(Self::new(&items.get(0)?)?)));
        }
        if let Some(members) = plan.as_object() {
            let members = members.props::<Atom<'js>, Value<'js>>();
            let plans =
                members.map(|one| one.and_then(|(name, plan)| Ok((name, Self::new(&plan)?))));
            return plans.collect::<Result<_>>().map(Self::Object);
        }
        Ok(match &*plan.get::<String>()? {
            "boolean" => Self::Boolean,
            "double" => Self::Double,
            "int64" => Self::Int,
            "date-time" => Self::Time,
            _ => Self::Text,
        })
    }

    /// `prototypes` are those of plain objects and of mismatches.
    fn copy(&self, value: Value<'js>, prototypes: &[Object<'js>; 2]) -> Result<Option<Value<'js>>> {
        let is_whole = |number: f64| number.fract() == 0.0 && number.abs() <= MAX_SAFE_INTEGER;
        Ok(match self {
            Self::Boolean => value.is_bool().then_some(value),
            Self::Double => value.as_number().is_some_and(f64::is_finite).then_some(value),
            Self::Int => value.as_number().is_some_and(is_whole).then_some(value),
            Self::Text => {
                value.as_string().is_some_and(|it| it.to_string().is_ok()).then_some(value)
            }
            Self::Time => time_of(&value).filter(|ms| TIMES_MS.contains(ms)).map(|ms| {
                let ctx = value.ctx();
                // SAFETY: the context is alive, and the new value has no other owner.
                unsafe { Value::from_raw(ctx.clone(), qjs::JS_NewDate(ctx.as_raw().as_ptr(), ms)) }
            }),
            Self::Check(check) => {
                let copy: Value<'js> = check.call((value,))?;
                instance(&copy, &prototypes[1]).is_none().then_some(copy)
            }
            Self::Array(plan) => {
                let Some(items) = value.as_array() else { return Ok(None) };
                let copy = Array::new(value.ctx().clone())?;
                for (place, item) in items.iter::<Value<'js>>().enumerate() {
                    let Some(item) = plan.copy(item?, prototypes)? else { return Ok(None) };
                    copy.set(place, item)?;
                }
                Some(copy.into_value())
            }
            Self::Object(plans) => {
                let Some(members) = instance(&value, &prototypes[0]) else { return Ok(None) };
                let copy = Object::new(value.ctx().clone())?;
                for (name, plan) in plans {
                    match plan.copy(members.get(name.clone())?, prototypes)? {
                        Some(member) if member.is_undefined() => {}
                        Some(member) => copy.set(name.clone(), member)?,
                        None => return Ok(None),
                    }
                }
                Some(copy.into_value())
            }
        })
    }
}

fn instance<'a, 'js>(value: &'a Value<'js>, prototype: &Object<'js>) -> Option<&'a Object<'js>> {
    value.as_object().filter(|object| object.get_prototype().as_ref() == Some(prototype))
}

fn is_date(value: &Value<'_>) -> bool {
    // SAFETY: the value is alive.
    unsafe { qjs::JS_IsDate(value.as_raw()) }
}

fn time_of<'js>(value: &Value<'js>) -> Option<f64> {
    if !is_date(value) {
        return parse_time(&value.as_string()?.to_string().ok()?);
    }
    let get_time: Function<'js> = value.as_object()?.get("getTime").ok()?;
    get_time.call((This(value.clone()),)).ok()
}

/// A function that copies a value as its check does, or gives `undefined`.
pub fn copier<'js>(
    ctx: Ctx<'js>,
    plan: Value<'js>,
    plain: Object<'js>,
    mismatch: Object<'js>,
) -> Result<Function<'js>> {
    let (plan, prototypes) = (Plan::new(&plan)?, [plain, mismatch]);
    Function::new(ctx, move |value: Value<'js>| plan.copy(value, &prototypes))
}

/// Whether a value still equals the one that it was copied from or to. It may deny that wrongly.
pub fn is_untouched<'js>(value: Value<'js>, stored: Value<'js>) -> Result<bool> {
    is_same(&value, &stored, MAX_DEPTH)
}

fn is_same<'js>(value: &Value<'js>, stored: &Value<'js>, depth: usize) -> Result<bool> {
    if value == stored {
        return Ok(true);
    }
    if is_date(value) {
        return Ok(time_of(value).is_some_and(|ms| Some(ms) == time_of(stored)));
    }
    if let (Some(one), Some(other)) = (value.as_string(), stored.as_string()) {
        return Ok(
            matches!((one.to_string(), other.to_string()), (Ok(one), Ok(other)) if one == other),
        );
    }
    let (Some(one), Some(other)) = (value.as_object(), stored.as_object()) else {
        return Ok(false);
    };
    if depth == 0 || one.get_prototype() != other.get_prototype() {
        return Ok(false);
    }
    if let (Some(one), Some(other)) = (value.as_array(), stored.as_array()) {
        for place in 0..other.len() {
            if !is_same(&one.get(place)?, &other.get(place)?, depth - 1)? {
                return Ok(false);
            }
        }
        return Ok(one.len() == other.len());
    }
    let mut count = 0;
    for member in other.props::<Atom<'js>, Value<'js>>() {
        let (name, member) = member?;
        count += 1;
        if !is_same(&one.get(name)?, &member, depth - 1)? {
            return Ok(false);
        }
    }
    Ok(one.keys::<Atom<'js>>().len() == count)
}
