//! The state machine of an object type: loads the fields, calls a method, and stores what changed.

use std::any::TypeId;
use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::{Serialize, de::DeserializeOwned};

use super::added::{self, AddedType};
use super::arguments::Arguments;
use super::call::Running;
use super::describe::Description;
use super::index::{self, IndexDefinition};
use super::inspect::{self, Inspection};
use super::json::{self, Members, Writer};
use super::pending::{Declare, wire};
use super::rows::Address;
use super::workflow::{self, __private::End};
use super::{Cx, Error, ErrorKind, Table, callback, cause, cx, post, rows, web};
use crate::mail::{OUTBOX_FULL, Origin, Sender};
use crate::storage::Key;
use crate::timers::Scope;
use crate::{Context, Failure, Layout, QueryContext, Response, StateMachine, Timers, codes};

/// A struct with `#[object]`.
#[diagnostic::on_unimplemented(message = "`{Self}` is no object", note = "add `#[object]` to it")]
pub trait Object: Sized {
    /// The plugin's name.
    const PLUGIN: &str;
    /// Its layout, with the steps from older ones.
    const LAYOUT: Layout;
    #[doc(hidden)]
    const SCOPE: &Scope = Scope::MAIN;
    /// The stored names of its fields and tables.
    #[doc(hidden)]
    const NAMES: &[&str] = &[];
    #[doc(hidden)]
    const ADDED: &[AddedType] = &[];
    /// Whether it has `workflows = 2`.
    #[doc(hidden)]
    const __ACCEPTS_RULES: bool = false;
    #[doc(hidden)]
    fn load(fields: &mut Members<'_>) -> Result<Self, Failure>;
    #[doc(hidden)]
    fn save(&self, fields: &mut Writer) -> Result<(), Failure>;
    #[doc(hidden)]
    fn inspect(inspection: &mut Inspection<'_, '_>) -> Result<(), Failure>;
    #[doc(hidden)]
    fn describe(description: &mut Description);
    /// The indexes of this type, or of the added type with this name.
    #[doc(hidden)]
    fn __indexes(_of: &str) -> &'static [IndexDefinition] {
        &[]
    }
    #[doc(hidden)]
    fn __layout() -> u32 {
        const { Self::LAYOUT.number }
    }
    /// Its steps' conversions of work under way.
    #[doc(hidden)]
    fn __pending() -> Option<Declare> {
        None
    }
    /// Whether it or an added type has indexes.
    #[doc(hidden)]
    fn __has_indexes() -> bool {
        false
    }
}

/// An object with a `#[methods]` block.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no methods",
    note = "add `#[methods]` to one of its `impl` blocks"
)]
pub trait Methods: Object + 'static {
    #[doc(hidden)]
    const METHODS: &[Method<Self>];
    /// Whether it has a handler or a callback. Only then does the dispatch import `send` and `origin`.
    #[doc(hidden)]
    const TAKES_MAIL: bool = false;
    /// Whether it has a method for end users or webhooks. Only then does the dispatch import `caller`.
    #[doc(hidden)]
    const HAS_WEB: bool = false;
    #[doc(hidden)]
    const HAS_WORKFLOWS: bool = false;
    /// Hashes of its `#[methods]` block and of the plugin's source.
    #[doc(hidden)]
    const __CODE: [&str; 2] = ["", ""];
    #[doc(hidden)]
    fn __source() -> workflow::SourceHash {
        const { added::uses::<Self>().source }
    }
    /// Runs a workflow until it ends, or with `None` has to wait.
    #[doc(hidden)]
    fn __replay(_workflow: &str, _arguments: &str) -> Result<Option<End>, Failure> {
        Err(workflow::__private::mismatch("the workflow no longer exists"))
    }
    /// The callback whose function has this type.
    #[doc(hidden)]
    fn callback(_id: TypeId) -> Option<&'static Method<Self>> {
        None
    }
    #[doc(hidden)]
    fn added() -> &'static [AddedType] {
        Self::ADDED
    }
    #[doc(hidden)]
    fn methods(_of: &str) -> &'static [Method<Self>] {
        Self::METHODS
    }
    /// The result of [`TestObjects::at`](crate::testing::TestObjects::at).
    #[cfg(not(target_arch = "wasm32"))]
    type Handle<'a>: From<crate::testing::TestObject<'a, Self>>;
    #[doc(hidden)]
    fn describe_methods(description: &mut Description);
}

