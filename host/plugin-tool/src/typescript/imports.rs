//! Takes the imports that a plugin does not use out of the engine, since a node acts on their presence. With
//! `caller` it logs the callers and hides states from readers, and those of messages require a higher feature level.

use std::collections::{BTreeMap, BTreeSet};

use wasm_encoder::{
    CodeSection, Encode, EntityType, ImportSection, Instruction, Module, RawSection,
};
use wasmparser::{FunctionBody, ImportSectionReader, Operator, Parser, Payload, Result, TypeRef};

/// Takes the place of a removed import, so that all functions keep their indexes.
const FILLER: &str = "config";

/// The builder's name of a feature, an import that only it needs, that import's parameters, and its result
/// in a plugin without the feature.
/// A delayed message from another version gets a status that no node gives, and waits.
const OPTIONAL: [(&str, &str, usize, Instruction<'static>); 4] = [
    ("caller", "caller", 2, Instruction::I64Const(-1)),
    ("messages", "origin", 2, Instruction::I64Const(-1)),
    ("messages", "send", 11, Instruction::I32Const(5)),
    ("messages", "send_for", 13, Instruction::I32Const(5)),
];

/// The code that replaces a call, by the function's index.
type Replacements = BTreeMap<u32, Vec<u8>>;

/// Tells the results of [`keep_only`] apart, in a file's name.
pub(super) fn suffix(features: &[&str]) -> String {
    let known = BTreeSet::from(OPTIONAL.map(|(feature, ..)| feature));
    known.into_iter().filter(|one| features.contains(one)).flat_map(|one| ["-", one]).collect()
}

/// The module with the optional imports of these features alone. The engine calls its imports only directly.
pub(super) fn keep_only(features: &[&str], module: &[u8]) -> Result<Vec<u8>> {
    let (mut changed, mut code) = (Module::new(), CodeSection::new());
    let (mut replacements, mut functions) = (Replacements::new(), 0);
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(imports) => {
                changed.section(&replace_imports(features, imports, &mut replacements)?);
            }
            Payload::CodeSectionStart { count, .. } => functions = count,
            Payload::CodeSectionEntry(body) => {
                code.raw(&replace_calls(module, &body, &replacements)?);
                if code.len() == functions {
                    changed.section(&code);
                }
            }
            other => {
                if let Some((id, range)) = other.as_section() {
                    changed.section(&RawSection { id, data: &module[range] });
                }
            }
        }
    }
    Ok(changed.finish())
}

fn replace_imports(
    features: &[&str],
    imports: ImportSectionReader<'_>,
    replacements: &mut Replacements,
) -> Result<ImportSection> {
    let imports = imports.into_imports().collect::<Result<Vec<_>>>()?;
    let filler = imports.iter().find(|import| import.name == FILLER);
    let mut section = ImportSection::new();
    for (index, mut import) in (0..).zip(&imports) {
        let optional = OPTIONAL.into_iter().find(|(_, name, ..)| *name == import.name);
        if let Some((feature, _, parameters, result)) = optional
            && !features.contains(&feature)
        {
            let code = replacements.entry(index).or_default();
            (0..parameters).for_each(|_| Instruction::Drop.encode(code));
            result.encode(code);
            import = filler.expect("the engine reads its configuration");
        }
        let TypeRef::Func(ty) = import.ty else { unreachable!("a plugin imports only functions") };
        section.import(import.module, import.name, EntityType::Function(ty));
    }
    Ok(section)
}

fn replace_calls(
    module: &[u8],
    body: &FunctionBody<'_>,
    replacements: &Replacements,
) -> Result<Vec<u8>> {
    let (mut code, mut copied) = (Vec::new(), body.range().start);
    let mut operators = body.get_operators_reader()?;
    while !operators.eof() {
        if let (Operator::Call { function_index }, start) = operators.read_with_offset()?
            && let Some(replacement) = replacements.get(&function_index)
        {
            code.extend_from_slice(&module[copied..start]);
            code.extend_from_slice(replacement);
            copied = operators.original_position();
        }
    }
    code.extend_from_slice(&module[copied..body.range().end]);
    Ok(code)
}

#[cfg(test)]
mod tests {
    use raft_kv_sandbox::{check_module, uses_messages};

    use super::*;

    #[test]
    fn a_plugin_imports_only_the_features_that_it_uses() {
        for feature in ["", "caller", "messages"] {
            let module = keep_only(&[feature], crate::typescript::ENGINE).unwrap();
            assert_eq!(check_module(&module).unwrap().takes_caller, feature == "caller");
            assert_eq!(uses_messages(&module), feature == "messages");
        }
    }
}
