//! Objects whose methods, tables and layout are known only at run time, as those of an interpreter are.

use std::ops::RangeBounds;

use super::json::{Members, Writer};
use super::machine::Data;
use super::{Cx, Methods, StoredRow, Table, call};
use crate::storage::Key;
use crate::{Buffer, Failure, Layout};

/// An object type that is declared at run time. It overrides `Methods::methods` and `Methods::added`.
pub trait Dynamic: Methods {
    /// Replaces `Object::LAYOUT`.
    fn layout() -> Layout;
    /// Its interface as JSON.
    fn interface() -> &'static str;
}

/// The context of whichever call is running.
pub const CX: Cx = Cx::new();

/// The running call's table of this name.
pub const fn table<K: Key, V: Data>(name: &'static str) -> Table<K, V> {
    Table::new(name)
}

/// Sets a row to JSON of a type that is known only at run time.
pub fn insert(table: &str, key: &impl Key, value: &str) {
    call::with(|call| {
        let key = call.object.row(table, key);
        call.check(key.and_then(|key| super::table::put(call, table, &key, value.as_bytes())))
    });
}

/// A row's stored bytes.
pub fn row(table: &str, key: &impl Key) -> Option<Buffer> {
    call::with(|call| call.reader.get(&call.check(call.object.row(table, key))?))
}

/// Gives `visit` the stored keys and values of a range while it returns true.
pub fn scan<K: Key>(
    table: &'static str,
    range: impl RangeBounds<K>,
    (is_reversed, expected_rows): (bool, usize),
    mut visit: impl FnMut(&[u8], &[u8]) -> bool,
) {
    let table = Table::<K, ()>::new(table);
    let range = table.range(range);
    let Some((start, end)) = &range.unread else { return };
    call::with(|call| {
        let scan = call.reader.scan().start(start).end(end).expect_rows(expected_rows);
        let mut rows = if is_reversed { scan.reverse() } else { scan }.rows();
        while rows.next_row().is_some_and(|row| visit(&row.key[range.prefix_len..], row.value)) {}
    });
}

/// Takes the JSON of a field or an argument.
pub fn take_member<'a>(members: &mut Members<'a>, name: &str) -> Option<&'a str> {
    members.take(name).map(|value| value.get())
}

/// Writes a member that is JSON already.
pub fn write_member(writer: &mut Writer, name: &str, json: &str) -> Result<(), Failure> {
    writer.name(name).map(|bytes| bytes.extend_from_slice(json.as_bytes()))
}

/// Whether the running call is a query.
pub fn is_query() -> bool {
    call::with(|call| call.is_query())
}

/// Whether the running call's object was stored before.
pub fn exists() -> bool {
    call::with(|call| call.exists.get())
}

/// Whether a version of this plugin wrote the running call's arguments.
pub fn is_own_work() -> bool {
    super::arguments::is_own_work()
}

/// Logs a warning with the running call's key and method.
pub fn warn(problem: &str) {
    call::with(|call| call.warn(problem));
}

/// Gives `work` the name of the running method.
pub fn method<R>(work: impl FnOnce(&str) -> R) -> R {
    call::with(|call| work(call.method))
}

/// The running call's added type, or empty.
pub fn object_type() -> &'static str {
    call::with(|call| call.object.scope.name)
}

/// A row's added type, or empty.
pub fn row_type(row: &StoredRow) -> &'static str {
    row.of
}

/// A row's table, or none for the plain fields, and its JSON.
pub fn row_parts(row: &mut StoredRow) -> (Option<&str>, &mut Vec<u8>) {
    (row.table.as_deref(), &mut row.value)
}

/// The bodies of a module's exports.
#[cfg(target_arch = "wasm32")]
pub mod exports {
    use std::marker::PhantomData;

    use super::{Dynamic, call};
    use crate::batch::{self, Options};
    use crate::imports::{self, Backend};
    use crate::object::Objects;
    use crate::timers::{Scopes, Timers, failing};
    use crate::{Context, Failure, Layout, QueryContext, Response, StateMachine, Wake};

    /// For a machine that has no constant layout.
    pub struct NoLayout;

    impl Options for NoLayout {
        const LAYOUT: Option<Layout> = None;
    }

    /// Does for each call what `batch` does with a constant layout.
    struct Machine<O>(PhantomData<O>);

    fn prepared<O: Dynamic>() -> Result<Context<'static>, Failure> {
        let mut context = Context::new(Backend::new(), None);
        O::layout().prepare(&mut context).map(|()| context)
    }

    impl<O: Dynamic> Options for Machine<O> {
        const LAYOUT: Option<Layout> = None;

        fn layout() -> Option<Layout> {
            Some(O::layout())
        }
    }

    impl<O: Dynamic> StateMachine for Machine<O> {
        fn apply(_: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
            Objects::<O>::apply(&prepared::<O>()?, command)
        }

        fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
            if request.starts_with(b"$describe") && context.key().is_empty() {
                return Ok(O::interface().into());
            }
            let context = prepared::<O>()?;
            failing::list(Objects::<O>::__scope, &context, request)
                .unwrap_or_else(|| Objects::<O>::query(&context, request))
        }
    }

    impl<O: Dynamic> Wake for Machine<O> {
        const __TIMERS: Option<Scopes> = Objects::<O>::__TIMERS;

        fn __dispatch(context: &Context<'_>, payload: &[u8]) -> Result<Response, Failure> {
            Objects::<O>::__dispatch(context, payload)
        }
    }

    /// The export `apply`.
    pub fn apply<O: Dynamic>() {
        batch::apply_or_wake::<Machine<O>, Machine<O>>();
    }

    /// The export `query`.
    pub fn query<O: Dynamic>() {
        batch::query::<Machine<O>, NoLayout>();
    }

    /// Ends the call as a panic does, with its key and method before the text.
    pub fn abort(text: &str) -> ! {
        match call::describe() {
            Some(call) => imports::abort(&format!("{call}, {text}")),
            None => imports::abort(text),
        }
    }

    /// Writes a line to the plugin's log, also outside a method.
    pub fn log(level: crate::Level, line: &str) {
        Context::new(Backend::new(), None).log(level, line);
    }
}
