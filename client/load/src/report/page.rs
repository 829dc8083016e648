//! The page of `--report`: one HTML file without scripts or links.
//!
//! Text from users and servers enters the page only through [`Page::text`].

use std::fmt::Write;

use raft_kv_client::duration;
use raft_kv_text::escape;

use super::{COLUMNS, Figures, Setup, audit_line, charts, data, notes, rows};
use crate::{ledger::Audit, phase::Phase};

const STYLE: &str = include_str!("page.css");
/// A note is cut after this many characters: a server's message may have any length.
const NOTE_CHARACTERS: usize = 500;

const READING: &str = "Latencies are those of whole calls. The table gives them in milliseconds. \
    In the charts a call counts in the interval in which it ended, and the column “after” holds \
    the calls that were in flight or unsent when the phase ended. With fewer than 100 calls in \
    an interval, its p99 is its max.";

/// The whole run.
pub fn render(setup: &Setup<'_>, phases: &[Figures], audit: Option<Audit>) -> String {
    let token = setup.args.credentials.token().expect("the arguments were checked");
    let header = token.authorization().and_then(|header| str::from_utf8(header).ok());
    let page = Page { token: header.and_then(|header| header.strip_prefix("Bearer ")) };
    let names: Vec<&str> = phases.iter().map(|figures| figures.phase.name()).collect();
    let title = format!("Benchmark of {}: {}", setup.args.target.name(), names.join(", "));
    let audit = audit.map(|audit| format!("<p>Audit: {}.</p>\n", audit_line(audit).trim()));
    format!(
        r#"<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{title}</title>
<style>
{STYLE}</style>
</head>
<body>
<h1>{title}</h1>
<h2>Settings</h2>
{}<h2>Summary</h2>
{}{}<p>{READING}</p>
{}</body>
</html>
"#,
        page.settings(setup),
        table(phases),
        audit.unwrap_or_default(),
        phases.iter().map(|figures| page.phase(figures)).collect::<String>(),
    )
}

/// The parts of the page that contain text from outside.
struct Page<'a> {
    /// A server or proxy may quote it in an error message.
    token: Option<&'a str>,
}

impl Page<'_> {
    fn settings(&self, setup: &Setup<'_>) -> String {
        let mut html = "<dl>\n".to_owned();
        for (name, value) in settings(setup) {
            // Writing to a string cannot fail.
            let _ = writeln!(html, "<dt>{name}</dt><dd>{}</dd>", self.text(&value, usize::MAX));
        }
        html + "</dl>\n"
    }

    fn phase(&self, figures: &Figures) -> String {
        let mut html = format!("<h2>Phase {}</h2>\n", figures.phase.name());
        let item = |note: &String| format!("<li>{}</li>\n", self.text(note, NOTE_CHARACTERS));
        let items: String = notes(figures).iter().map(item).collect();
        if !items.is_empty() {
            let _ = writeln!(html, "<ul>\n{items}</ul>");
        }
        html + &charts::of_phase(figures)
    }

    /// Text as the content of an element: without the token, cut after `characters`, and escaped.
    fn text(&self, text: &str, characters: usize) -> String {
        let mut text = match self.token {
            Some(token) => text.replace(token, "[token]"),
            None => text.to_owned(),
        };
        if let Some((end, _)) = text.char_indices().nth(characters) {
            text.replace_range(end.., "…");
        }
        escape(&text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
    }
}

/// The names and values of the settings that apply to the run.
fn settings(setup: &Setup<'_>) -> Vec<(&'static str, String)> {
    let args = setup.args;
    let pace = match args.rate {
        Some(rate) => format!("open loop at {rate} operations a second, timed from the due time"),
        None => "closed loop".to_owned(),
    };
    let (concurrency, connections) = (args.concurrency, setup.connections);
    let [time, warm_up, timeout] =
        [args.duration, args.warm_up(), args.timeout].map(duration::format);
    let (via, route, watching) = (args.via.name(), args.route.name(), &args.watching);
    let watchers = format!("{} ({} keys)", watching.watchers, watching.scope.name());
    let all = [
        ("Endpoints", Some(setup.endpoints.join(", "))),
        ("Keyspace", args.keyspace.name.clone()),
        ("Load", Some(pace)),
        ("Callers", Some(format!("concurrency {concurrency}, connections {connections}"))),
        ("Calls", Some(format!("via {via}, route {route}, timeout {timeout}"))),
        ("Batch", args.batch.map(|size| format!("{size} operations a call"))),
        ("Data", Some(format!("{}, seed {}", data(args), args.seed))),
        ("Read ratio", args.ops.contains(&Phase::Mixed).then(|| args.read_ratio.to_string())),
        ("Watchers", (watching.watchers > 0).then_some(watchers)),
        ("Duration", Some(format!("{time} a phase after {warm_up} of warm-up"))),
        ("Program", Some(concat!("raft-kv-benchmark ", env!("CARGO_PKG_VERSION")).to_owned())),
        ("Warning", raft_kv_text::build::notice(&setup.development_builds)),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The table that the text output has.
fn table(phases: &[Figures]) -> String {
    let mut body = String::new();
    for cells in phases.iter().flat_map(rows) {
        let _ = writeln!(body, "<tr><td>{}</td></tr>", cells.join("</td><td>"));
    }
    format!(
        "<div class=\"table\"><table>\n<thead><tr><th>{}</th></tr></thead>\n\
         <tbody>\n{body}</tbody>\n</table></div>\n",
        COLUMNS.join("</th><th>")
    )
}

#[cfg(test)]
mod tests;
