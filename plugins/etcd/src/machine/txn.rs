//! Transactions. All compares, nested ones too, see the state before the first write. An operation sees
//! the writes before it. A single range, put or delete is a transaction too.

use prost::{Message, bytes::Bytes};
use raft_kv_sdk::{Failure, QueryContext};

use super::{
    checks, leases,
    reads::{self, Budget},
    rows::{State, Version},
    store::{Store, VALUE_BYTE_FUEL, VISIT_FUEL, fuel_of, step_fuel},
};
use crate::protocol::{
    Compare, CompareResult, CompareTarget, NO_END, Operation, Position, Refusal, Reply, Step,
    TxnRequest,
    jobs::{LongQuery, QueryStep},
};

const LONGEST_NEXT_KEY: usize = 2 << 10;
/// Comparing takes this much fuel for each byte of a shared prefix.
const COMPARE_BYTE_FUEL: u64 = 20;

/// How far a transaction has come.
#[derive(Message)]
pub(super) struct Progress {
    /// Whether each compare so far held.
    #[prost(bool, repeated, tag = "1")]
    verdicts: Vec<bool>,
    /// One for each operation that has begun.
    #[prost(message, repeated, tag = "2")]
    steps: Vec<Step>,
    /// The key at which an unfinished compare or delete continues; else empty.
    #[prost(bytes = "bytes", tag = "3")]
    pub next: Bytes,
    /// Whether that compare has met a key.
    #[prost(bool, tag = "4")]
    has_met_key: bool,
}

/// Begins or continues a transaction. There is no reply if the fuel did not suffice.
pub(super) fn apply(
    store: &mut Store<'_, '_>,
    txn: &TxnRequest,
    progress: &mut Progress,
) -> Result<Option<Reply>, Refusal> {
    // Later steps read no pages, so that the reply stays short.
    let mut budget = (store.state.job == 0).then_some(Budget::COMMAND);
    if store.state.job == 0 {
        checks::check(txn)?;
    }
    let path = Path::of(store.context, &store.state, txn, progress, &mut store.fuel)?;
    let Some(Path { branches, operations }) = path else { return Ok(None) };
    let Progress { steps, next, .. } = progress;
    for operation in &operations[steps.len() - usize::from(!next.is_empty())..] {
        if store.fuel == 0 {
            return Ok(None);
        }
        if next.is_empty() {
            steps.push(read(store.context, operation, store.position(), budget.as_mut()));
        }
        let (step, before) = (steps.last_mut().expect("the operation has begun"), store.changes);
        match operation {
            Operation::Put(put) => store.put(put)?,
            Operation::Delete(one) => {
                let from = if next.is_empty() { &one.key } else { &*next };
                *next = store.delete_range(from, &one.range_end).unwrap_or_default();
                step.deleted += i64::from(store.changes - before);
                store.spend(fuel_of(&one.key));
            }
            Operation::Range(_) | Operation::Txn(_) => {}
        }
        step.revision = store.revision();
        if !next.is_empty() {
            return Ok(None);
        }
    }
    let has_written = store.changes > 0;
    store.commit();
    Ok(Some(Reply { branches, steps: std::mem::take(steps), has_written, ..Reply::default() }))
}

/// There is no reply if the fuel did not suffice for the compares.
pub(super) fn query(
    context: &QueryContext<'_>,
    state: &State,
    txn: &TxnRequest,
    progress: &mut Progress,
    mut fuel: u64,
) -> Result<Option<Reply>, Refusal> {
    checks::check(txn)?;
    let path = Path::of(context, state, txn, progress, &mut fuel)?;
    let Some(Path { branches, operations }) = path else { return Ok(None) };
    let (revision, mut budget) = (state.revision, Budget::of_query(context));
    let step =
        |one| Step { revision, ..read(context, one, Position::after(revision), Some(&mut budget)) };
    let steps = operations.into_iter().map(step).collect();
    Ok(Some(Reply { branches, steps, ..Reply::default() }))
}

pub(super) fn query_step(
    context: &QueryContext<'_>,
    state: &State,
    call: LongQuery,
) -> Result<QueryStep, Failure> {
    let LongQuery { txn, revision, progress } = call;
    if revision < state.floor {
        return Err(Refusal::Compacted.into());
    }
    let is_valid = revision <= state.revision && !txn.may_write();
    let progress = Progress::decode(progress).ok().filter(|one| is_valid && one.steps.is_empty());
    let (mut progress, then) =
        (progress.ok_or(Refusal::Malformed)?, State { revision, ..state.clone() });
    let reply = query(context, &then, &txn, &mut progress, step_fuel(context))?;
    let reply = reply.map(|reply| Reply { revision, compacted: state.compacted, ..reply });
    Ok(QueryStep { reply, progress: progress.encode_to_vec().into() })
}

