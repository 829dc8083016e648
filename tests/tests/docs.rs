//! The documentation is true: its links lead somewhere, and its examples do what it says.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{fs, panic::catch_unwind, path::PathBuf, process::Command, time::Duration};

use raft_kv_tests::{
    Node, ReservedPort,
    docs::{
        Page, STORE_SECTION, bash,
        reference::{self, assert_current},
        run,
    },
    wait_for, workspace,
};

/// For all commands of a page, on a busy machine.
const PAGE_WITHIN: Duration = Duration::from_secs(120);

/// The pages whose `console` blocks are only parsed, with the reason.
const ONLY_PARSED: [(&str, &str); 13] = [
    ("docs/start/node.md", "needs Node.js; tools/readme.rs runs it"),
    ("docs/start/object.md", "likewise"),
    ("docs/start/application.md", "likewise"),
    ("docs/shadow.md", "likewise"),
    ("docs/debugging.md", "likewise"),
    ("docs/workflows.md", "likewise"),
    ("docs/write-a-plugin.md", "needs a compiler for wasm32; tools/readme.rs runs it"),
    ("docs/live-plugins.md", "likewise"),
    ("docs/objects.md", "likewise"),
    ("plugins/counter/README.md", "needs a node with this plugin, and so a compiler for wasm32"),
    ("plugins/ledger/README.md", "its output has times; plugins/README.md runs this plugin"),
    ("plugins/lock/README.md", "likewise"),
    ("plugins/queue/README.md", "likewise"),
];

/// Makes a test of each page's `console` blocks, and the list `RUN` of these pages.
macro_rules! run_pages {
    ($($test:ident: $path:literal,)*) => {
        const RUN: &[&str] = &[$($path),*];
        $(
            #[test]
            fn $test() {
                run_page($path);
            }
        )*
    };
}

run_pages! {
    the_examples_of_the_readme_work: "README.md",
    the_first_keys_are_stored: "docs/start/keys.md",
    the_first_cluster_runs: "docs/start/cluster.md",
    the_examples_of_addresses_work: "docs/addresses.md",
    the_examples_of_the_command_line_work: "docs/command-line.md",
    the_examples_of_backups_work: "docs/operate/backup.md",
    a_mistake_is_undone_by_the_words_of_its_page: "docs/operate/undo.md",
    a_lost_majority_is_recovered_by_the_words_of_its_page: "docs/operate/disaster.md",
    the_examples_of_etcd_work: "docs/etcd.md",
    the_examples_of_health_work: "docs/health.md",
    the_examples_of_http_work: "docs/http.md",
    the_examples_of_imports_work: "docs/operate/import.md",
    the_examples_of_keyspaces_work: "docs/keyspaces.md",
    the_examples_of_the_load_generator_work: "docs/load-tool.md",
    the_examples_of_limits_per_caller_work: "docs/operate/limits.md",
    the_examples_of_logs_work: "docs/operate/logs.md",
    the_examples_of_metrics_work: "docs/metrics.md",
    the_examples_of_operations_work: "docs/operations.md",
    the_examples_of_the_shipped_plugins_work: "plugins/README.md",
    the_examples_of_upgrades_work: "docs/operate/upgrade.md",
    the_examples_of_settings_work: "docs/settings.md",
    the_examples_of_users_work: "docs/operate/users.md",
    the_examples_of_tls_work: "docs/operate/tls.md",
    the_examples_of_transactions_work: "docs/transactions.md",
    the_examples_of_watches_work: "docs/watch.md",
}

fn run_page(path: &str) {
    let mut steps = Page::read(path).steps();
    // `tools/readme.rs` runs the other sections too.
    steps.retain(|step| path != "README.md" || step.section == STORE_SECTION);
    let node = Node::start();
    run(&steps, node.address(), PAGE_WITHIN);
}

/// All Markdown files, without hidden folders and those that builds and nodes write.
fn pages() -> Vec<Page> {
    let mut pages = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(workspace().join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || ["target", "data", "dist", "node_modules"].contains(&&*name)
            {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                folders.push(folder.join(name));
            } else if name.ends_with(".md") {
                pages.push(Page::read(folder.join(name)));
            }
        }
    }
    assert!(pages.len() > RUN.len(), "the pages were not found");
    pages
}

#[track_caller]
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

fn broken_links(page: &Page) -> Vec<String> {
    let mut broken = Vec::new();
    for (line, link) in page.links.iter().filter(|(_, link)| !link.contains("://")).cloned() {
        let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let path = if file.is_empty() { page.path.clone() } else { page.path.with_file_name(file) };
        if !workspace().join(&path).exists() {
            broken.push(format!("{}: {link}: no such file", page.place(line)));
        } else if !anchor.is_empty() && !Page::read(path).anchors().contains(anchor) {
            broken.push(format!("{}: {link}: no such heading", page.place(line)));
        }
    }
    broken
}