/// The type that `#[object(events = ..)]` names.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the object's type of events",
    note = "declare it with `#[object(events = {Self})]`"
)]
pub trait ObjectEvent: Serialize + JsonSchema {}

/// A type that can be stored or passed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored or passed as JSON",
    note = "add `#[stored]` to a type of your own, and use owned types such as `String`",
    note = "for `rust_decimal::Decimal` or a time of jiff, add the feature `decimal` or `jiff` to raft-kv-sdk in Cargo.toml"
)]
pub trait Data: Serialize + DeserializeOwned + JsonSchema {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + JsonSchema> Data for T {}

/// A field of an object.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of an object",
    note = "add `#[stored]` to a type of your own; a `Table` must be a field by itself",
    note = "for `rust_decimal::Decimal` or a time of jiff, add the feature `decimal` or `jiff` to raft-kv-sdk in Cargo.toml"
)]
pub trait Field: Sized {
    /// Takes the field from the stored ones, if it is there.
    fn load(name: &'static str, fields: &mut Members<'_>) -> Result<Option<Self>, Failure>;
    /// Adds it to the fields to store.
    fn save(&self, name: &str, fields: &mut Writer) -> Result<(), Failure>;
    /// Adds a table to an inspection.
    fn inspect(_name: &str, _inspection: &mut Inspection<'_, '_>) -> Result<(), Failure> {
        Ok(())
    }
    /// Adds it to the interface.
    fn describe(name: &str, description: &mut Description);
}

#[diagnostic::do_not_recommend]
impl<T: Data> Field for T {
    fn load(name: &'static str, fields: &mut Members<'_>) -> Result<Option<Self>, Failure> {
        let value = fields.take(name).map(|value| serde_json::from_str(value.get())).transpose();
        value.map_err(|error| json::unreadable(&format!("the field {name}"), &error))
    }

    fn save(&self, name: &str, fields: &mut Writer) -> Result<(), Failure> {
        fields.field(name, self)
    }

    fn describe(name: &str, description: &mut Description) {
        description.field::<T>(name);
    }
}

impl<K: Key + Data, V: Data> Field for Table<K, V> {
    fn load(name: &'static str, _: &mut Members<'_>) -> Result<Option<Self>, Failure> {
        Ok(Some(Self::new(name)))
    }

    fn save(&self, name: &str, _: &mut Writer) -> Result<(), Failure> {
        if self.name == name {
            return Ok(());
        }
        let message = format!(
            "the tables {name} and {} cannot be swapped: move their rows, or keep in a field which one is in use",
            self.name
        );
        Err(Failure::new(codes::UNWRITABLE, message))
    }

    fn inspect(name: &str, inspection: &mut Inspection<'_, '_>) -> Result<(), Failure> {
        inspection.table::<K, V>(name)
    }

    fn describe(name: &str, description: &mut Description) {
        description.table::<K, V>(name);
    }
}

/// For `#[object]`: loading gives every table, so none needs a default.
impl<K: Key, V: Data> Default for Table<K, V> {
    fn default() -> Self {
        panic!("a `Table` exists only as a field of an object: use `clear` to empty one")
    }
}

/// A method's visibility, and whether it writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `pub`, with `&self`.
    Query,
    /// `pub`, with `&mut self`.
    Command,
    /// Private, with `#[timer]`.
    Timer,
    /// Private, with `#[message]`.
    Handler,
    /// Private, with `#[callback]`.
    Callback,
    /// Private, with `#[webhook]`.
    Webhook,
}

/// Reads a method's arguments, and calls it.
pub type Call<O> = fn(&mut O, &Cx, &mut Members<'_>) -> Result<Response, Failure>;

/// One row of an object's table of methods.
pub struct Method<O> {
    /// Its name.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
    /// Whether end users may call it.
    pub is_web: bool,
    /// The names of its arguments.
    pub arguments: &'static [&'static str],
    /// Its code.
    pub call: Call<O>,
}

/// The [`StateMachine`] of a main type and its added ones. A command or query is a method's name, a space, and a JSON
/// object with its arguments.
pub struct Objects<O>(PhantomData<fn() -> O>);

