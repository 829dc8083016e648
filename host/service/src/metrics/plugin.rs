//! The metrics of each version of a plugin on this node.

use std::{collections::BTreeSet, time::Duration};

use super::page::{Family, Page};

/// Statistics of one plugin version since the node loaded it.
#[derive(Clone, Debug, Default)]
pub struct PluginFigures {
    pub name: String,
    pub version: String,
    /// Command counts by result.
    pub commands: Vec<(String, u64)>,
    pub queries: u64,
    /// Fuel that commands used.
    pub fuel: u64,
    /// Time that commands took.
    pub apply_time: Duration,
    /// Time that queries took.
    pub query_time: Duration,
    /// Linear memory of the instance that ran commands last.
    pub memory_bytes: u64,
}

impl PluginFigures {
    fn labels(&self) -> [(&str, &str); 2] {
        [("plugin", self.name.as_str()), ("version", self.version.as_str())]
    }
}

pub(super) fn write(page: &mut Page, figures: &[PluginFigures]) {
    // Two modules with one name and version would repeat a series, which is not allowed.
    let mut seen = BTreeSet::new();
    let plugins: Vec<&PluginFigures> =
        figures.iter().filter(|one| seen.insert((one.name.clone(), one.version.clone()))).collect();
    let help = "Commands that ran on this node, by result";
    let mut family = page.counter("raftkv_plugin_commands_total", help);
    for one in &plugins {
        let [name, version] = one.labels();
        for (result, count) in &one.commands {
            family.sample(&[name, ("result", result.as_str()), version], count);
        }
    }
    let help = "Time spent in the plugin on this node";
    let mut family = page.counter("raftkv_plugin_seconds_total", help);
    for one in &plugins {
        let [name, version] = one.labels();
        for (kind, time) in [("apply", one.apply_time), ("query", one.query_time)] {
            family.sample(&[("kind", kind), name, version], time.as_secs_f64());
        }
    }
    let each = |mut family: Family<'_>, value: fn(&PluginFigures) -> u64| {
        for one in &plugins {
            family.sample(&one.labels(), value(one));
        }
    };
    let help = "Queries that ran on this node";
    each(page.counter("raftkv_plugin_queries_total", help), |one| one.queries);
    let help = "Fuel used by commands on this node";
    each(page.counter("raftkv_plugin_fuel_total", help), |one| one.fuel);
    let help = "Linear memory of the instance that ran last";
    each(page.gauge("raftkv_plugin_memory_bytes", help), |one| one.memory_bytes);
}
