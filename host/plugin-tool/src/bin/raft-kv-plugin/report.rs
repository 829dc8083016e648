//! Formats the results of `bench` as text or JSON.

use raft_kv_plugin_tool::bench::{
    Report, Speed,
    native::{Comparison, Cost},
};
use raft_kv_sandbox::Manifest;
use raft_kv_text::build::{VERSION, in_development};
use serde::Serialize;
use serde_json::{Value, json};

const NO_QUERIES: &str = "all failed; the commands serve as queries unless --queries names a file";

/// One object: the plugin's name and version, and the report's fields.
pub fn json(plugin: &Manifest, report: &impl Serialize) -> String {
    let mut object = json!({ "plugin": plugin.name, "version": plugin.version });
    object["development_builds"] = json!(in_development([("raft-kv-plugin", VERSION)]));
    if let (Some(object), Ok(Value::Object(fields))) =
        (object.as_object_mut(), serde_json::to_value(report))
    {
        object.extend(fields);
    }
    object.to_string()
}

/// A table, followed by a conclusion.
pub fn text(plugin: &Manifest, report: &Report) -> String {
    let (fuel, batch) = (&report.fuel, &report.commands[1]);
    let mut lines = vec![
        format!("{} {}", plugin.name, plugin.version),
        format!(
            "{:<24}{:>12}{:>14}{:>16}{:>9}",
            "", "per second", "µs each", "µs of the host", "failed"
        ),
        row("commands one by one", &report.commands[0]),
        row(&format!("commands {} at a time", batch.batch), batch),
        match report.queries.failed < 1.0 {
            true => row("queries one by one", &report.queries),
            false => format!("{:<24}{NO_QUERIES}", "queries one by one"),
        },
    ];
    lines.push(format!(
        "fuel a command    {} at least, {} for half of them, {} at most: {:.3} % of the limit",
        fuel.min,
        fuel.median,
        fuel.max,
        fuel.max_share * 100.0
    ));
    lines.push(format!("bytes written     {:.0} by a command alone", report.bytes_written));
    lines.push(conclusion(report));
    lines.join("\n")
}

fn row(name: &str, speed: &Speed) -> String {
    format!(
        "{name:<24}{:>12.0}{:>14.2}{:>16.2}{:>7.0} %",
        speed.per_second,
        speed.microseconds,
        speed.crossing_microseconds,
        speed.failed * 100.0
    )
}

/// In a sentence or two: where the time goes, and whether the fuel suffices.
fn conclusion(report: &Report) -> String {
    let batch = &report.commands[1];
    let own = (batch.microseconds - batch.crossing_microseconds).max(0.0);
    let share = own / batch.microseconds * 100.0;
    let mut said = format!(
        "In batches a command takes {:.2} µs, {own:.2} of them ({share:.0} %) for what the plugin does \
         and stores; the rest is the host's. A shard applies on one thread, so {:.0} commands a second \
         is the most it could do; the log and the network come on top.",
        batch.microseconds, batch.per_second
    );
    // A reused instance gets half of the fuel; a command that needs more runs twice.
    if report.fuel.max_share > 0.5 {
        said += "\nSome commands need more than half of the fuel they may use: they run twice, the second \
                 time on an instance of their own.";
    }
    if report.commands.iter().any(|speed| speed.failed > 0.9) {
        said += "\nNearly all commands fail: give some that succeed, or this says little.";
    }
    said
}

/// The table of `--native`, and what its figures leave out.
pub fn comparison(plugin: &Manifest, comparison: &Comparison) -> String {
    let Comparison { commands: [single, batch], queries, calls, difference, .. } = comparison;
    let is_development = !in_development([("", VERSION)]).is_empty();
    let line = |name: &str, [module, native, ratio, stored, stored_ratio, failed]: [&str; 6]| {
        format!(
            "{name:<24}{module:>9} {native:>9} {ratio:>7} {stored:>12} {stored_ratio:>7} {failed:>8}"
        )
    };
    let row = |name: &str, cost: &Cost| {
        let cells = [
            format!("{:.2}", cost.module_microseconds),
            format!("{:.2}", cost.native_microseconds),
            format!("{}{:.2}", if is_development { "<" } else { "" }, cost.ratio),
            format!("{:.2}", cost.stored_microseconds),
            if is_development { "-".to_owned() } else { format!("~{:.2}", cost.stored_ratio) },
            format!("{:.0} %", cost.failed * 100.0),
        ];
        line(name, cells.each_ref().map(String::as_str))
    };
    let verdict = match difference {
        None => {
            format!("the same answers and state in the module and natively, over {calls} calls")
        }
        Some(_) => {
            "the module and the native code DIFFER, so these may be the costs of different work"
                .to_owned()
        }
    };
    let mut lines = vec![
        format!("{} {}: {verdict}\n", plugin.name, plugin.version),
        format!("{:27}{:-^24}{:7}{:-^14}", "", " in memory ", "", " on RocksDB "),
        line("µs of CPU for each", ["module", "native", "ratio", "module", "ratio", "failed"]),
        row("commands one by one", single),
        row(&format!("commands {} at a time", batch.batch), batch),
    ];
    lines.extend(queries.iter().map(|cost| row("queries one by one", cost)));
    let notes = [
        (is_development, DEVELOPMENT),
        (true, LEFT_OUT),
        (
            batch.failed > 0.9,
            "Nearly all commands fail: give some that succeed, or this says little.",
        ),
    ];
    lines.extend(notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| format!("\n{note}")));
    lines.join("\n")
}

const LEFT_OUT: &str = "\
In memory: the plugin's code on a map; only the module has the sandbox and its fuel.
On RocksDB: the module on the node's storage. That ratio is an estimate, which adds the same to both.
All leave out timers, Raft's log, the network and the router: `raft-kv-benchmark --commands` has those.";

const DEVELOPMENT: &str = "\
UPPER BOUNDS ONLY: this tool is a development build. Both forms of the plugin are optimised, but the host
around the module is not, so the module's times are higher than on an optimised node.
For the real ratio, use target/release/raft-kv-plugin after `make programs PROFILE=release`.";