impl<O: Methods> StateMachine for Objects<O> {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        added::enter::<O>();
        if let Some(answer) = visit::<O>((context, Some(context)), command) {
            return answer;
        }
        if const { added::uses::<O>().workflows }
            && let Some(answer) = for_workflow::<O>(context, command)
        {
            return answer;
        }
        if const { added::uses::<O>().mail } && command.is_empty() {
            match context.origin() {
                Some(Origin::Callback { token, .. }) => {
                    return callback::route::<O>(context, &token);
                }
                Some(Origin::Dropped { token }) => return callback::forget(context, &token),
                _ => {}
            }
        }
        if let Some(rest @ [b' ' | b'.', ..]) = command.strip_prefix(b"$delete")
            && context.key().is_empty()
        {
            return super::delete::on_delete::<O>(context, rest);
        }
        let _acting =
            if const { added::uses::<O>().mail } { cause::handle(context, command) } else { None };
        if const { added::uses::<O>().mail } && O::__pending().is_some() {
            return route::<O>((context, Some(context)), &wire::incoming(context, command)?);
        }
        route::<O>((context, Some(context)), command)
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        if let Some(answer) = visit::<O>((context, None), request) {
            return answer;
        }
        if request.starts_with(b"$") {
            return inspect::answer::<O>(context, request);
        }
        route::<O>((context, None), request)
    }
}

impl<O: Methods> Timers for Objects<O> {
    const __TAKES_TURNS: bool = true;

    fn on_timer(context: &Context<'_>, name: &str) -> Result<(), Failure> {
        on_timer::<O>(Scope::MAIN, context, name)
    }

    fn on_timer_dropped(context: &Context<'_>, name: &str) -> Result<(), Failure> {
        Self::__on_timer_dropped(Scope::MAIN, context, name)
    }

    fn __scope(place: usize) -> Option<&'static Scope> {
        place.checked_sub(1).map_or(Some(Scope::MAIN), |place| Some(O::added().get(place)?.scope))
    }

    fn __after_wake() -> Option<crate::timers::AfterWake> {
        O::__has_indexes().then_some(index::after_wake::<O>)
    }

    fn __on_timer(scope: &'static Scope, context: &Context<'_>, name: &str) -> Result<(), Failure> {
        added::enter::<O>();
        index::on_timer::<O>(scope, context, name)?;
        if const { added::uses::<O>().workflows }
            && workflow::on_timer::<O>(scope, context, name, false)?
        {
            return Ok(());
        }
        if const { added::uses::<O>().mail } && post::send_delayed::<O>(scope, context, name)? {
            return Ok(());
        }
        match added::find::<O>(scope.name.as_bytes()) {
            Some(added) => (added.on_timer)(scope, context, name),
            None => Self::on_timer(context, name),
        }
    }

    fn __on_retry(scope: &'static Scope, context: &Context<'_>, name: &str) -> Result<(), Failure> {
        added::enter::<O>();
        if const { added::uses::<O>().workflows }
            && workflow::on_timer::<O>(scope, context, name, true)?
        {
            return Ok(());
        }
        Self::__on_timer(scope, context, name)
    }

    fn __on_timer_dropped(
        scope: &'static Scope,
        context: &Context<'_>,
        name: &str,
    ) -> Result<(), Failure> {
        index::on_timer_dropped::<O>(scope, context, name)?;
        if const { added::uses::<O>().workflows }
            && workflow::on_timer_dropped::<O>(scope, context, name)?
        {
            return Ok(());
        }
        let own_key = context.key();
        let object = Address { scope, key: key_text(&own_key)? };
        let row = object.row(rows::CALLS, name)?;
        cause::forget(context, object, name);
        let Some(refusal) = context.get(&row).and_then(|command| post::refusal(&command)) else {
            context.delete(&row);
            return Ok(());
        };
        scope.set(context, name, context.time_ms())?;
        rows::put(context, &row, &refusal)
    }
}

/// A call's context, and unless it is a query, the same for writing.
pub(super) type Access<'c, 'h> = (&'c QueryContext<'h>, Option<&'c Context<'h>>);

