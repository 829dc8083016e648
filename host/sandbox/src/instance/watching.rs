//! An instance's account of a call, for the metrics of methods or for a tracer. The call has its result by then.

use std::sync::Arc;

use wasmtime::Val;

use super::{Instance, Visit};
use crate::backtrace::{Stack, Visited};
use crate::error::FailureKind;
use crate::host_calls::clip;
use crate::limits::MAX_DEEP_RECURSION_BYTES;
use crate::log::is_muted;
use crate::methods::{MethodUse, method_at};
use crate::module::Watcher;
use crate::state::{Entry, Job, Phase};
use crate::tap::is_fault;
use crate::{abi, image, stack, turn};

/// What an interpreter may use to report its frames, beyond the limits of the call.
const REPORT_FUEL: u64 = 200_000_000;
const REPORT_MEMORY_BYTES: usize = 16 << 20;
/// Bytes of its report that are read.
const MAX_REPORT_BYTES: usize = 64 << 10;
/// Bytes of a method's name in a trace. A caller may send any word.
const MAX_METHOD_BYTES: usize = 128;

impl Instance {
    /// Tells the watcher of a visit that began at this position and fuel of the job.
    pub(super) fn report(
        &mut self,
        job: &Job,
        (position, fuel_before): (usize, u64),
        visit: &Visit,
        stack: Option<Stack>,
    ) {
        let Some(call) = job.calls.get(position) else { return };
        let (method, fuel) = (method_at(job, position), job.fuel - fuel_before);
        match &self.watcher {
            // A muted call is a rerun or a trial.
            Some(Watcher::Meter(meter))
                if matches!(job.entry, Entry::Apply | Entry::Query) && !is_muted() =>
            {
                let used = MethodUse { fuel, ..self.counted(job, position, visit) };
                meter.count(call.environment.keyspace, method.unwrap_or_default(), used);
            }
            Some(Watcher::Tracer(probe)) => {
                let probe = Arc::clone(probe);
                let export = if job.entry == Entry::Query { abi::QUERY } else { abi::APPLY };
                let method =
                    method.filter(|name| self.store.data().log.has_objects && !name.is_empty());
                let method = clip(method.unwrap_or(export).as_bytes(), MAX_METHOD_BYTES);
                let stack = stack.filter(|_| matches!(visit, Visit::Trapped(_)));
                let stack = stack.map(|stack| self.script_stack().unwrap_or(stack));
                probe.report(Visited { method, fuel, stack });
            }
            _ => {}
        }
    }

    /// The call and the fault that a visit counts as.
    fn counted(&self, job: &Job, position: usize, visit: &Visit) -> MethodUse {
        let has_faulted = match (visit, job.results.get(position)) {
            // It had only a part of its fuel, and runs again with all of it.
            (Visit::Trapped(failure), _)
                if failure.kind == FailureKind::OutOfFuel
                    && self.store.data().fuel_per_command < job.fuel_limit =>
            {
                return MethodUse::default();
            }
            (Visit::Trapped(_), _) => true,
            (_, Some(Err(failure))) => is_fault(failure, job.calls[position].is_wake),
            (_, Some(Ok(response))) if job.entry == Entry::Query => {
                turn::holds(&job.calls[position].payload, response)
            }
            _ => false,
        };
        MethodUse { calls: 1, faults: has_faulted.into(), fuel: 0 }
    }

    /// The frames of the program that this trapped instance interprets, if it is an interpreter's. The instance
    /// has no job now, so the export reaches no storage and no result.
    fn script_stack(&mut self) -> Option<Stack> {
        let export = self.exports.get_typed_func::<(), u64>(&mut self.store, abi::FRAMES).ok()?;
        let state = self.store.data_mut();
        state.phase = Phase::Over;
        state.limiter.limit_bytes = state.limiter.granted_bytes + REPORT_MEMORY_BYTES;
        self.store.set_fuel(REPORT_FUEL).ok()?;
        self.stack_left.set(&mut self.store, Val::I32(MAX_DEEP_RECURSION_BYTES as i32)).ok()?;
        let mut found = 0_u64;
        // The trap may have left the interpreter's heap half changed. The report is empty if it fails for that.
        if stack::run(|| export.call(&mut self.store, ()).map(|result| found = result)).is_err() {
            stack::release();
        }
        let (start, len) = ((found >> 32) as usize, found as u32 as usize);
        let report = image::memory(&self.store).data(&self.store).get(start..start + len);
        Some(Stack::Script(clip(report.unwrap_or_default(), MAX_REPORT_BYTES)))
    }
}
