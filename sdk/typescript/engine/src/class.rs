//! Carries out a call of the author's class. `../src/object.ts` describes it, and has the functions for all that is
//! rare, so the usual call interprets only the author's code.

use std::cell::RefCell;
use std::slice;

use raft_kv_sdk::{Failure, codes};

use crate::codec::{Codec, Loss, Marks};
use crate::js::{self, Atom, Js, Result, Thrown};
use crate::unknown::{self, Owner};
use crate::{draws, jobs, program, script, tables};

thread_local! {
    static CLASSES: RefCell<Vec<&'static Class>> = const { RefCell::new(Vec::new()) };
}

/// `Served` in the library.
pub struct Class {
    served: Js,
    constructor: Js,
    methods: Vec<Method>,
    fields: Vec<Field>,
    tables: Vec<Binding>,
    table_prototype: Js,
    running: Js,
    names: Names,
}

/// Those of the members of `running`, and of a `Table`.
struct Names {
    kind: Atom,
    object: Atom,
    unreadable: Atom,
    is_deleted: Atom,
    binding: Atom,
}

struct Method {
    kind: Js,
    is_query: bool,
    run: Js,
    cx: Js,
    input: Js,
    parameters: Vec<Codec>,
    result: Codec,
    errors: Js,
}

struct Field {
    property: Atom,
    codec: Codec,
}

struct Binding {
    property: Atom,
    binding: Js,
    /// The arguments of `store_edits`.
    edits: [Js; 2],
}

/// A field before the method.
struct Loaded {
    value: Js,
    starts_undefined: bool,
    /// Whether its plan has read it.
    is_planned: bool,
    watch: Watch,
}

/// The way to see that a query has changed a field.
enum Watch {
    Off,
    Marks(Marks),
    Snapshot(Js),
}

/// The result, and the JSON of a command's fields. It is empty for one that is not to be stored.
type Answer = (String, Vec<String>);

/// Adds the next type of the declaration.
pub fn serve([served]: &[Js; 1]) -> Result {
    let property = |one: &Js| one.member("property").map(|name| Atom::of(&name));
    let method = |one: Js| {
        Ok(Method {
            kind: one.member("kind")?,
            is_query: one.member("kind")?.text() == "query",
            run: one.member("run")?,
            cx: one.member("cx")?,
            input: one.member("input")?,
            parameters: one.member("parameters")?.items(Codec::new)?,
            result: Codec::new(one.member("result")?)?,
            errors: one.member("errors")?,
        })
    };
    let binding = |one: Js| {
        Ok(Binding {
            property: property(&one)?,
            edits: [one.member("place")?, one.member("checkEdit")?],
            binding: one,
        })
    };
    let class = Class {
        served: served.clone(),
        constructor: served.member("type")?,
        methods: served.member("methods")?.items(method)?,
        fields: served
            .member("fields")?
            .items(|one| Ok(Field { property: property(&one)?, codec: Codec::new(one)? }))?,
        tables: served.member("tables")?.items(binding)?,
        table_prototype: served.member("tablePrototype")?,
        running: served.member("running")?,
        names: Names {
            kind: Atom::new("kind"),
            object: Atom::new("object"),
            unreadable: Atom::new("unreadable"),
            is_deleted: Atom::new("isDeleted"),
            binding: Atom::new("binding"),
        },
    };
    CLASSES.with_borrow_mut(|classes| classes.push(Box::leak(Box::new(class))));
    Ok(Js::UNDEFINED)
}

