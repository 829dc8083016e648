//! Per-function analysis: native frame size, compile effort and callees.
//!
//! A frame is estimated from the WebAssembly code alone, so that the estimate is the same on every
//! architecture and with every compiler.
//!
//! The number of values that the code holds at once does not bound a frame. Cranelift delays a pure
//! instruction until its result is needed, keeps a result to use it twice, and moves it out of loops;
//! its register allocator shares stack slots only where a short search finds one. But a value has at
//! most one slot. So every value that the code can read is counted once, as if it stayed for good.
//! Code reads only operands, and an operand is one of these:
//!
//! - the result of an instruction or a call;
//! - an integer constant, of which equal ones are one value;
//! - a result of a block or a parameter of a loop, which is a new value where paths merge;
//! - the value of a local. It may be new after any merge, even if no path sets the local, so its
//!   first read after each merge counts. A later read, or one after a write, repeats a counted value.
//!
//! Room for the locals, the highest operand stack and the widest call is added to that.
//!
//! Two assumptions about the compiler remain: a local that passes merges without being read keeps one
//! slot, and the temporaries and padding of an instruction fit into what is counted for values that stay
//! in registers. `tests/recursion.rs` has the worst shapes known.

use std::collections::{BTreeSet, HashSet};

use wasmparser::{
    BlockType, FuncValidator, Operator, OperatorsReader, Parser, ValType, ValidPayload, Validator,
    WasmModuleResources,
};

use super::engine::FEATURES;
use super::limits::{MAX_FRAME_BYTES, MAX_MERGES};
use super::outline::Outline;
use super::validate::Halt;

/// Return address, saved registers, and the compiler's scratch space.
pub(super) const BARE_FRAME_BYTES: u64 = 128;
/// The stack slot of an integer or reference.
pub(super) const INTEGER_BYTES: u64 = 8;
/// The stack slot of a float or vector.
pub(super) const VECTOR_BYTES: u64 = 16;
/// More operands than this fit into no frame.
pub(super) const MAX_OPERANDS: u64 = MAX_FRAME_BYTES / VECTOR_BYTES;

/// A function that the module defines.
#[derive(Default)]
pub(super) struct Function {
    /// An upper bound on its native frame size.
    pub(super) frame_bytes: u64,
    /// Values that can merge at block boundaries: the locals set in each block, summed over the
    /// blocks. Register allocation time is superlinear in this.
    pub(super) merges: u64,
    /// The functions that it calls directly.
    pub(super) calls: BTreeSet<u32>,
    /// The type indices of its indirect calls.
    pub(super) table_calls: BTreeSet<u32>,
}

/// The analysis of a module's code section.
#[derive(Default)]
pub(super) struct Code {
    /// Its own functions, in order.
    pub(super) functions: Vec<Function>,
    /// Functions that the code references other than by a direct call.
    pub(super) referenced: BTreeSet<u32>,
    /// Whether any instruction changes a table or drops a segment.
    pub(super) changes_tables: bool,
}

impl Code {
    /// Reads all functions of a valid module.
    pub(super) fn read(
        bytes: &[u8],
        outline: &Outline<'_>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Code, Halt> {
        let mut code = Code::default();
        let mut validator = Validator::new_with_features(FEATURES);
        let mut buffers = Default::default();
        for payload in Parser::new(0).parse_all(bytes) {
            if let ValidPayload::Func(function, body) = validator.payload(&payload?)? {
                let mut types = function.into_validator(buffers);
                let mut reader = body.get_binary_reader();
                types.read_locals(&mut reader)?;
                let operators = OperatorsReader::new(reader);
                let function = code.function(&mut types, operators, outline, is_wanted)?;
                code.functions.push(function);
                buffers = types.into_allocations();
            }
        }
        Ok(code)
    }

    fn function<R: WasmModuleResources>(
        &mut self,
        types: &mut FuncValidator<R>,
        mut operators: OperatorsReader<'_>,
        outline: &Outline<'_>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Function, Halt> {
        let mut function = Function::default();
        let (mut highest, mut widest_call, mut computed) = (0, 0, 0);
        let mut merges = Merges::default();
        let mut merged = MergedValues::default();
        // Equal constants of different types are distinct.
        let mut constants = HashSet::new();
        while !operators.eof() {
            Halt::unless(is_wanted)?;
            let offset = operators.original_position();
            let operator = operators.read()?;
            let before = top(types);
            merged.see(&operator, types, outline);
            types.op(offset, &operator)?;
            merges.see(&operator);
            highest = highest.max(types.operand_stack_height());
            let called = match operator {
                Operator::Call { function_index } => {
                    function.calls.insert(function_index);
                    outline.function_type(function_index)
                }
                Operator::CallIndirect { type_index, .. } => {
                    function.table_calls.insert(type_index);
                    outline.type_at(type_index)
                }
                Operator::RefFunc { function_index } => {
                    self.referenced.insert(function_index);
                    None
                }
                Operator::TableSet { .. }
                | Operator::TableGrow { .. }
                | Operator::TableFill { .. }
                | Operator::TableCopy { .. }
                | Operator::TableInit { .. }
                | Operator::ElemDrop { .. }
                | Operator::DataDrop { .. } => {
                    self.changes_tables = true;
                    None
                }
                Operator::I32Const { value } => {
                    constants.insert((ValType::I32, i64::from(value)));
                    None
                }
                Operator::I64Const { value } => {
                    constants.insert((ValType::I64, value));
                    None
                }
                _ => None,
            };
            computed += match called {
                Some(ty) => {
                    let results = register_bytes(ty.results());
                    widest_call = widest_call.max(register_bytes(ty.params()) + results);
                    INTEGER_BYTES + results
                }
                None if leaves_nothing(&operator) => 0,
                None => before.max(top(types)),
            };
        }
        function.merges = merges.count;
        let locals = (0..types.len_locals()).filter_map(|local| types.get_local_type(local));
        let locals: u64 = locals.map(bytes_of).sum();
        let operands = u64::from(highest) * VECTOR_BYTES;
        let constants = constants.len() as u64 * INTEGER_BYTES;
        function.frame_bytes = BARE_FRAME_BYTES
            + locals
            + operands
            + widest_call
            + constants
            + computed
            + merged.bytes;
        Ok(function)
    }
}

