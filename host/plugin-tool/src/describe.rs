//! Asks a module of objects for its interface, and puts that into the module.

use raft_kv_interface::{Interface, SECTION};
use raft_kv_sandbox::{
    Executor, HostError, Limits, MemoryStorage, PluginEngine, PluginModule, QueryResult, Reuse,
    custom_section, with_custom_section, without_log,
};

use crate::commands::Command;

/// The custom section by which a module says that it answers `$describe`.
const MARK: &str = "raftkv.objects";

/// Whether a module has objects, and no interface yet.
pub fn lacks_interface(module: &[u8]) -> bool {
    custom_section(module, MARK).is_some() && custom_section(module, SECTION).is_none()
}

/// A module's interface, if it has one.
///
/// # Errors
/// If it is malformed.
pub fn interface_of(module: &[u8]) -> Result<Option<Interface>, String> {
    custom_section(module, SECTION).map(Interface::parse).transpose()
}

/// The bytes of a compiled module with its interface, or the reason why it gives none.
///
/// # Errors
/// If this machine cannot run the plugin.
pub fn with_interface(
    engine: &PluginEngine,
    module: &PluginModule,
    bytes: &[u8],
) -> Result<Result<Vec<u8>, String>, HostError> {
    let mut executor = Executor::new(engine, Reuse::Never)?;
    let mut ask = |query: &'static str| {
        let call = Command { key: Default::default(), ..Command::new(query.into()) }.call(0);
        let (limits, storage) = (Limits::default(), Box::new(MemoryStorage::default()));
        let outcome = executor.query(module, &limits, None, vec![call], storage);
        outcome.map(|mut outcome| outcome.results.pop())
    };
    let mut json = match ask("$describe")? {
        Some(QueryResult::Done(Ok(json))) => json.to_vec(),
        Some(QueryResult::Done(Err(failure))) => {
            return Ok(Err(format!("`$describe` failed: {failure}")));
        }
        _ => return Ok(Err("`$describe` has no answer".to_owned())),
    };
    // Without the steps, a switch is checked by its rows alone.
    if let Some(QueryResult::Done(Ok(steps))) = without_log(|| ask("$steps"))?
        && steps.starts_with(b"[{")
        && let Some(members) = json.strip_suffix(b"}")
    {
        json = [members, br#","steps":"#, &steps, b"}"].concat();
    }
    Ok(Interface::parse(&json).map(|_| with_custom_section(bytes, SECTION, &json)))
}
