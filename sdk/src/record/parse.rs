//! Reads records and transcripts. The [parent module](super) describes the format.

use std::path::{Path, PathBuf};
use std::str::{FromStr, SplitAsciiWhitespace};
use std::{fmt, fs, io};

use super::{
    Call, Ending, Entry, FORMAT, FaultKind, Mail, Message, Outcome, Plugin, Record, Step,
    Transcript, shown,
};

/// Why a text is no record or transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong there.
    pub problem: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "line {}: {}", self.line, self.problem)
    }
}

impl std::error::Error for ParseError {}

/// Why a file cannot be used.
#[derive(Debug)]
pub enum FileError {
    /// It cannot be read.
    Read(PathBuf, io::Error),
    /// Its text is wrong.
    Parse(PathBuf, ParseError),
}

impl fmt::Display for FileError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(path, error) => write!(out, "cannot read {}: {error}", path.display()),
            Self::Parse(path, error) => write!(out, "{}, {error}", path.display()),
        }
    }
}

impl std::error::Error for FileError {}

type Parsed<T> = Result<T, ParseError>;

fn read<T>(path: &Path, parse: fn(&[u8]) -> Parsed<T>) -> Result<T, FileError> {
    let bytes = fs::read(path).map_err(|error| FileError::Read(path.into(), error))?;
    parse(&bytes).map_err(|error| FileError::Parse(path.into(), error))
}

impl Record {
    /// Reads a record's file.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, FileError> {
        read(path.as_ref(), Self::parse)
    }

    /// Parses a record. Its lines may end in CRLF, and it may begin with a byte order mark.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let mut lines = Lines::of(bytes)?;
        lines.check_record()?;
        let mut record = Self {
            plugin: lines.one("plugin", Fields::plugin)?,
            method: lines.one("method", Fields::name)?,
            ..Self::default()
        };
        (record.fuel_limit, record.memory_bytes) =
            lines.one("limits", |it| Some((it.number()?, it.number()?)))?;
        for (start, end) in lines.each("known", Fields::change)? {
            record.known.add(&start, end.as_deref());
        }
        let row = |it: &mut Fields<'_>| {
            it.number::<u32>()?;
            it.pair()
        };
        record.rows = lines.each("row", row)?.into_iter().collect();
        record.send_results = lines.each("send-result", Fields::number)?;
        record.call = lines.call()?;
        record.outcome = lines.outcome()?.judged(&record.call);
        record.backtrace = lines.each("frame", Fields::name)?;
        lines.one("end", |_| Some(()))?;
        if lines.is_at_end() { Ok(record) } else { Err(lines.error("text follows the line `end`")) }
    }
}

impl Transcript {
    /// Reads a transcript's file.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, FileError> {
        read(path.as_ref(), Self::parse)
    }

    /// Parses a transcript. An unfinished last call comes from a test that was ended, and is left out.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let mut lines = Lines::of(bytes)?;
        let machine = lines.one("machine", |it| Some(Vec::from_iter(&mut it.0).join(" ")))?;
        let mut steps = Vec::new();
        while !lines.is_at_end() {
            match lines.step() {
                Ok(step) => steps.push(step),
                Err(_) if lines.is_at_end() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(Self { machine, steps })
    }
}

/// The lines of a text. A line that cannot be parsed stays the next one.
struct Lines<'a> {
    lines: Vec<&'a str>,
    next: usize,
}

impl<'a> Lines<'a> {
    fn of(bytes: &'a [u8]) -> Parsed<Self> {
        let text = str::from_utf8(bytes).map_err(|error| ParseError {
            line: bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count(),
            problem: "the file is not UTF-8 text: save it as UTF-8, or fetch it again".to_owned(),
        })?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Ok(Self { lines: text.trim_end().lines().collect(), next: 0 })
    }

    fn is_at_end(&self) -> bool {
        self.next == self.lines.len()
    }

    fn error(&self, problem: impl Into<String>) -> ParseError {
        ParseError { line: self.next + 1, problem: problem.into() }
    }

