//! Saves a trial's differing calls in the project's folder `target/shadow`.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use raft_kv_client::{RecordFolder, RecordedCall, scripting::quoted};
use raft_kv_text::{escape, escape_bytes};
use serde::Serialize;

use crate::{Failure, output::warn, say};

const FOLDER: &str = "target/shadow";
/// Beyond this many examples of a method, only those of a new [kind](kind_of) are saved.
const PER_METHOD: usize = 5;

#[derive(Serialize)]
pub(super) struct Example {
    file: String,
    method: String,
    key: String,
    difference: String,
}

impl Example {
    fn kind(&self) -> (&str, &str) {
        kind_of(&self.method, &self.difference)
    }
}

/// A method, and the first line of a difference, such as `differs in answers, writes`.
fn kind_of<'a>(method: &'a str, difference: &'a str) -> (&'a str, &'a str) {
    (method, difference.lines().next().unwrap_or_default())
}

pub(super) struct Examples {
    path: PathBuf,
    /// It is made for the first example.
    folder: Option<RecordFolder>,
    saved: Vec<Example>,
    /// The kinds with an example that lacked its record.
    unrecorded: BTreeSet<(String, String)>,
    has_failed: bool,
}

impl Examples {
    /// Removes the examples of an earlier trial. `source` is a project, or else the current folder is used.
    pub(super) fn replacing_earlier(source: &Path) -> Result<Self, Failure> {
        let is_elsewhere = source.is_dir() && source != Path::new(".");
        let path = if is_elsewhere { source.join(FOLDER) } else { FOLDER.into() };
        remove_numbered(&path).map_err(|error| {
            Failure::Here(format!("cannot remove the old examples in {}: {error}", path.display()))
        })?;
        Ok(Examples {
            path,
            folder: None,
            saved: Vec::new(),
            unrecorded: BTreeSet::new(),
            has_failed: false,
        })
    }

    /// A full disk costs the examples, and not the trial.
    pub(super) fn keep(&mut self, calls: &[RecordedCall]) -> Result<(), Failure> {
        for call in calls {
            let kind = kind_of(&call.method, &call.difference);
            if call.record.is_empty() {
                if self.unrecorded.insert((kind.0.to_owned(), kind.1.to_owned())) {
                    let RecordedCall { method, difference, why_no_record, .. } = call;
                    warn(&escape(&format!(
                        "an example of {method} has no record ({why_no_record}): {difference}"
                    )))?;
                }
                continue;
            }
            let earlier = self.saved.iter().filter(|one| one.method == call.method).count();
            if (earlier < PER_METHOD || self.saved.iter().all(|one| one.kind() != kind))
                && !self.has_failed
                && let Err(error) = self.save(call)
            {
                self.has_failed = true;
                warn(&format!("no further examples are saved: {error}"))?;
            }
        }
        Ok(())
    }

    fn save(&mut self, call: &RecordedCall) -> io::Result<()> {
        let folder = match &mut self.folder {
            Some(folder) => folder,
            none => none.insert(RecordFolder::open(&self.path)?),
        };
        let file = folder.save(call)?.display().to_string();
        if self.saved.iter().all(|one| one.file != file) {
            let (method, difference) = (call.method.clone(), call.difference.clone());
            self.saved.push(Example { file, method, key: escape_bytes(&call.key), difference });
        }
        Ok(())
    }

    pub(super) fn into_saved(self) -> Vec<Example> {
        self.saved
    }
}

/// Records that the author has renamed stay.
fn remove_numbered(folder: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let file = entry?.path();
        let number = file.file_name().and_then(|name| name.to_str()?.strip_suffix(".record"));
        if number.is_some_and(|number| number.parse::<u64>().is_ok()) {
            fs::remove_file(file)?;
        }
    }
    Ok(())
}

/// Shows the first example of each kind, and the command to run next on this project or module.
pub(super) fn show(examples: &[Example], source: &Path) -> Result<(), Failure> {
    let Some(first) = examples.first() else { return Ok(()) };
    for (place, Example { file, method, key, difference }) in examples.iter().enumerate() {
        if examples[..place].iter().all(|earlier| earlier.kind() != kind_of(method, difference)) {
            let lines = difference.lines().map(|line| format!("\n  {}", escape(line)));
            say(&format!("{file}  {key} {}{}", escape(method), String::from_iter(lines)))?;
        }
    }
    let folder = Path::new(&first.file).parent().unwrap_or(Path::new(FOLDER)).display();
    let code = match quoted(&source.to_string_lossy()) {
        here if here == "." => String::new(),
        project if source.is_dir() => format!(" --dir {project}"),
        module => format!(" --module {module}"),
    };
    let file = quoted(&first.file);
    say(&format!("examples are in {folder}/; next: raft-kv-plugin replay {file}{code}"))
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    #[test]
    fn a_trial_replaces_the_earlier_examples_and_keeps_a_few_of_each_method_and_one_of_each_kind() {
        let project = tempfile::tempdir().unwrap();
        let folder = project.path().join(FOLDER);
        fs::create_dir_all(&folder).unwrap();
        for name in ["1.record", "40.record", "mine.record"] {
            fs::write(folder.join(name), name).unwrap();
        }
        let mut examples = Examples::replacing_earlier(project.path()).ok().unwrap();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);

        let call = |method: &str, number: usize| {
            message!(RecordedCall {
                method: method.to_owned(),
                record: format!("{method} {number}")
            })
        };
        let mut calls = Vec::from_iter((0..20).map(|number| call("add", number)));
        calls.extend([call("checkout", 0), call("checkout", 0)]);
        for number in [20, 21] {
            let mut fault = call("add", number);
            fault.difference = format!("differs in faults\ntrap {number}");
            calls.push(fault);
        }
        assert!(examples.keep(&calls).is_ok());
        let saved = examples.into_saved();
        assert_eq!(saved.len(), PER_METHOD + 2);
        assert_eq!(fs::read_to_string(&saved[PER_METHOD + 1].file).unwrap(), "add 20");
        assert_eq!(fs::read_to_string(folder.join("1.record")).unwrap(), "add 0");
        assert_eq!(fs::read_to_string(&saved[PER_METHOD].file).unwrap(), "checkout 0");
    }
}