impl Class {
    pub fn at(place: usize) -> &'static Self {
        CLASSES.with_borrow(|classes| classes[place])
    }

    pub fn call<'a>(
        &self,
        method: usize,
        stored: &[Option<String>],
        arguments: impl Iterator<Item = Option<&'a str>>,
    ) -> std::result::Result<Answer, Failure> {
        let method = &self.methods[method];
        self.answer(&method.kind, &method.errors, || {
            // The reset to the image frees them without fuel.
            self.run(method, stored, method.arguments(arguments)?.leak())
        })
    }

    pub fn check_fields(&self, stored: &[Option<String>]) -> std::result::Result<(), Failure> {
        self.answer(&Js::string("query"), &Js::array(&[]), || {
            let object = self.constructor.construct()?;
            self.load(&object, stored, true)?;
            self.bind(&object).map(drop)
        })
    }

    fn library(&self, function: &str, arguments: &[Js]) -> Result {
        self.served.member(function)?.call(arguments)
    }

    /// Turns refusals into failures. Other exceptions end the call as a panic does.
    fn answer<T>(
        &self,
        kind: &Js,
        errors: &Js,
        work: impl FnOnce() -> Result<T>,
    ) -> std::result::Result<T, Failure> {
        let answer = || {
            self.running.set(&self.names.kind, kind.clone())?;
            let outcome = match work() {
                Ok(answer) => Ok(answer),
                Err(thrown) => {
                    Err(self.library("refusal", &[thrown.catch(), errors.clone()])?.items(Ok)?)
                }
            };
            self.running.set(&self.names.kind, Js::UNDEFINED)?;
            let unreadable = self.running.get(&self.names.unreadable)?;
            if !unreadable.is_undefined() {
                return Ok(Err(Failure::new(codes::UNREADABLE, unreadable.text())));
            }
            Ok(outcome.map_err(|parts| {
                Failure::new(
                    parts[0].text().parse().expect("a refusal has a code"),
                    parts[1].text(),
                )
            }))
        };
        answer().unwrap_or_else(|thrown| script::abort(thrown))
    }

    fn run(&self, method: &Method, stored: &[Option<String>], arguments: &[Js]) -> Result<Answer> {
        let object = self.constructor.construct()?;
        let mut fields = self.load(&object, stored, method.is_query)?;
        let tables = self.bind(&object)?;
        self.running.set(&self.names.object, object.clone())?;
        if method.is_query {
            self.watch(&object, stored, &mut fields)?;
        }
        let result = method.run.call_on(&object, arguments)?;
        jobs::run(js::ctx()).map_err(|_| Thrown)?;
        for (binding, table) in self.tables.iter().zip(&tables) {
            if !object.get(&binding.property)?.is(table) {
                return Err(Thrown::type_error(
                    "a table cannot be replaced: empty it with `clear()`",
                ));
            }
        }
        let json = method.result.encode(&result)?;
        for binding in &self.tables {
            tables::store_edits(&binding.edits)?;
        }
        let mut new = Vec::new();
        if method.is_query {
            self.require_unchanged(&object, stored, &fields)?;
        } else if self.running.get(&self.names.is_deleted)?.is_truthy() {
            self.library("refuseLateWrite", &[])?;
        } else {
            for (field, loaded) in self.fields.iter().zip(&fields) {
                let (value, place) = (object.get(&field.property)?, new.len());
                let json = field.save(&value, loaded)?;
                let rewrite = |json: &str| {
                    script::hook("rewriteField", (program::running().place, place, json))
                };
                new.push(
                    unknown::keep(&value, &json, (Owner::Field(place), &[]), &rewrite)
                        .unwrap_or(json),
                );
            }
        }
        // The reset to the image frees them without fuel.
        std::mem::forget((result, fields));
        Ok((json, new))
    }

    /// A field that was never stored keeps its initial value.
    fn load(&self, object: &Js, stored: &[Option<String>], is_query: bool) -> Result<Vec<Loaded>> {
        let mut fields = Vec::with_capacity(stored.len());
        for (Field { property, codec }, json) in self.fields.iter().zip(stored) {
            let mut value = object.get(property)?;
            let (starts_undefined, mut is_planned, mut marks) =
                (value.is_undefined(), false, Marks::new());
            if let Some(json) = json {
                let read =
                    codec.plan.read(json.as_bytes(), Loss::Refused, is_query.then_some(&mut marks));
                is_planned = read.is_some();
                value = read.map_or_else(|| codec.read.call(&[Js::string(json)]), Ok)?;
                if !is_planned && !is_query {
                    unknown::note(&value, json.as_bytes(), (Owner::Field(fields.len()), &[]))?;
                }
                object.set(property, value.clone())?;
            }
            fields.push(Loaded { value, starts_undefined, is_planned, watch: Watch::Marks(marks) });
        }
        Ok(fields)
    }

    fn bind(&self, object: &Js) -> Result<Vec<Js>> {
        let mut tables = Vec::new();
        for Binding { property, binding, .. } in &self.tables {
            let table = object.get(property)?;
            if !table.is_object() || !table.prototype()?.is(&self.table_prototype) {
                self.library("requireTable", &[table.clone(), binding.clone()])?;
            }
            table.set_hidden(&self.names.binding, binding.clone())?;
            tables.push(table);
        }
        Ok(tables)
    }

    /// Precedes a query's method.
    fn watch(&self, object: &Js, stored: &[Option<String>], fields: &mut [Loaded]) -> Result<()> {
        let (drawn, mut guarded) = (draws::take(), Vec::new());
        if drawn != 0 {
            let unstored = (0..fields.len())
                .filter(|at| stored[*at].is_none() && !fields[*at].starts_undefined);
            let names =
                Js::array(&Vec::from_iter(unstored.map(|at| self.fields[at].property.name())));
            guarded = self
                .library("guard", &[object.clone(), names, Js::number(drawn.into())])?
                .items(Ok)?;
        }
        for (field, loaded) in self.fields.iter().zip(fields) {
            if guarded.iter().any(|name| Atom::of(name) == field.property) {
                loaded.watch = Watch::Off;
                continue;
            }
            // A constructor may have given the field a setter, or returned a proxy.
            let value = object.get(&field.property)?;
            if value.is_object() && !(loaded.is_planned && value.is(&loaded.value)) {
                loaded.watch = Watch::Snapshot(self.snapshot(&value)?);
            }
            loaded.value = value;
        }
        Ok(())
    }

    fn snapshot(&self, value: &Js) -> Result {
        self.library("snapshot", slice::from_ref(value))
    }

    /// Follows a query's method.
    fn require_unchanged(
        &self,
        object: &Js,
        stored: &[Option<String>],
        fields: &[Loaded],
    ) -> Result<()> {
        for ((field, loaded), json) in self.fields.iter().zip(fields).zip(stored) {
            let now = || object.get(&field.property);
            let before = match (&loaded.watch, json) {
                (Watch::Off, _) => continue,
                (Watch::Marks(marks), _) if now()?.is(&loaded.value) && marks.is_untouched() => {
                    continue;
                }
                (Watch::Marks(_), Some(json)) if loaded.value.is_object() => {
                    self.snapshot(&field.codec.decode(json.as_bytes(), Loss::Refused)?)?
                }
                (Watch::Marks(_), _) => self.snapshot(&loaded.value)?,
                (Watch::Snapshot(before), _) => before.clone(),
            };
            if !self.snapshot(&now()?)?.equals(&before) {
                self.library("refuseChange", &[])?;
            }
        }
        if draws::take() & (draws::RANDOM | draws::SECRET) != 0 {
            self.library("refuseRandomness", &[])?;
        }
        Ok(())
    }
}

impl Method {
    fn arguments<'a>(&self, given: impl Iterator<Item = Option<&'a str>>) -> Result<Vec<Js>> {
        let mut values = Vec::new();
        if !self.cx.is_undefined() {
            values.push(self.cx.clone());
        }
        let first = values.len();
        for (codec, json) in self.parameters.iter().zip(given) {
            values.push(match json {
                Some(json) => codec.decode(json.as_bytes(), Loss::Refused)?,
                None => {
                    codec.plan.absent(&Js::UNDEFINED).map_or_else(|| codec.read.call(&[]), Ok)?
                }
            });
        }
        if !self.input.is_undefined() {
            values.insert(first, self.input.call(&[])?);
        }
        Ok(values)
    }
}

impl Field {
    /// The library knows what becomes of `undefined`.
    fn save(&self, value: &Js, loaded: &Loaded) -> Result<String> {
        if !value.is_undefined()
            && let Some(json) = self.codec.plan.write(value, None)
        {
            return Ok(json);
        }
        Ok(self.codec.write.call(&[value.clone(), Js::boolean(loaded.starts_undefined)])?.text())
    }
}
