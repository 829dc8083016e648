//! The state in which every call of a module begins. It is worked out once, from the module's bytes alone:
//! under fixed limits, and without storage, time or entropy.
//!
//! A new instance costs system calls and page faults, so an instance is reset to an [`Image`] where that is
//! possible. Memory cannot shrink, and most allocators grow it before the first command is pulled. So the
//! image of such a module is taken after empty batches, provided that a further one changes nothing. The
//! work before a pull is not charged to a command, so fuel is that of a new instance too.

use super::accounting::Accounting;
use super::error::{HostError, PluginFailure};
use super::executor::MAX_KEPT_BYTES;
use super::image::Image;
use super::instance::{Ended, Instance, Visit};
use super::limits::{INITIALISER_FUEL, INITIALISER_GROWTH_BYTES, Limits};
use super::module::PluginModule;
use super::state::Job;

/// Limits for an empty batch that becomes part of an image. A module could notice such batches, so these are
/// the same in all releases.
pub(super) const WARM_UP: Limits =
    Limits { fuel_per_command: 100_000, memory_bytes: 2 << 20, fresh_instances: false };
/// The same for an interpreter, whose calls touch pages all over its heap: each would be a fault.
const WARM_UP_OF_INTERPRETER: Limits = Limits { memory_bytes: 8 << 20, ..WARM_UP };
/// A larger module is reset to the state of a new instance, up to this size. Beyond it, its instance would
/// evict those of other modules.
const MAX_SHORTCUT_BYTES: usize = MAX_KEPT_BYTES / 2;
/// Bytes of a reset that do not count for scheduling.
const FREE_RESET_BYTES: usize = 2 << 20;
/// Bytes of an image that are restored in about the time of one unit of fuel.
const BYTES_PER_UNIT: usize = 16;

pub(super) enum Origin {
    /// A new instance.
    New,
    /// A new instance, or this image as a shortcut.
    Shortcut(Image),
    /// The image that the initialisers left.
    Initialised(Image),
    /// No image can hold the module's tables, so each instance runs the initialisers, for this fuel.
    Repeated(u64),
    /// A new instance: the initialisers failed, and the module may do without them.
    Skipped(PluginFailure),
    /// The initialisers failed, and so does every call.
    Failed(PluginFailure),
}

impl Origin {
    /// Uses one instance at a time.
    pub(super) fn of(module: &PluginModule) -> Result<Origin, HostError> {
        let startup = &module.info().startup;
        let found = match startup.has_initialisers() {
            true => initialised(module),
            false if startup.is_restorable && !module.reuses_instances() => shortcut(module),
            false => Ok(Origin::New),
        };
        match found {
            Ok(origin) => Ok(origin),
            Err(Ended::Host(error)) => Err(error),
            Err(Ended::Plugin(_)) if !startup.has_initialisers() => Ok(Origin::New),
            Err(Ended::Plugin(failure)) if startup.tolerates_failure() => {
                module.log().fault(&failure, None);
                Ok(Origin::Skipped(failure))
            }
            Err(Ended::Plugin(failure)) => Ok(Origin::Failed(failure)),
        }
    }

    /// The image that a shard with these limits resets its instances to, if any.
    pub(super) fn image(&self, limits: &Limits) -> Option<&Image> {
        let image = match self {
            Origin::Shortcut(image) if limits.fuel_per_command >= WARM_UP.fuel_per_command => image,
            Origin::Initialised(image) => image,
            _ => return None,
        };
        (image.memory_bytes() <= limits.memory_bytes).then_some(image)
    }

    /// The cost of preparing a new instance, in units of fuel. Used only for scheduling.
    pub(super) fn effort(&self) -> u64 {
        match self {
            Origin::Initialised(image) => (image.memory_bytes() / BYTES_PER_UNIT) as u64,
            Origin::Repeated(fuel) => *fuel,
            _ => 0,
        }
    }
}

/// The cost of a reset that compared or copied `bytes`, in units of fuel. Used only for scheduling.
pub(super) fn reset_effort(bytes: usize) -> u64 {
    (bytes.saturating_sub(FREE_RESET_BYTES) / BYTES_PER_UNIT) as u64
}

fn initialised(module: &PluginModule) -> Result<Origin, Ended> {
    let memory_bytes = module.info().initial_memory_bytes as usize + INITIALISER_GROWTH_BYTES;
    let limits = Limits { fuel_per_command: INITIALISER_FUEL, memory_bytes, ..Limits::default() };
    let mut instance = Instance::bare(module, limits)?;
    let fuel = instance.initialise(module)?;
    Ok(match module.info().startup.is_restorable {
        true => Origin::Initialised(instance.image()),
        false => Origin::Repeated(fuel),
    })
}

fn shortcut(module: &PluginModule) -> Result<Origin, Ended> {
    let limits = match module.info().manifest.accounting {
        Accounting::V1 => WARM_UP,
        Accounting::V2 => WARM_UP_OF_INTERPRETER,
    };
    if module.info().initial_memory_bytes as usize > limits.memory_bytes {
        let limits = Limits { memory_bytes: MAX_SHORTCUT_BYTES, ..limits };
        return Ok(Origin::Shortcut(Instance::bare(module, limits)?.image()));
    }
    let mut instance = Instance::bare(module, limits)?;
    let declared = instance.image();
    // The first batch leaves different residue on the stack than later ones.
    let mut images = Vec::new();
    for _ in 0..3 {
        let visit = instance.visit(&mut Job::none()).map_err(Ended::Host)?;
        if !matches!(visit, Visit::Returned) || instance.memory_bytes() == declared.memory_bytes() {
            return Ok(Origin::Shortcut(declared));
        }
        images.push(instance.image());
    }
    let settled = images.pop().filter(|last| images.last() == Some(last));
    Ok(settled.map_or(Origin::New, Origin::Shortcut))
}
