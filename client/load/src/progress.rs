//! Progress bars on stderr. They are drawn on a terminal only, and cleared when they are dropped.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A bar that counts up to `total` things.
pub fn counter(title: &'static str, total: u64) -> ProgressBar {
    bar(title, total, "{prefix:8} [{bar:20}] {human_pos} of {human_len}")
}

/// A bar of `total` steps that shows a message.
pub fn with_message(title: &'static str, total: u64) -> ProgressBar {
    bar(title, total, "{prefix:8} [{bar:20}] {wide_msg}")
}

fn bar(title: &'static str, total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are well-formed");
    ProgressBar::new(total)
        .with_style(style.progress_chars("=> "))
        .with_prefix(title)
        .with_finish(ProgressFinish::AndClear)
}
