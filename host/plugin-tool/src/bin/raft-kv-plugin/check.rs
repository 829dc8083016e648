//! `check`: whether a node would take a module, its facts, and its warnings.

use std::path::Path;

use raft_kv_interface::Interface;
use raft_kv_plugin_tool::{describe, determinism, pitfalls, start::new_keyspace_limits};
use raft_kv_sandbox::{Executor, Limits, ModuleHash, PluginModule, Reuse};
use raft_kv_text::escape;
use serde_json::{Value, json};

use super::{Failure, engine, load, output::warn, say, waiting::Waiting};

/// A module that a node would take.
pub(super) struct Checked {
    pub(super) module: PluginModule,
    bytes: Vec<u8>,
    interface: Option<Interface>,
}

/// Prints its warnings, and unless `is_brief` the facts of the module.
pub(super) fn check(path: &Path, is_brief: bool) -> Result<Checked, Failure> {
    let _waiting = is_brief.then(|| Waiting::on("this machine to compile and check the module"));
    let engine = engine()?;
    let (bytes, module) = load(path, &engine)?;
    let skipped = module.initialise(&engine)?.map_err(|failure| {
        let message = format!("{}: no instance can start: {failure}", path.display());
        Failure::Plugin(escape(&message).into_owned())
    })?;
    let interface = describe::interface_of(&bytes).map_err(|problem| {
        Failure::Plugin(format!("{}: a node would refuse it: {problem}", path.display()))
    })?;
    say(&format!("{}: a node would take it", path.display()))?;
    let skipped = skipped.map(|failure| failure.to_string());
    let checked = Checked { module, bytes, interface };
    if !is_brief {
        checked.say_facts()?;
    }
    let Checked { module, bytes, .. } = &checked;
    if let Some(failure) = skipped {
        warn(&escape(&format!("the module runs without its initialisers: {failure}")))?;
    }
    let first =
        Executor::new(&engine, Reuse::Never)?.try_first_call(module, &new_keyspace_limits())?;
    if let Some(failure) = first {
        warn(&format!(
            "`apply` fails before it gets a command, so an activation with the default \
             limits is refused: {failure}"
        ))?;
    }
    for warning in pitfalls::warnings(bytes, module.info()) {
        warn(&warning)?;
    }
    for export in determinism::idle_exports(&engine, module)? {
        warn(&format!(
            "`{export}` returns without calling `next_command`, so all its calls will fail"
        ))?;
    }
    Ok(checked)
}

impl Checked {
    fn say_facts(&self) -> Result<(), Failure> {
        let Checked { module, bytes, interface } = self;
        let (info, manifest) = (module.info(), &module.info().manifest);
        let hash = |hash: [u8; 32]| ModuleHash(hash).to_string();
        let sources = manifest.source_hash.map_or_else(|| "not given".to_owned(), hash);
        let needed = info.initial_memory_bytes;
        let advice = match needed > Limits::default().memory_bytes as u64 {
            true => {
                format!(
                    ", above the default limit: activate it with --memory-bytes {needed} or more"
                )
            }
            false => String::new(),
        };
        let used = |is_used| if is_used { "used" } else { "not used" }.to_owned();
        let takes_over = match manifest.takes_over.as_slice() {
            [] => "nothing".to_owned(),
            names => names.join(", "),
        };
        let initialisers = match info.startup.has_initialisers() {
            true => info.startup.names().collect::<Vec<_>>().join(", "),
            false => "none".to_owned(),
        };
        for (fact, value) in [
            ("plugin", module.to_string()),
            ("ABI", manifest.abi().to_owned()),
            ("size", format!("{} bytes", bytes.len())),
            ("memory", format!("{needed} bytes at the start{advice}")),
            ("instances", if module.reuses_instances() { "reuse" } else { "clean" }.to_owned()),
            ("initialisers", initialisers),
            ("layout", manifest.layout.map_or_else(|| "no number".to_owned(), |n| n.to_string())),
            ("takes over", takes_over),
            ("migrate", if info.has_migrate { "yes" } else { "no" }.to_owned()),
            ("routing key", used(info.takes_key)),
            ("caller", used(info.takes_caller)),
            ("config", used(info.takes_config)),
            ("timers", used(info.takes_wakes)),
            ("events", used(info.emits)),
            ("WASI", used(info.uses_wasi)),
            ("source hash", sources),
            ("module hash", module.hash().to_string()),
        ] {
            say(&format!("{fact:<13}{value}"))?;
        }
        if let Some(protocol) = module.declared().protocol {
            say(&format!("{:<13}{}", "protocol", protocol.name()))?;
        }
        if let Some(slots) = module.declared().slots {
            say(&format!("{:<13}{slots}", "slots"))?;
        }
        if let Some(interface) = interface {
            let types = Vec::from_iter(interface.types().map(|one| &*one.name)).join(", ");
            say(&format!("{:<13}{types}\n{}", "object", interface.summary().trim_end()))?;
        }
        Ok(())
    }

    pub(super) fn json(&self) -> Value {
        let Checked { module, bytes, interface } = self;
        let (info, manifest) = (module.info(), &module.info().manifest);
        let types = interface.iter().flat_map(Interface::types).map(|one| &one.name);
        json!({
            "name": manifest.name,
            "version": manifest.version,
            "sha256": module.hash().to_string(),
            "source_hash": manifest.source_hash.map(|hash| ModuleHash(hash).to_string()),
            "abi": manifest.abi(),
            "bytes": bytes.len(),
            "initial_memory_bytes": info.initial_memory_bytes,
            "reuses_instances": module.reuses_instances(),
            "initialisers": Vec::from_iter(info.startup.names()),
            "layout": manifest.layout,
            "takes_over": manifest.takes_over,
            "migrates": info.has_migrate,
            "uses": {
                "routing_key": info.takes_key,
                "caller": info.takes_caller,
                "config": info.takes_config,
                "timers": info.takes_wakes,
                "events": info.emits,
                "wasi": info.uses_wasi,
            },
            "protocol": module.declared().protocol.map(|protocol| protocol.name()),
            "slots": module.declared().slots,
            "types": Vec::from_iter(types),
        })
    }
}