/// Counts the operands that no instruction computes: they arise where paths merge.
#[derive(Default)]
struct MergedValues {
    /// The locals whose present values are counted already.
    counted: BTreeSet<u32>,
    bytes: u64,
}

impl MergedValues {
    /// Takes an operator that `types` has not seen yet.
    fn see<R: WasmModuleResources>(
        &mut self,
        operator: &Operator<'_>,
        types: &FuncValidator<R>,
        outline: &Outline<'_>,
    ) {
        match *operator {
            Operator::LocalGet { local_index } => {
                let is_new = self.counted.insert(local_index);
                self.bytes +=
                    types.get_local_type(local_index).filter(|_| is_new).map_or(0, bytes_of);
            }
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                self.counted.insert(local_index);
            }
            Operator::Loop { blockty } => {
                self.counted.clear();
                self.bytes += block_bytes(blockty, outline).0;
            }
            // The locals revert to their values before the `if`.
            Operator::Else => self.counted.clear(),
            Operator::End => {
                self.counted.clear();
                let block = types.get_control_frame(0);
                self.bytes += block.map_or(0, |block| block_bytes(block.block_type, outline).1);
            }
            _ => {}
        }
    }
}

/// The sizes of a block's parameters and of its results.
fn block_bytes(block: BlockType, outline: &Outline<'_>) -> (u64, u64) {
    match block {
        BlockType::Empty => (0, 0),
        BlockType::Type(result) => (0, bytes_of(result)),
        BlockType::FuncType(index) => outline
            .type_at(index)
            .map_or((0, 0), |ty| (register_bytes(ty.params()), register_bytes(ty.results()))),
    }
}

/// Counts [`Function::merges`].
#[derive(Default)]
struct Merges {
    /// For each open block the locals set in it so far.
    open: Vec<BTreeSet<u32>>,
    count: u64,
}

impl Merges {
    fn see(&mut self, operator: &Operator<'_>) {
        match operator {
            // The module will be refused, and further counting would be as slow as compiling.
            _ if self.count > MAX_MERGES => {}
            Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } => {
                self.open.push(BTreeSet::new());
            }
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                if let Some(innermost) = self.open.last_mut() {
                    innermost.insert(*local_index);
                }
            }
            Operator::End => {
                let Some(mut set) = self.open.pop() else { return };
                self.count += set.len() as u64;
                if let Some(around) = self.open.last_mut() {
                    // Merge the smaller set into the larger.
                    if around.len() < set.len() {
                        std::mem::swap(around, &mut set);
                    }
                    around.append(&mut set);
                }
            }
            _ => {}
        }
    }
}

/// The size of the top operand.
fn top<R: WasmModuleResources>(types: &FuncValidator<R>) -> u64 {
    types.get_operand_type(0).flatten().map_or(INTEGER_BYTES, bytes_of)
}

fn register_bytes(types: &[ValType]) -> u64 {
    types.iter().map(|ty| bytes_of(*ty)).sum()
}

fn bytes_of(ty: ValType) -> u64 {
    match ty {
        ValType::I32 | ValType::I64 | ValType::Ref(_) => INTEGER_BYTES,
        ValType::F32 | ValType::F64 | ValType::V128 => VECTOR_BYTES,
    }
}

/// Whether an instruction produces no new value: it only names one, or is control flow. Integer
/// constants and [`MergedValues`] are counted separately.
fn leaves_nothing(operator: &Operator<'_>) -> bool {
    use Operator::*;
    matches!(
        operator,
        LocalGet { .. }
            | LocalSet { .. }
            | LocalTee { .. }
            | I32Const { .. }
            | I64Const { .. }
            | Nop
            | Drop
            | Unreachable
            | Block { .. }
            | Loop { .. }
            | If { .. }
            | Else
            | End
            | Br { .. }
            | BrIf { .. }
            | BrTable { .. }
            | Return
    )
}