/// Reads the range that an operation shows, before it runs.
fn read(
    context: &QueryContext<'_>,
    one: &Operation,
    now: Position,
    budget: Option<&mut Budget>,
) -> Step {
    let Some(range) = one.range() else { return Step::default() };
    let at = if range.revision > 0 { Position::after(range.revision) } else { now };
    let budget = budget.filter(|budget| !budget.is_spent());
    let page = budget.map(|budget| reads::page(context, &range.read(at), budget));
    // The budget does not count next keys. Few pages have one: each has spent the budget, or much of its work.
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
    /// None if the fuel did not suffice for the compares.
    fn of(
        context: &QueryContext<'_>,
        state: &State,
        txn: &'a TxnRequest,
        progress: &mut Progress,
        fuel: &mut u64,
    ) -> Result<Option<Self>, Refusal> {
        let (mut path, mut compares) = (Path::default(), 0);
        let followed = path.follow(txn, &mut |compare| {
            if compares == progress.verdicts.len() {
                let verdict = holds(context, state, compare, progress, fuel)?;
                progress.verdicts.push(verdict);
            }
            compares += 1;
            Some(progress.verdicts[compares - 1])
        });
        if followed.is_some() && progress.steps.is_empty() {
            path.check(context, state)?;
        }
        Ok(followed.map(|()| path))
    }

    /// Finds every reason for which an operation would fail.
    fn check(&self, context: &QueryContext<'_>, state: &State) -> Result<(), Refusal> {
        // Other deletes cannot precede a put of one of their keys.
        let mut deleted_from: Option<&Bytes> = None;
        for operation in &self.operations {
            if let Operation::Delete(one) = operation
                && one.range_end == NO_END
            {
                deleted_from = Some(deleted_from.map_or(&one.key, |from| from.min(&one.key)));
            }
            let Operation::Put(put) = operation else { continue };
            if (put.ignore_value || put.ignore_lease)
                && (deleted_from.is_some_and(|from| put.key >= from)
                    || reads::newest(context, &put.key).is_none())
            {
                return Err(Refusal::KeyNotFound);
            }
            if put.lease != 0 && !leases::exists(context, put.lease) {
                return Err(Refusal::LeaseNotFound);
            }
        }
        for operation in &self.operations {
            let Operation::Range(range) = operation else { continue };
            if range.revision > state.revision {
                return Err(Refusal::FutureRevision);
            }
            if (1..state.compacted).contains(&range.revision) {
                return Err(Refusal::Compacted);
            }
        }
        Ok(())
    }

    fn follow(
        &mut self,
        txn: &'a TxnRequest,
        holds: &mut impl FnMut(&Compare) -> Option<bool>,
    ) -> Option<()> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && holds(compare)?;
        }
        self.branches.push(succeeded);
        for operation in txn.branch(succeeded) {
            match operation {
                Operation::Txn(inner) => self.follow(inner, holds)?,
                _ => self.operations.push(operation),
            }
        }
        Some(())
    }
}

/// Whether a compare holds for every key of its range; none if the fuel did not suffice. A missing key has zeros,
/// and no value to compare.
fn holds(
    context: &QueryContext<'_>,
    state: &State,
    compare: &Compare,
    Progress { next, has_met_key, .. }: &mut Progress,
    fuel: &mut u64,
) -> Option<bool> {
    let (at, from) = (Position::after(state.revision), std::mem::take(next));
    let from = if from.is_empty() { &compare.key } else { &from };
    let (is_of_values, mut has_failed) = (compare.target() == CompareTarget::Value, false);
    reads::visit_heads(context, from, &compare.range_end, |key, head| {
        if *fuel == 0 {
            *next = Bytes::copy_from_slice(key);
            return false;
        }
        // A query can meet later changes, or those of a job.
        let (version, mut cost) = match head.position >= at {
            true => (reads::earlier(context, key, at), fuel_of(key)),
            false => (Some(head).filter(Version::is_live), VISIT_FUEL + key.len() as u64),
        };
        if let Some(version) = version {
            (*has_met_key, has_failed) = (true, !holds_for(context, compare, &version));
            if is_of_values {
                cost += fuel_of(key) + VALUE_BYTE_FUEL * version.bytes;
                cost += COMPARE_BYTE_FUEL * compare.value.len() as u64;
            }
        }
        *fuel = fuel.saturating_sub(cost);
        !has_failed
    });
    next.is_empty().then(|| match std::mem::take(has_met_key) {
        true => !has_failed,
        false => !is_of_values && holds_for(context, compare, &Version::default()),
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
