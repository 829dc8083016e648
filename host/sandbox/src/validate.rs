//! Validation of a module, one instruction at a time, so that it can be stopped.
//!
//! It runs in the node's own process, and a call of two bytes can push a thousand operands.

use wasmparser::{
    FuncValidator, FuncValidatorAllocations, FunctionBody, Parser, ValidPayload, Validator,
    ValidatorResources, WasmFeatures,
};

use super::error::ModuleError;
use super::frame::MAX_OPERANDS;

/// Why a pass over a module's code ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Halt {
    #[error(transparent)]
    Invalid(#[from] wasmparser::Error),
    #[error(transparent)]
    Refused(ModuleError),
}

impl Halt {
    /// Fails if the result is no longer wanted.
    pub(super) fn unless(is_wanted: &dyn Fn() -> bool) -> Result<(), Halt> {
        if is_wanted() { Ok(()) } else { Err(Halt::Refused(ModuleError::Abandoned)) }
    }
}

/// Validates a module with these features.
pub(super) fn validate(
    bytes: &[u8],
    features: WasmFeatures,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(), Halt> {
    let mut validator = Validator::new_with_features(features);
    let mut parser = Parser::new(0);
    parser.set_features(features);
    let mut buffers = FuncValidatorAllocations::default();
    for payload in parser.parse_all(bytes) {
        Halt::unless(is_wanted)?;
        if let ValidPayload::Func(function, body) = validator.payload(&payload?)? {
            let mut types = function.into_validator(buffers);
            validate_function(&mut types, &body, is_wanted)?;
            buffers = types.into_allocations();
        }
    }
    Ok(())
}

fn validate_function(
    types: &mut FuncValidator<ValidatorResources>,
    body: &FunctionBody<'_>,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(), Halt> {
    let mut reader = body.get_binary_reader();
    types.read_locals(&mut reader)?;
    reader.set_features(*types.features());
    while !reader.eof() {
        Halt::unless(is_wanted)?;
        let offset = reader.original_position();
        reader.visit_operator(&mut types.visitor(offset))??;
        let operands = u64::from(types.operand_stack_height());
        if operands > MAX_OPERANDS {
            return Err(Halt::Refused(ModuleError::Limit {
                what: format!("the number of operands of function {}", types.index()),
                found: operands,
                limit: MAX_OPERANDS,
                help: "split the function",
            }));
        }
    }
    reader.finish_expression(&types.visitor(reader.original_position()))?;
    Ok(())
}