/// The answer to a command that concerns a run.
fn for_workflow<O: Methods>(
    context: &Context<'_>,
    command: &[u8],
) -> Option<Result<Response, Failure>> {
    if !workflow::is_of_callback(command) {
        return workflow::on_operator::<O>(context, command)
            .or_else(|| workflow::on_message::<O>(context, command));
    }
    match context.origin()? {
        Origin::Callback { token, outcome } => Some(workflow::on_callback::<O>(
            context,
            &workflow::Token::decode(&token)?,
            command,
            outcome,
        )),
        Origin::Dropped { token } => {
            Some(workflow::on_dropped::<O>(context, &workflow::Token::decode(&token)?))
        }
        Origin::Message(_) => None,
    }
}

/// The answer to a call that comes from an end user or a webhook, or claims to.
fn visit<O: Methods>(access: Access<'_, '_>, message: &[u8]) -> Option<Result<Response, Failure>> {
    if const { added::uses::<O>().web } && web::is_caller(access.0) {
        return Some(web::open(message, |call| route::<O>(access, call)));
    }
    message.starts_with(web::ENVELOPE).then(|| Err(web::closed()))
}

fn route<O: Methods>(access: Access<'_, '_>, message: &[u8]) -> Result<Response, Failure> {
    match added::addressed::<O>(message) {
        Some((added, message)) => (added.call)(added.scope, access, message),
        None => call::<O>(Scope::MAIN, access, message),
    }
}

pub(super) fn call<O: Methods>(
    scope: &'static Scope,
    access: Access<'_, '_>,
    message: &[u8],
) -> Result<Response, Failure> {
    let (method, arguments) = callable::<O>(scope, access.0, message)?;
    if access.1.is_none() && method.kind != Kind::Query {
        let message = format!(
            "{} changes the object, so it cannot be a query",
            json::qualified(scope.name, method.name)
        );
        return Err(Error::named(ErrorKind::Invalid, "not_a_query", message).into());
    }
    let is_own_work = is_own_message::<O>;
    run(scope, method, Arguments { json: arguments, is_own_work }, access).map_err(for_caller)
}

fn is_own_message<O: Methods>(context: &QueryContext<'_>) -> bool {
    O::TAKES_MAIL
        && matches!(context.origin(), Some(Origin::Message(Sender { keyspace: None, .. })))
}

pub(super) fn on_timer<O: Methods>(
    scope: &'static Scope,
    context: &Context<'_>,
    name: &str,
) -> Result<(), Failure> {
    let own_key = context.key();
    let object = Address { scope, key: key_text(&own_key)? };
    let key = object.row(rows::CALLS, name)?;
    let Some(command) = context.get(&key) else {
        return workflow::sweep::go_on(context, object, name);
    };
    context.delete(&key);
    if workflow::sweep::expire(context, object, name, &command)? {
        return Ok(());
    }
    let _acting = cause::fire(context, object, name);
    let (name, arguments) = split(&command);
    let mut commands = O::methods(scope.name)
        .iter()
        .filter(|method| !matches!(method.kind, Kind::Query | Kind::Callback | Kind::Webhook));
    let method = commands.find(|method| method.name.as_bytes() == name).ok_or_else(|| {
        let message = format!("its method {} no longer exists", name.escape_ascii());
        Failure::new(codes::UNREADABLE, message)
    })?;
    match run(scope, method, Arguments::stored(arguments), (context, Some(context))) {
        Err(failure) if failure.message.starts_with(OUTBOX_FULL) => Err(failure),
        Err(failure) => Err(Failure::new(failure.code, Error::from(failure).message())),
        Ok(_) => Ok(()),
    }
}

/// A key or value that is too long is the caller's mistake, and not the plugin's.
fn for_caller(failure: Failure) -> Failure {
    if failure.code == codes::TOO_LONG { Error::from(failure).into() } else { failure }
}

/// A message's method and arguments.
pub(super) fn split(message: &[u8]) -> (&[u8], &[u8]) {
    message.split_at(message.iter().position(|byte| *byte == b' ').unwrap_or(message.len()))
}

