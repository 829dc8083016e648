//! Transactions. All compares, nested ones too, see the state before the first write. An operation sees
//! the writes before it. A single range, put or delete is a transaction too.

use raft_kv_sdk::QueryContext;

use super::{
    checks, leases,
    reads::{self, Budget},
    rows::{State, Version},
    store::Store,
};
use crate::protocol::{
    Compare, CompareResult, CompareTarget, Operation, Position, Refusal, Reply, Step, TxnRequest,
};

const LONGEST_NEXT_KEY: usize = 2 << 10;

pub(super) fn apply(store: &mut Store<'_, '_>, txn: &TxnRequest) -> Result<Reply, Refusal> {
    let Path { branches, operations } = Path::of(store.context, &store.state, txn)?;
    let (mut steps, mut budget) = (Vec::with_capacity(operations.len()), Budget::COMMAND);
    for operation in operations {
        let mut step = read(store.context, operation, store.position(), &mut budget);
        match operation {
            Operation::Put(put) => store.put(put)?,
            Operation::Delete(one) => step.deleted = store.delete_range(&one.key, &one.range_end),
            Operation::Range(_) | Operation::Txn(_) => {}
        }
        steps.push(Step { revision: store.revision(), ..step });
    }
    let has_written = store.position().ordinal > 0;
    store.commit();
    Ok(Reply { branches, steps, has_written, ..Reply::default() })
}

pub(super) fn query(
    context: &QueryContext<'_>,
    state: &State,
    txn: &TxnRequest,
) -> Result<Reply, Refusal> {
    let Path { branches, operations } = Path::of(context, state, txn)?;
    let (revision, mut budget) = (state.revision, Budget::of_query(context));
    let step =
        |one| Step { revision, ..read(context, one, Position::after(revision), &mut budget) };
    Ok(Reply { branches, steps: operations.into_iter().map(step).collect(), ..Reply::default() })
}

/// Reads the range that an operation shows, before it runs.
fn read(context: &QueryContext<'_>, one: &Operation, now: Position, budget: &mut Budget) -> Step {
    let Some(range) = one.range() else { return Step::default() };
    let at = if range.revision > 0 { Position::after(range.revision) } else { now };
    let page = (!budget.is_spent()).then(|| reads::page(context, &range.read(at), budget));
    // Only the page that spends the budget has a next key, which the budget does not count.
    let page = page.filter(|page| page.next.len() <= LONGEST_NEXT_KEY);
    Step { at, page, ..Step::default() }
}

/// The branches and operations that a transaction executes.
#[derive(Default)]
struct Path<'a> {
    branches: Vec<bool>,
    /// Without the nested transactions themselves.
    operations: Vec<&'a Operation>,
}

impl<'a> Path<'a> {
    fn of(context: &QueryContext<'_>, state: &State, txn: &'a TxnRequest) -> Result<Self, Refusal> {
        checks::check(txn)?;
        let mut path = Path::default();
        path.follow(context, txn);
        for operation in &path.operations {
            let Operation::Put(put) = operation else { continue };
            if (put.ignore_value || put.ignore_lease) && reads::newest(context, &put.key).is_none()
            {
                return Err(Refusal::KeyNotFound);
            }
            if put.lease != 0 && !leases::exists(context, put.lease) {
                return Err(Refusal::LeaseNotFound);
            }
        }
        for operation in &path.operations {
            let Operation::Range(range) = operation else { continue };
            if range.revision > state.revision {
                return Err(Refusal::FutureRevision);
            }
            if (1..state.compacted).contains(&range.revision) {
                return Err(Refusal::Compacted);
            }
        }
        Ok(path)
    }

    fn follow(&mut self, context: &QueryContext<'_>, txn: &'a TxnRequest) {
        let succeeded = txn.compare.iter().all(|compare| holds(context, compare));
        self.branches.push(succeeded);
        for operation in txn.branch(succeeded) {
            match operation {
                Operation::Txn(inner) => self.follow(context, inner),
                _ => self.operations.push(operation),
            }
        }
    }
}

/// Whether a compare holds for every key of its range. A missing key has zeros, and no value to compare.
fn holds(context: &QueryContext<'_>, compare: &Compare) -> bool {
    let mut found = None;
    reads::visit_heads(context, &compare.key, &compare.range_end, |_, head| {
        if head.is_live() {
            found = Some(holds_for(context, compare, &head));
        }
        found != Some(false)
    });
    found.unwrap_or_else(|| {
        compare.target() != CompareTarget::Value && holds_for(context, compare, &Version::default())
    })
}

fn holds_for(context: &QueryContext<'_>, compare: &Compare, key: &Version) -> bool {
    let order = match compare.target() {
        CompareTarget::Version => key.version.cmp(&compare.version),
        CompareTarget::Create => key.create_revision.cmp(&compare.create_revision),
        CompareTarget::Mod => key.position.revision.cmp(&compare.mod_revision),
        CompareTarget::Value => key.with_value(context).value.cmp(&compare.value),
        CompareTarget::Lease => key.lease.cmp(&compare.lease),
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
    }
}