    /// Takes a record's first line, and checks that its last line is there.
    fn check_record(&mut self) -> Parsed<()> {
        if self.is_at_end() {
            return Err(self.error("the file is empty"));
        }
        let Ok(Some(format)) = self.optional("record", Fields::number::<u32>) else {
            return Err(self.error(format!("this is no record: a record begins `record {FORMAT}`")));
        };
        if format > FORMAT {
            let problem = format!(
                "the record has format {format}, and this version reads formats up to {FORMAT}: \
                 update raft-kv-plugin and the project's SDK"
            );
            return Err(ParseError { line: 1, problem });
        }
        if !self.lines.iter().any(|line| line.trim() == "end") {
            let problem = "the record is cut off: its last line must be `end`".to_owned();
            return Err(ParseError { line: self.lines.len(), problem });
        }
        Ok(())
    }

    /// Takes the next line if it begins with `word`. `parse` must use all of its fields.
    fn optional<T>(
        &mut self,
        word: &str,
        parse: impl Fn(&mut Fields<'a>) -> Option<T>,
    ) -> Parsed<Option<T>> {
        let line = self.lines.get(self.next).copied().unwrap_or_default();
        let mut fields = Fields(line.split_ascii_whitespace());
        if fields.0.next() != Some(word) {
            return Ok(None);
        }
        let Some(parsed) = parse(&mut fields).filter(|_| fields.is_empty()) else {
            return Err(self.error(format!("the fields of `{word}` are damaged")));
        };
        self.next += 1;
        Ok(Some(parsed))
    }

    fn one<T>(&mut self, word: &str, parse: impl Fn(&mut Fields<'a>) -> Option<T>) -> Parsed<T> {
        self.optional(word, parse)?.ok_or_else(|| self.expected(&format!("`{word}`")))
    }

    fn each<T>(
        &mut self,
        word: &str,
        parse: impl Fn(&mut Fields<'a>) -> Option<T>,
    ) -> Parsed<Vec<T>> {
        let mut all = Vec::new();
        while let Some(parsed) = self.optional(word, &parse)? {
            all.push(parsed);
        }
        Ok(all)
    }

    fn expected(&self, what: &str) -> ParseError {
        let line = self.lines.get(self.next).copied().unwrap_or_default();
        let word = line.split_ascii_whitespace().next().unwrap_or_default();
        self.error(format!("expected {what}, but found {}", shown(word.as_bytes())))
    }

    fn step(&mut self) -> Parsed<Step> {
        if let Some(limit) = self.optional("fuel", Fields::number)? {
            return Ok(Step::Fuel(limit));
        }
        let row = |it: &mut Fields<'_>| {
            Some(Step::Row { slot: it.number()?, key: it.bytes()?, value: it.optional()? })
        };
        match self.optional("row", row)? {
            Some(step) => Ok(step),
            None => Ok(Step::Run(Box::new((self.call()?, self.outcome()?)))),
        }
    }

    fn call(&mut self) -> Parsed<Call> {
        for entry in Entry::ALL {
            if let Some(mut call) = self.optional(entry.word(), |it| it.call(entry))? {
                call.mail = self.optional("origin", Fields::mail)?;
                call.turn_seed = self.optional("turn", Fields::seed)?;
                return Ok(call);
            }
        }
        Err(self.expected("a call"))
    }

    fn outcome(&mut self) -> Parsed<Outcome> {
        let outcome = Outcome {
            ending: self.ending()?,
            writes: self.each("wrote", Fields::change)?.into_iter().collect(),
            events: self.each("emitted", Fields::pair)?,
            messages: self.each("sent", Fields::message)?,
            wake_ms: self.optional("armed", Fields::number)?,
            has_incomparable_writes: self.optional("incomparable", |_| Some(()))?.is_some(),
            is_stuck: false,
        };
        self.one("done", |_| Some(()))?;
        Ok(outcome)
    }

    fn ending(&mut self) -> Parsed<Ending> {
        if let Some(response) = self.optional("ok", Fields::bytes)? {
            return Ok(Ending::Answer(response));
        }
        if let Some(refusal) = self.optional("failed", Fields::refusal)? {
            return Ok(refusal);
        }
        self.optional("fault", Fields::fault)?.ok_or_else(|| self.expected("the call's result"))
    }
}

/// The fields of a line. Each method takes the next ones, and gives `None` if they are missing or malformed.
struct Fields<'a>(SplitAsciiWhitespace<'a>);

impl Fields<'_> {
    fn is_empty(&self) -> bool {
        self.0.clone().next().is_none()
    }

