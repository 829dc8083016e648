//! The parts of a module that the checks and the stack analysis need.

use wasmparser::{
    CompositeInnerType, ConstExpr, DataKind, ElementItems, ElementKind, ElementSectionReader,
    ExternalKind, FuncType, FunctionBody, MemoryType, Operator, Parser, Payload, TableInit,
    TableType, TypeRef, ValType,
};

use super::abi;

const PAGE_BYTES: u64 = 64 << 10;

/// The result of one pass over the module, without parsing function bodies.
#[derive(Default)]
pub(super) struct Outline<'a> {
    pub(super) manifests: Vec<&'a [u8]>,
    pub(super) types: Vec<Option<FuncType>>,
    pub(super) imports: Vec<(&'a str, &'a str, TypeRef)>,
    /// Type indices of imported and own functions, in index order.
    pub(super) functions: Vec<u32>,
    pub(super) tables: Vec<TableType>,
    pub(super) memories: Vec<MemoryType>,
    pub(super) globals: u64,
    /// The index and type of each global that code can set.
    pub(super) mutable_globals: Vec<(u32, ValType)>,
    pub(super) exports: Vec<(&'a str, ExternalKind, u32)>,
    pub(super) start: Option<u32>,
    pub(super) bodies: Vec<FunctionBody<'a>>,
    /// The end offset of each active data segment.
    pub(super) data_ends: Vec<u64>,
    /// The table index and end offset of each active element segment.
    pub(super) element_ends: Vec<(u32, u64)>,
    /// Functions that are referenced outside of code, and so may be in a table.
    pub(super) referenced: Vec<u32>,
}

/// A segment's start offset, which can only be a literal constant.
fn offset(constant: &ConstExpr<'_>) -> wasmparser::Result<u64> {
    match constant.get_operators_reader().read()? {
        Operator::I32Const { value } => Ok(u64::from(value.cast_unsigned())),
        _ => Ok(0),
    }
}

impl<'a> Outline<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> wasmparser::Result<Outline<'a>> {
        let mut outline = Outline::default();
        for payload in Parser::new(0).parse_all(bytes) {
            outline.add(payload?)?;
        }
        Ok(outline)
    }

    fn add(&mut self, payload: Payload<'a>) -> wasmparser::Result<()> {
        match payload {
            Payload::CustomSection(section) if section.name() == abi::MANIFEST_SECTION => {
                self.manifests.push(section.data());
            }
            Payload::TypeSection(groups) => {
                for group in groups {
                    for ty in group?.into_types() {
                        self.types.push(match ty.composite_type.inner {
                            CompositeInnerType::Func(ty) => Some(ty),
                            _ => None,
                        });
                    }
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    if let TypeRef::Func(ty) = import.ty {
                        self.functions.push(ty);
                    }
                    self.imports.push((import.module, import.name, import.ty));
                }
            }
            Payload::FunctionSection(types) => {
                for ty in types {
                    self.functions.push(ty?);
                }
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    let table = table?;
                    self.tables.push(table.ty);
                    if let TableInit::Expr(first) = table.init {
                        self.refer(&first)?;
                    }
                }
            }
            Payload::MemorySection(memories) => {
                for memory in memories {
                    self.memories.push(memory?);
                }
            }
            Payload::GlobalSection(globals) => {
                self.globals = u64::from(globals.count());
                for (index, global) in (0..).zip(globals) {
                    let global = global?;
                    self.refer(&global.init_expr)?;
                    if global.ty.mutable {
                        self.mutable_globals.push((index, global.ty.content_type));
                    }
                }
            }
            Payload::ElementSection(segments) => self.add_elements(segments)?,
            Payload::DataSection(segments) => {
                for segment in segments {
                    let segment = segment?;
                    if let DataKind::Active { offset_expr, .. } = segment.kind {
                        let start = offset(&offset_expr)?;
                        self.data_ends.push(start + segment.data.len() as u64);
                    }
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export?;
                    self.exports.push((export.name, export.kind, export.index));
                }
            }
            Payload::StartSection { func, .. } => self.start = Some(func),
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            _ => {}
        }
        Ok(())
    }

    fn add_elements(&mut self, segments: ElementSectionReader<'a>) -> wasmparser::Result<()> {
        for segment in segments {
            let segment = segment?;
            if let ElementKind::Active { table_index, offset_expr } = &segment.kind {
                let count = match &segment.items {
                    ElementItems::Functions(functions) => functions.count(),
                    ElementItems::Expressions(_, elements) => elements.count(),
                };
                let end = offset(offset_expr)? + u64::from(count);
                self.element_ends.push((table_index.unwrap_or(0), end));
            }
            match segment.items {
                ElementItems::Functions(functions) => {
                    for function in functions {
                        self.referenced.push(function?);
                    }
                }
                ElementItems::Expressions(_, elements) => {
                    for element in elements {
                        self.refer(&element?)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Notes the functions that a constant names.
    fn refer(&mut self, constant: &ConstExpr<'a>) -> wasmparser::Result<()> {
        for operator in constant.get_operators_reader() {
            if let Operator::RefFunc { function_index } = operator? {
                self.referenced.push(function_index);
            }
        }
        Ok(())
    }

    pub(super) fn export(&self, name: &str) -> Option<(ExternalKind, u32)> {
        self.exports.iter().find(|export| export.0 == name).map(|export| (export.1, export.2))
    }

    /// The functions that the host enters in any case.
    pub(super) fn entries(&self) -> impl Iterator<Item = u32> {
        let names = [abi::APPLY, abi::QUERY, abi::MIGRATE, abi::VALIDATE_CONFIG, abi::INITIALIZE];
        let exports = names.into_iter().filter_map(|name| self.export(name));
        exports.map(|(_, index)| index).chain(self.start)
    }

    pub(super) fn function_type(&self, index: u32) -> Option<&FuncType> {
        self.type_at(*self.functions.get(index as usize)?)
    }

    pub(super) fn type_at(&self, index: u32) -> Option<&FuncType> {
        self.types.get(index as usize)?.as_ref()
    }

    pub(super) fn initial_memory_bytes(&self) -> u64 {
        self.memories.first().map_or(0, |memory| memory.initial.saturating_mul(PAGE_BYTES))
    }
}