/// The method that a client or a message names. Handlers exist only for messages of the own keyspace.
fn callable<'m, O: Methods>(
    scope: &Scope,
    context: &QueryContext<'_>,
    message: &'m [u8],
) -> Result<(&'static Method<O>, &'m [u8]), Failure> {
    let (name, arguments) = split(message);
    let is_callable = |method: &&Method<O>| match method.kind {
        Kind::Query | Kind::Command => true,
        Kind::Handler => is_own_message::<O>(context),
        Kind::Timer | Kind::Callback | Kind::Webhook => false,
    };
    let methods = || O::methods(scope.name).iter();
    let method = methods().find(|method| method.name.as_bytes() == name);
    if let Some(is_admitted) = web::admits(method) {
        return Ok((method.filter(|_| is_admitted).ok_or_else(web::closed)?, arguments));
    }
    let method = method.filter(is_callable).ok_or_else(|| {
        let known =
            methods().filter(is_callable).map(|method| method.name).collect::<Vec<_>>().join(", ");
        let name = String::from_utf8_lossy(name);
        let name = json::shown(&name);
        let message = match scope.name {
            "" => format!(
                "there is no method {name:?}; the methods are {known}{}",
                added::hint::<O>()
            ),
            of => format!("{of} has no method {name:?}; its methods are {known}"),
        };
        Error::named(ErrorKind::NotFound, "unknown_method", message)
    })?;
    Ok((method, arguments))
}

pub(super) fn key_text(key: &[u8]) -> Result<&str, Failure> {
    std::str::from_utf8(key).map_err(|_| json::invalid("an object's key must be UTF-8".to_owned()))
}

pub(super) fn stored_fields(row: &[u8]) -> Result<Members<'_>, Failure> {
    Members::parse(row).map_err(|error| json::unreadable("the object's fields", &error))
}

pub(super) fn run<O: Methods>(
    scope: &'static Scope,
    method: &Method<O>,
    Arguments { json, is_own_work }: Arguments<'_>,
    (reader, writer): Access<'_, '_>,
) -> Result<Response, Failure> {
    let mut arguments = Members::parse(json)
        .map_err(|error| json::invalid(format!("the arguments are no JSON object: {error}")))?;
    arguments.check_names(scope.name, method.name, method.arguments)?;
    let key = reader.key();
    let writer = writer.filter(|_| method.kind != Kind::Query);
    let mut call =
        Running::new::<O>((reader, writer), Address { scope, key: key_text(&key)? }, method.name);
    call.is_own_work = is_own_work;
    call.run(|| {
        let row_key = call.object.fields()?;
        let row = reader.get(&row_key);
        let mut fields = stored_fields(row.as_deref().map_or(&[], Vec::as_slice))?;
        call.exists.set(row.is_some());
        index::open(&call, O::__indexes(scope.name), row.as_ref())?;
        let changed = writer.map(|_| Writer::replacing(&fields));
        let mut object = O::load(&mut fields)?;
        let response = (method.call)(&mut object, &Cx::new(), &mut arguments)?;
        let Some((context, mut changed)) = writer.zip(changed) else { return Ok(response) };
        if call.is_deleted.get() {
            context.delete(&row_key);
            return delete_rows::<O>(&call).map(|()| response);
        }
        object.save(&mut changed)?;
        // Fields of another version stay, so that a rollback and a second upgrade lose nothing.
        fields.write_to(&mut changed)?;
        let changed = call.indexes.sealed(changed.finish());
        if row.as_ref().is_none_or(|row| row[..] != changed[..]) {
            O::load(&mut stored_fields(&changed)?).map_err(|failure| {
                json::no_round_trip(failure.message.trim_end_matches(json::ADVICE))
            })?;
            rows::put(context, &row_key, &changed)?;
        }
        if O::HAS_WORKFLOWS {
            workflow::advance_due(&call)?;
        }
        Ok(response)
    })
}

/// Deletes an object's timers, callbacks, runs and tables.
fn delete_rows<O: Methods>(call: &Running<'_, '_>) -> Result<(), Failure> {
    let prefix = call.object.tables()?;
    let mut stored = call.reader.scan().prefix(&prefix).rows();
    while let Some(row) = stored.next_row() {
        call.writer().delete(row.key);
        if let Some((_, table, name)) = rows::split(call.object.scope.name, row.key) {
            let name = || super::table::read_key::<String>(&table, name);
            match &*table {
                rows::CALLS => _ = cx::cancel(call, &name()?)?,
                rows::JOURNALS => {
                    workflow::sweep::discard(call.writer(), call.object, &name()?, row.value);
                    if O::HAS_WORKFLOWS {
                        workflow::sweep::abandon(call.writer(), call.object, &name()?, row.value);
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}