fn stray_prompts(page: &Page) -> Vec<String> {
    let blocks = page.blocks.iter().filter(|block| block.language != "console");
    let in_blocks = blocks.flat_map(|block| (block.line + 1..).zip(&block.lines));
    let lines = page.prose.iter().map(|(number, line)| (*number, line)).chain(in_blocks);
    lines
        .filter(|(_, line)| line.trim_start().starts_with('$'))
        .map(|(number, _)| format!("{}: a prompt outside a console block", page.place(number)))
        .collect()
}

fn syntax_errors(page: &Page) -> Vec<String> {
    let blocks = page.blocks.iter().filter(|block| ["sh", "bash"].contains(&&*block.language));
    let scripts = blocks.map(|block| (page.place(block.line), block.lines.join("\n")));
    let commands = page.steps().into_iter().map(|step| (step.place, step.command));
    let check = |(place, script): (String, String)| {
        let parsed = Command::new("bash").args(["-n", "-c", &script]).output().unwrap();
        let error = String::from_utf8_lossy(&parsed.stderr);
        (!parsed.status.success()).then(|| format!("{place}: {error}"))
    };
    scripts.chain(commands).filter_map(check).collect()
}

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    assert_none(&pages().iter().flat_map(broken_links).collect::<Vec<_>>());
}

#[test]
fn prompts_are_only_in_console_blocks() {
    assert_none(&pages().iter().flat_map(stray_prompts).collect::<Vec<_>>());
}

#[test]
fn shell_blocks_parse() {
    assert_none(&pages().iter().flat_map(syntax_errors).collect::<Vec<_>>());
}

#[test]
fn each_page_with_commands_is_run_or_has_a_reason_not_to_be() {
    let with_commands = pages().into_iter().filter(|page| !page.steps().is_empty());
    let mut found: Vec<PathBuf> = with_commands.map(|page| page.path).collect();
    let listed = RUN.iter().copied().chain(ONLY_PARSED.map(|(path, _)| path));
    let mut listed: Vec<PathBuf> = listed.map(PathBuf::from).collect();
    found.sort();
    listed.sort();
    assert_eq!(found, listed, "list each page with console blocks in run_pages! or ONLY_PARSED");
}

#[test]
fn the_table_of_contents_has_every_page() {
    let summary = Page::read("docs/SUMMARY.md");
    let linked: Vec<PathBuf> =
        summary.links.iter().map(|(_, link)| summary.path.with_file_name(link)).collect();
    for Page { path, .. } in pages() {
        let belongs = path.starts_with("docs") && path != summary.path;
        assert!(!belongs || linked.contains(&path), "docs/SUMMARY.md lacks {}", path.display());
    }
}

#[test]
fn the_reference_of_commands_is_current() {
    let (page, client) = ("docs/command-line.md", "raft-kv-client");
    assert_current(page, "options", &reference::options(client, "Global options"));
    assert_current(page, "commands", &reference::commands(&[client]));
    assert_current("docs/plugin-tool.md", "commands", &reference::commands(&["raft-kv-plugin"]));
    let load = reference::options("raft-kv-benchmark", "Options");
    assert_current("docs/load-tool.md", "options", &load);
}

#[test]
fn the_reference_of_settings_is_current() {
    let page = "docs/settings.md";
    assert_current(page, "options", &reference::options("raft-kv", "Options"));
    assert_current(page, "tables", &reference::settings());
    let offline = ["raft-kv check", "raft-kv recover", "raft-kv migrate"];
    assert_current(page, "commands", &reference::commands(&offline));
}

#[test]
fn the_reference_of_metrics_is_current() {
    assert_current("docs/metrics.md", "metrics", &reference::metrics());
}

/// The README's table rounds its ratios, so they are compared with the row that has the same rate.
#[test]
fn the_figures_of_the_readme_are_in_the_benchmarks() {
    let benchmarks = fs::read_to_string(workspace().join("docs/benchmarks.md")).unwrap();
    let readme = Page::read("README.md");
    let mut ratios = 0;
    for (number, line) in &readme.prose {
        let rate = line.trim_end_matches('|').rsplit('|').next().unwrap().trim().replace(',', "");
        let rows = benchmarks.lines().filter(|row| row.contains(&format!(" {rate} |")));
        let cells = rows.flat_map(|row| row.split('|'));
        let measured: Vec<f64> = cells.filter_map(|cell| cell.trim().parse().ok()).collect();
        let place = readme.place(*number);
        assert!(rate.parse::<u64>().is_err() || !measured.is_empty(), "{place}: no rate {rate}");
        let words: Vec<&str> = line.split([' ', ',']).collect();
        for phrase in words.windows(3).filter(|phrase| phrase[1] == "×") {
            let decimals = phrase[0].split_once('.').map_or(0, |(_, digits)| digits.len());
            let half_a_digit = 0.501 / 10_f64.powi(decimals.try_into().unwrap());
            let ratio: f64 = phrase[0].parse().unwrap();
            let is_rounded = measured.iter().any(|figure| (figure - ratio).abs() <= half_a_digit);
            let quoted = format!(" {} ", phrase.join(" "));
            assert!(is_rounded || benchmarks.contains(&quoted), "{place}:{quoted}is not measured");
            ratios += 1;
        }
    }
    assert!(ratios > 0, "the README's ratios were not found");
}

