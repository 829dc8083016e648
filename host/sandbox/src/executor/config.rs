//! Asks a module whether it accepts a configuration. No log entry depends on the answer.

use bytes::Bytes;

use super::{Budget, Executor, run_alone};
use crate::abi::VALIDATE_CONFIG;
use crate::state::{Call, Entry, Job};
use crate::{Environment, FailureKind, HostError, Limits, MemoryStorage, PluginModule, Seed};

/// Keeps the lines of a validation out of every keyspace's log.
const NO_KEYSPACE: u64 = u64::MAX;

impl Executor {
    /// Why a module refuses a configuration, if it does. It runs on a fresh instance over empty storage,
    /// so the text holds no stored data.
    ///
    /// # Errors
    /// If this node failed.
    pub fn validate_config(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        config: Bytes,
    ) -> Result<Option<String>, HostError> {
        if module.linked().code().get_export(VALIDATE_CONFIG).is_none() {
            return Ok(None);
        }
        let what = if config.is_empty() { "an empty configuration" } else { "the configuration" };
        let call = Call {
            slot: 0,
            environment: Environment {
                keyspace: NO_KEYSPACE,
                slots: 1,
                ..Environment::configured(config.clone())
            },
            index: 0,
            time_ms: 0,
            position: 0,
            generation: 0,
            seed: Seed::Given([0; 32]),
            payload: config,
            key: None,
            caller: None,
            is_wake: false,
            may_take_turn: false,
        };
        let mut job =
            Job::new(Entry::ValidateConfig, vec![call], Box::new(MemoryStorage::default()));
        job.fuel_limit = limits.fuel_per_command;
        run_alone(module, &mut Budget::full(limits), &mut job)?;
        Ok(job.results.pop().and_then(Result::err).map(|failure| match failure.kind {
            FailureKind::Failed => format!("{module} refuses {what}: {}", failure.message),
            _ => format!("{module} fails on {what}: {failure}"),
        }))
    }
}
