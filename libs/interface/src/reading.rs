//! Compares two schemas.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Interface, schema::Case};

/// The most pairs of alternatives that one comparison of interfaces looks at, and their deepest nesting.
pub(crate) const MAX_STEPS: usize = 200_000;
const MAX_DEPTH: usize = 48;

/// Which version writes a value, and which reads it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Flow {
    /// The new version reads what was made for the old one.
    In,
    /// Callers of the old version read what the new one makes.
    Out,
}

/// The place at which one version cannot read the other's values: empty, or ` at PATH`.
pub(crate) fn difference(
    old: (&Interface, &Value),
    new: (&Interface, &Value),
    flow: Flow,
    steps: &mut usize,
) -> Option<String> {
    let ((writer, written), (reader, read)) =
        if flow == Flow::In { (old, new) } else { (new, old) };
    let path = Reading { writer, reader, flow, open: BTreeSet::new(), steps }
        .schema(written, read)
        .err()?;
    Some(if path.is_empty() { path } else { format!(" at {}", &path[1..]) })
}

/// The check that every value of one schema can be read by another. An error is the path to the difference.
struct Reading<'a, 's> {
    writer: &'a Interface,
    reader: &'a Interface,
    flow: Flow,
    /// The pairs that are being compared. A recursive type meets them again.
    open: BTreeSet<(*const Value, *const Value)>,
    steps: &'s mut usize,
}

impl<'a> Reading<'a, '_> {
    fn schema(&mut self, written: &'a Value, read: &'a Value) -> Result<(), String> {
        let pair = (std::ptr::from_ref(written), std::ptr::from_ref(read));
        if self.open.len() >= MAX_DEPTH {
            *self.steps += MAX_STEPS;
        }
        if *self.steps > MAX_STEPS || !self.open.insert(pair) {
            return Ok(());
        }
        let (cases, readers) = (self.writer.cases(written), self.reader.cases(read));
        *self.steps += cases.len() + readers.len() + 1;
        let result = cases.into_iter().try_for_each(|case| {
            let mut nearest = String::new();
            for reader in &readers {
                match self.case(&case, reader) {
                    Ok(()) => return Ok(()),
                    Err(path) if path.len() > nearest.len() => nearest = path,
                    Err(_) => {}
                }
            }
            Err(nearest)
        });
        self.open.remove(&pair);
        result
    }

    fn case(&mut self, written: &Case<'a>, read: &Case<'a>) -> Result<(), String> {
        *self.steps += usize::from(read.constant.is_none());
        let (from, to) = (written.schema, read.schema);
        let holds = |condition: bool| if condition { Ok(()) } else { Err(String::new()) };
        match (written.kind, read.kind) {
            _ if *self.steps > MAX_STEPS => Ok(()),
            _ if read.constant.is_some() => holds(written.constant == read.constant),
            (_, None) | (Some("integer"), Some("number")) => Ok(()),
            (from, to) if from != to => holds(false),
            (_, Some("integer")) => {
                let ((least, most), (lowest, highest)) = (range(from), range(to));
                holds(written.constant.is_some() || (lowest <= least && most <= highest))
            }
            (_, Some("string")) => holds(to["format"].is_null() || to["format"] == from["format"]),
            (_, Some("array")) => self.array(from, to),
            (_, Some("object")) => self.object(written, read),
            _ => Ok(()),
        }
    }

    fn array(&mut self, from: &'a Value, to: &'a Value) -> Result<(), String> {
        if ["minItems", "maxItems"].iter().any(|end| !to[end].is_null() && to[end] != from[end]) {
            return Err(String::new());
        }
        let item =
            |schema: &'a Value, at| schema["prefixItems"].get(at).unwrap_or(&schema["items"]);
        let fixed = |schema: &Value| schema["prefixItems"].as_array().map_or(1, Vec::len);
        (0..fixed(from).max(fixed(to))).try_for_each(|at| self.schema(item(from, at), item(to, at)))
    }

    fn object(&mut self, from: &Case<'a>, to: &Case<'a>) -> Result<(), String> {
        let required = |case: &Case<'a>| -> BTreeSet<&str> {
            let lists = case.parts().filter_map(|part| part["required"].as_array());
            lists.flatten().filter_map(Value::as_str).collect()
        };
        let members = |case: &Case<'a>| -> BTreeMap<&String, &Value> {
            case.parts().filter_map(|part| part["properties"].as_object()).flatten().collect()
        };
        let (given, needed, written, read) =
            (required(from), required(to), members(from), members(to));
        *self.steps += given.len() + needed.len() + written.len() + read.len();
        if let Some(name) = needed.difference(&given).next() {
            return Err(format!(".{name}"));
        }
        for (name, written) in written {
            match read.get(name).copied().or_else(|| to.schema.get("additionalProperties")) {
                Some(read) => {
                    self.schema(written, read).map_err(|path| format!(".{name}{path}"))?
                }
                // Callers ignore a new member, but one that the plugin drops is lost.
                None if self.flow == Flow::In => return Err(format!(".{name}")),
                None => {}
            }
        }
        // A map: the pattern of its keys, if they have one, and the schema of its values.
        let map = |schema: &'a Value| {
            let by_pattern =
                schema["patternProperties"].as_object().and_then(|all| all.iter().next());
            let plain = schema.get("additionalProperties").map(|values| (None, values));
            by_pattern.map(|(keys, values)| (Some(keys), values)).or(plain)
        };
        match map(from.schema).zip(map(to.schema)) {
            Some(((keys, _), (Some(pattern), _))) if keys != Some(pattern) => Err(String::new()),
            Some(((_, written), (_, read))) => self.schema(written, read),
            None => Ok(()),
        }
    }
}

/// The least and the greatest value of an integer's schema, roughly.
pub(crate) fn range(schema: &Value) -> (f64, f64) {
    let format = schema["format"].as_str().unwrap_or_default();
    let bits = format.trim_start_matches(char::is_alphabetic).parse().unwrap_or(64);
    let size = 2_f64.powi(bits);
    let (least, most) =
        if format.starts_with('u') { (0.0, size) } else { (-size / 2.0, size / 2.0) };
    (schema["minimum"].as_f64().unwrap_or(least), schema["maximum"].as_f64().unwrap_or(most))
}