/// The place, the command and the test's cell of each row of the list of features.
fn features() -> Vec<[String; 3]> {
    let page = Page::read("docs/FEATURES.md");
    let rows = page.prose.iter().filter(|(_, line)| line.starts_with("| "));
    let row = |(number, line): &(usize, String)| {
        let place = page.place(*number);
        match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["", "feature", ..] => None,
            ["", _, command, test, ""] => {
                Some([place, command.trim_matches('`').to_owned(), test.to_owned()])
            }
            _ => panic!("{place}: a row has a feature, a command and a test"),
        }
    };
    let features: Vec<_> = rows.filter_map(row).collect();
    assert!(!features.is_empty());
    features
}

#[test]
fn each_feature_names_a_test_that_exists() {
    for [place, _, cell] in features() {
        let link = cell.strip_prefix("[`").and_then(|link| link.strip_suffix(')'));
        let Some((name, file)) = link.and_then(|link| link.split_once("`](")) else {
            panic!("{place}: the last cell has to be a test's name, linked to its file");
        };
        let code = fs::read_to_string(workspace().join("docs").join(file)).unwrap_or_default();
        let before = code.split_once(&format!("fn {name}(")).map_or("", |(before, _)| before);
        let attributes = before.rsplit("\n\n").next().unwrap();
        let is_test = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
        assert!(is_test, "{place}: {file} has no test {name}");
    }
}

/// A program refuses an unknown command or option before it comes to `--help`.
#[test]
fn the_programs_know_the_commands_and_options_of_each_feature() {
    let (nobody, folder) = (ReservedPort::take(), tempfile::tempdir().unwrap());
    for [place, command, _] in features() {
        if command.starts_with("raft-kv") {
            let mut shell = bash(nobody.address());
            shell.current_dir(folder.path()).arg("-c").arg(format!("{command} --help"));
            let ran = shell.output().unwrap();
            assert!(ran.status.success(), "{place}: {}", String::from_utf8_lossy(&ran.stderr));
        }
    }
}

#[test]
fn broken_links_stray_prompts_and_bad_syntax_are_found() {
    let text = "[a](none.md) [b](http.md#none) [c](http.md#keys)\n$ ls\n```sh\n$ ls 'a\n```";
    let page = Page::parse("docs/new.md", text);
    assert_eq!(broken_links(&page).len(), 2);
    assert_eq!(stray_prompts(&page).len(), 2);
    assert_eq!(syntax_errors(&page).len(), 1);
}

#[test]
fn links_and_headings_in_code_do_not_count() {
    let text = "# A `b`, c\n`[x](no)` [`y`](one.md#z)\n```sh\n# no\n[x](no)\n```\n\
                ## A b c\n[name]\n\n[name]: two.md";
    let page = Page::parse("page.md", text);
    assert_eq!(page.links, [(2, "one.md#z".to_owned()), (8, "two.md".to_owned())]);
    assert_eq!(Vec::from_iter(page.anchors()), ["a-b-c", "a-b-c-1"]);
}

#[test]
#[should_panic(expected = "page.md:2: the block is not closed")]
fn an_unclosed_block_cannot_hide_the_rest_of_a_page() {
    Page::parse("page.md", "# A\n```text\n[x](none.md)\n");
}

/// The message with which a `console` block fails.
fn failure_of(block: &str, limit: Duration) -> String {
    let steps = Page::parse("new.md", &format!("```console\n{block}\n```")).steps();
    let nobody = ReservedPort::take();
    let failure = catch_unwind(|| run(&steps, nobody.address(), limit)).unwrap_err();
    *failure.downcast::<String>().unwrap()
}

#[test]
fn an_example_that_is_wrong_fails_with_its_place_and_both_outputs() {
    assert_eq!(
        failure_of("$ word=one\n$ echo \\\n  $word\ntwo", PAGE_WITHIN),
        "new.md:3: the output differs\n$ echo \\\n  $word\n--- expected\ntwo\n--- actual\none\n"
    );
    assert!(failure_of("$ false", PAGE_WITHIN).starts_with("new.md:2: the exit code is 1"));
    assert!(failure_of("$ echo error:\nerror:", PAGE_WITHIN).contains("the exit code is 0"));
    let endless = failure_of("$ tail -f /dev/null", Duration::from_millis(200));
    assert!(endless.starts_with("new.md:2: the page did not finish within 200ms"), "{endless}");
}

#[test]
fn processes_that_a_page_leaves_behind_are_killed() {
    let failure = failure_of("$ tail -f /dev/null &\n$ echo $!", PAGE_WITHIN);
    let id: u32 = failure.lines().last().unwrap().parse().unwrap();
    wait_for("the background job to end", PAGE_WITHIN, || {
        let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
        (status.is_empty() || status.contains("zombie")).then_some(())
    });
}
