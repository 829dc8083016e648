//! A module's call graph, and the stack bounds derived from it.
//!
//! Direct calls have known targets. An indirect call can reach every function of its type that is
//! or could be in a table. Each type is therefore a node of the graph, so that a thousand indirect
//! calls to a thousand functions take two thousand edges.
//!
//! Recursive functions are found as the graph's strongly connected components, and get a run-time
//! guard ([`instrument`](super::instrument)). Any other function is on the stack at most once, so
//! the heaviest path bounds their total frame size.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use petgraph::{algo::kosaraju_scc, graph::DiGraph};

use super::frame::Code;
use super::fuel;
use super::outline::Outline;
use super::validate::Halt;

/// The stack requirements of a module's functions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StackPlan {
    /// The frame size in bytes of each possibly recursive function, by index.
    pub(super) guarded: BTreeMap<u32, u32>,
    /// The extra fuel per call of each function with a large frame, by index. Such a frame is
    /// probed page by page on entry.
    pub(super) charged: BTreeMap<u32, u32>,
    /// The maximum total frame size of the non-recursive functions, in bytes.
    pub(super) others_bytes: u64,
    /// The largest frame's size in bytes, and its function index.
    pub(super) largest_frame: (u64, u32),
    /// The highest count of merged values in one function, and its index.
    pub(super) most_merges: (u64, u32),
    /// The estimated compile effort, which is quadratic in each function's merged values.
    pub(super) merging_work: u64,
    /// The functions that are never called directly, each with its stack use without recursion.
    pub(super) uncalled: BTreeMap<u32, u64>,
    /// Whether any function changes a table or drops a segment.
    pub(super) changes_tables: bool,
}

impl StackPlan {
    /// Reads a valid module.
    pub(super) fn of(
        bytes: &[u8],
        outline: &Outline<'_>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<StackPlan, Halt> {
        let code = Code::read(bytes, outline, is_wanted)?;
        let imported = outline.functions.len() - code.functions.len();
        let successors = edges(&code, outline, imported);
        let frame_of = |node: u32| {
            let own = (node as usize).checked_sub(imported);
            own.and_then(|own| code.functions.get(own)).map_or(0, |f| f.frame_bytes)
        };
        let mut plan = StackPlan { changes_tables: code.changes_tables, ..StackPlan::default() };
        for (index, function) in (imported as u32..).zip(&code.functions) {
            plan.most_merges = plan.most_merges.max((function.merges, index));
            let work = function.merges.saturating_mul(function.merges);
            plan.merging_work = plan.merging_work.saturating_add(work);
            if function.frame_bytes > fuel::FREE_FRAME_BYTES {
                let units = function.frame_bytes / fuel::FRAME_BYTES_PER_UNIT;
                plan.charged.insert(index, u32::try_from(units).unwrap_or(u32::MAX));
            }
        }
        let mut below = vec![0; successors.len()];
        for component in components(&successors) {
            let beyond = component.iter().flat_map(|node| &successors[*node as usize]);
            let deepest = beyond.map(|next| below[*next as usize]).max().unwrap_or(0);
            let first = component[0];
            let recursive = component.len() > 1 || successors[first as usize].contains(&first);
            let weight = if recursive { 0 } else { frame_of(first) };
            for node in component {
                below[node as usize] = deepest + weight;
                let frame = frame_of(node);
                if recursive && frame > 0 {
                    plan.guarded.insert(node, u32::try_from(frame).unwrap_or(u32::MAX));
                }
                plan.largest_frame = plan.largest_frame.max((frame, node));
            }
        }
        let taken = outline.entries().filter_map(|index| below.get(index as usize));
        plan.others_bytes = taken.copied().max().unwrap_or(0);
        plan.uncalled = (0..).zip(below).take(outline.functions.len()).collect();
        for called in code.functions.iter().flat_map(|function| &function.calls) {
            plan.uncalled.remove(called);
        }
        Ok(plan)
    }
}

/// The successors of each node: first the functions, then the types.
fn edges(code: &Code, outline: &Outline<'_>, imported: usize) -> Vec<Vec<u32>> {
    // Structurally equal types share a node.
    let mut nodes = HashMap::new();
    let first = outline.functions.len() as u32;
    let mut node_of = |ty: u32| {
        let next = first + nodes.len() as u32;
        outline.type_at(ty).map(|ty| *nodes.entry(ty).or_insert(next))
    };
    let mut successors: Vec<Vec<u32>> = vec![Vec::new(); imported];
    for function in &code.functions {
        let by_table = function.table_calls.iter().filter_map(|ty| node_of(*ty));
        let by_table: BTreeSet<u32> = by_table.collect();
        successors.push(function.calls.iter().copied().chain(by_table).collect());
    }
    let mut reachable: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    let referenced: BTreeSet<u32> =
        outline.referenced.iter().chain(&code.referenced).copied().collect();
    for function in referenced {
        let ty = outline.functions.get(function as usize);
        if let Some(node) = ty.and_then(|ty| node_of(*ty)) {
            reachable.entry(node).or_default().push(function);
        }
    }
    successors.resize(first as usize + nodes.len(), Vec::new());
    for (node, functions) in reachable {
        successors[node as usize] = functions;
    }
    successors
}

/// The strongly connected components of a graph, in reverse topological order.
fn components(successors: &[Vec<u32>]) -> Vec<Vec<u32>> {
    let mut graph = DiGraph::<(), ()>::new();
    for _ in successors {
        graph.add_node(());
    }
    for (node, next) in (0_u32..).zip(successors) {
        graph.extend_with_edges(next.iter().map(|next| (node, *next)));
    }
    // `tarjan_scc` recurses, and the module's author controls the graph's depth.
    let found = kosaraju_scc(&graph);
    found.iter().map(|nodes| nodes.iter().map(|node| node.index() as u32).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(successors: &[&[u32]]) -> Vec<Vec<u32>> {
        let successors: Vec<Vec<u32>> = successors.iter().map(|next| next.to_vec()).collect();
        let mut found = components(&successors);
        found.iter_mut().for_each(|component| component.sort_unstable());
        found
    }

    #[test]
    fn components_come_after_those_they_lead_to() {
        assert_eq!(sorted(&[&[1], &[2], &[]]), [[2], [1], [0]]);
        // Two cycles, one leading to the other, and a node outside both.
        assert_eq!(sorted(&[&[1, 4], &[0, 2], &[3], &[2], &[]]), [vec![4], vec![2, 3], vec![0, 1]]);
        assert_eq!(sorted(&[&[0]]), [[0]]);
        assert_eq!(sorted(&[]), Vec::<Vec<u32>>::new());
    }

    #[test]
    fn a_chain_of_a_million_needs_no_deep_stack() {
        let successors: Vec<Vec<u32>> =
            (1..=1_000_000).map(|next| vec![next % 1_000_000]).collect();
        assert_eq!(components(&successors).len(), 1);
    }
}
