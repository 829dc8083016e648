//! Static analysis of a module's state: which functions initialise it, and whether an
//! [image](super::image) can hold it.

use wasmparser::{ExternalKind, ValType};

use super::abi;
use super::call_graph::StackPlan;
use super::limits::MAX_STRAIGHT_STACK_BYTES;
use super::outline::Outline;

/// A body without locals and instructions.
const EMPTY_BODY: &[u8] = &[0x00, 0x0b];

/// How the instances of a module start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Startup {
    /// The exports that set an instance up, in the order in which they run.
    pub(super) initialisers: Vec<&'static str>,
    /// Memory and numeric globals are all that its code can change.
    pub(super) is_restorable: bool,
}

impl Startup {
    pub(super) fn of(outline: &Outline<'_>, stack: &StackPlan) -> Startup {
        let mut functions: Vec<u32> = outline.start.into_iter().collect();
        let mut initialisers = vec![abi::START; functions.len()];
        for name in [abi::CONSTRUCTORS, abi::INITIALIZE, abi::MAIN] {
            if let Some((ExternalKind::Func, function)) = outline.export(name)
                && !functions.contains(&function)
                && (name == abi::INITIALIZE || awaits_the_host(outline, stack, function))
            {
                functions.push(function);
                initialisers.push(name);
            }
        }
        let has_reference =
            outline.mutable_globals.iter().any(|(_, ty)| matches!(ty, ValType::Ref(_)));
        Startup { initialisers, is_restorable: !has_reference && !stack.changes_tables }
    }

    /// Whether any code runs before the first command.
    pub fn has_initialisers(&self) -> bool {
        !self.initialisers.is_empty()
    }

    /// The initialisers' display names, in order.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.initialisers.iter().map(|export| shown(export))
    }

    /// Whether the module may run although its initialisers failed. Feature levels 1 and 2 accept these
    /// exports without calling them, and a module with a `_start` that only traps must keep working.
    pub(super) fn tolerates_failure(&self) -> bool {
        self.initialisers.iter().all(|name| [abi::CONSTRUCTORS, abi::MAIN].contains(name))
    }
}

/// An initialiser's name in messages.
pub(super) fn shown(export: &'static str) -> &'static str {
    if export == abi::START { "the start function" } else { export }
}

/// Whether an exported function has work to do, can be entered, and runs in no other way.
fn awaits_the_host(outline: &Outline<'_>, stack: &StackPlan, function: u32) -> bool {
    let imported = outline.functions.len() - outline.bodies.len();
    let body = (function as usize).checked_sub(imported).and_then(|own| outline.bodies.get(own));
    let ty = outline.function_type(function);
    body.is_some_and(|body| body.as_bytes() != EMPTY_BODY)
        && ty.is_some_and(|ty| ty.params().is_empty() && ty.results().is_empty())
        && stack.uncalled.get(&function).is_some_and(|bytes| *bytes <= MAX_STRAIGHT_STACK_BYTES)
        && outline.entries().all(|entry| entry != function)
}
