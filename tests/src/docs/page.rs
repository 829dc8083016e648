//! A Markdown file: its prose, headings, links and fenced blocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::workspace;

/// A Markdown file. Lines are counted from 1.
#[derive(Debug)]
pub struct Page {
    /// The path from the workspace's folder.
    pub path: PathBuf,
    /// The lines outside fenced blocks, with their numbers.
    pub prose: Vec<(usize, String)>,
    /// The fenced blocks.
    pub blocks: Vec<Block>,
}

/// A fenced block.
#[derive(Debug)]
pub struct Block {
    /// The text after the opening fence, such as `console`.
    pub language: String,
    /// The last heading before the block.
    pub section: String,
    /// The line of the opening fence.
    pub line: usize,
    /// The content, without the fence's indentation.
    pub lines: Vec<String>,
}

/// A shell command that a page shows.
#[derive(Debug)]
pub struct Step {
    /// Page and line, for messages.
    pub place: String,
    /// The heading that it is under.
    pub section: String,
    /// The command, without its prompt.
    pub command: String,
    /// Its expected stdout and stderr.
    pub output: String,
}

impl Page {
    /// Reads the file at this path from the workspace's folder.
    ///
    /// # Panics
    /// If it cannot be read, or a block is not closed.
    pub fn read(path: impl AsRef<Path>) -> Self {
        let path = path.as_ref();
        let text = fs::read_to_string(workspace().join(path));
        Self::parse(path, &text.unwrap_or_else(|error| panic!("{}: {error}", path.display())))
    }

    /// Parses `text` as the file at `path`.
    ///
    /// # Panics
    /// If a block is not closed.
    pub fn parse(path: impl Into<PathBuf>, text: &str) -> Self {
        let mut page = Self { path: path.into(), prose: Vec::new(), blocks: Vec::new() };
        let mut section = "";
        let mut lines = (1..).zip(text.lines());
        while let Some((number, line)) = lines.next() {
            let Some(language) = line.trim().strip_prefix("```") else {
                section = heading(line).unwrap_or(section);
                page.prose.push((number, line.to_owned()));
                continue;
            };
            let indent = &line[..line.len() - line.trim_start().len()];
            let mut content = Vec::new();
            loop {
                match lines.next() {
                    Some((_, line)) if line.trim() == "```" => break,
                    Some((_, line)) => content.push(line.strip_prefix(indent).unwrap_or(line)),
                    None => panic!("{}: the block is not closed", page.place(number)),
                }
            }
            page.blocks.push(Block {
                language: language.to_owned(),
                section: section.to_owned(),
                line: number,
                lines: content.into_iter().map(str::to_owned).collect(),
            });
        }
        page
    }

    /// `path:line`, for messages.
    pub fn place(&self, line: usize) -> String {
        format!("{}:{line}", self.path.display())
    }

    /// The anchors of the headings, as GitHub names them.
    pub fn anchors(&self) -> BTreeSet<String> {
        let mut seen = BTreeMap::<String, usize>::new();
        let mut anchors = BTreeSet::new();
        for title in self.prose.iter().filter_map(|(_, line)| heading(line)) {
            let mut name = title.to_lowercase().replace(' ', "-");
            name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
            let earlier = seen.entry(name.clone()).or_default();
            anchors.insert(if *earlier == 0 { name } else { format!("{name}-{earlier}") });
            *earlier += 1;
        }
        anchors
    }

    /// The targets of links and of link definitions outside code, with their lines.
    pub fn links(&self) -> Vec<(usize, String)> {
        let mut links = Vec::new();
        let mut is_code = false;
        for (number, line) in &self.prose {
            // A code span may cross lines, but not paragraphs.
            is_code &= !line.is_empty();
            let mut text = line.clone();
            text.retain(|letter| {
                is_code ^= letter == '`';
                !is_code
            });
            let inline = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
            let defined = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            let defined = defined.and_then(|(_, rest)| rest.strip_prefix(": "));
            links.extend(inline.chain(defined).map(|target| (*number, target.to_owned())));
        }
        links
    }

    /// The commands of the `console` blocks, and one for each block that names its file.
    ///
    /// # Panics
    /// If a `console` block does not begin with a command.
    pub fn steps(&self) -> Vec<Step> {
        self.blocks.iter().flat_map(|block| self.steps_of(block)).collect()
    }

    fn steps_of(&self, block: &Block) -> Vec<Step> {
        let step = |line: usize, command: String| Step {
            place: self.place(line),
            section: block.section.clone(),
            command,
            output: String::new(),
        };
        if let Some(file) = block.lines.first().and_then(|line| line.strip_prefix("// File: ")) {
            let content = block.lines.join("\n");
            return vec![step(block.line, format!("cat >{file} <<'END'\n{content}\nEND"))];
        }
        if block.language != "console" {
            return Vec::new();
        }
        let mut steps: Vec<Step> = Vec::new();
        for (number, line) in (block.line + 1..).zip(&block.lines) {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(step(number, command.to_owned())),
                (None, Some(last)) if last.command.ends_with('\\') => {
                    last.command.extend(["\n", line.as_str()]);
                }
                (None, Some(last)) => last.output.extend([line.as_str(), "\n"]),
                (None, None) => panic!("{}: output before the first command", self.place(number)),
            }
        }
        steps
    }
}

fn heading(line: &str) -> Option<&str> {
    line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_headings_in_code_do_not_count() {
        let text = "# A `b`, c\n`[x](no)` [`y`](one.md#z)\n```sh\n# no\n[x](no)\n```\n\
                    ## A b c\n[name]: two.md";
        let page = Page::parse("page.md", text);
        assert_eq!(page.links(), [(2, "one.md#z".to_owned()), (8, "two.md".to_owned())]);
        assert_eq!(Vec::from_iter(page.anchors()), ["a-b-c", "a-b-c-1"]);
    }
}