    fn number<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }

    fn optional(&mut self) -> Option<Option<Vec<u8>>> {
        match self.0.next()? {
            "-" => Some(None),
            "." => Some(Some(Vec::new())),
            digits => digits.as_bytes().chunks(2).map(byte_of).collect::<Option<_>>().map(Some),
        }
    }

    fn bytes(&mut self) -> Option<Vec<u8>> {
        self.optional()?
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?).ok()
    }

    fn seed(&mut self) -> Option<[u8; 32]> {
        self.bytes()?.try_into().ok()
    }

    fn name(&mut self) -> Option<String> {
        let field = self.0.next()?;
        if field == "." {
            return Some(String::new());
        }
        let mut parts = field.as_bytes().split(|byte| *byte == b'%');
        let mut name = parts.next()?.to_vec();
        for part in parts {
            let (digits, plain) = part.split_at_checked(2)?;
            name.push(byte_of(digits)?);
            name.extend_from_slice(plain);
        }
        String::from_utf8(name).ok()
    }

    fn pair(&mut self) -> Option<(Vec<u8>, Vec<u8>)> {
        Some((self.bytes()?, self.bytes()?))
    }

    fn change(&mut self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        Some((self.bytes()?, self.optional()?))
    }

    /// Fields at the end of a line, which the SDK of an earlier release leaves out of its transcripts.
    fn trailing<T: Default>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if self.is_empty() { Some(T::default()) } else { parse(self) }
    }

    fn plugin(&mut self) -> Option<Plugin> {
        Some(Plugin {
            name: self.name()?,
            version: self.name()?,
            module_hash: self.name()?,
            layout: self.number()?,
        })
    }

    fn call(&mut self, entry: Entry) -> Option<Call> {
        Some(Call {
            entry,
            slot: self.number()?,
            index: self.number()?,
            time_ms: self.number()?,
            position: self.number()?,
            seed: self.seed()?,
            input: self.bytes()?,
            key: self.trailing(Self::bytes)?,
            caller: self.trailing(Self::optional)?.map(String::from_utf8).transpose().ok()?,
            generation: self.trailing(Self::number)?,
            config: self.trailing(Self::bytes)?,
            slots: self.trailing(Self::number)?,
            mail: None,
            turn_seed: None,
        })
    }

    fn mail(&mut self) -> Option<Mail> {
        Some(Mail {
            origin: self.bytes()?,
            hops: self.trailing(Self::number)?,
            cause: self.trailing(Self::bytes)?,
            token: self.trailing(Self::bytes)?,
        })
    }

    fn refusal(&mut self) -> Option<Ending> {
        Some(Ending::Refusal { code: self.number()?, message: self.text()? })
    }

    fn fault(&mut self) -> Option<Ending> {
        let word = self.0.next()?;
        let kind = FaultKind::ALL.into_iter().find(|kind| kind.word() == word)?;
        Some(Ending::Fault { kind, message: self.text()? })
    }

    fn message(&mut self) -> Option<Message> {
        Some(Message {
            kind: self.number()?,
            to: self.text()?,
            key: self.bytes()?,
            payload: self.bytes()?,
            from: self.bytes()?,
            token: self.bytes()?,
        })
    }
}

/// The byte of two hex digits.
fn byte_of(digits: &[u8]) -> Option<u8> {
    let &[high, low] = digits else { return None };
    let value = |digit: u8| char::from(digit).to_digit(16);
    u8::try_from(value(high)? * 16 + value(low)?).ok()
}
