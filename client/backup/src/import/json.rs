//! Cuts JSON into records: objects one after the other, arrays of objects, and etcd's answers.
//!
//! An array may be larger than memory, so this module walks the arrays and objects that hold records, and
//! gives only single values to `serde_json`.

use std::io::BufRead;

use serde::de::IgnoredAny;

use super::{
    detect::{Detector, Within},
    record::{Cell, EXPORT, Emit, Fields, Name},
    report::{Fault, ImportFormat, Imported, Place},
    source::{Source, is_line_end, quoted, text_of},
};
use crate::export::{BEGIN, END};

const EXAMPLE: &str = r#"{"key":"a","value":"b","ttl_ms":5000}"#;
const CUT: &str = "the input ends in the middle of its JSON: is the file complete?";
const CUT_EXPORT: &str = "the export that begins here lacks its last line, so keys are missing: \
                          export again, or remove the field \"export\" to import a part on purpose";
const CUT_BEGINNING: &str = "the export that ends here lacks its first line, so keys are missing: \
                             export again, or remove the field \"export\" to import a part on purpose";
const CUT_ANSWER: &str = "etcd has more keys than this export holds: export again without --limit, \
                          or remove the field \"more\" to import a part on purpose";

/// The fields of etcd's answer besides `kvs`.
const ANSWER_FIELDS: [&str; 3] = ["header", "more", "count"];

struct Parser<'a, R> {
    source: Source<R>,
    detector: Detector<'a>,
    records: u64,
    /// The line on which the latest record or array began.
    used_line: u64,
    has_answer: bool,
    /// The latest of etcd's answers, if it says that more keys follow.
    partial_answer: Option<Place>,
    /// The exports that have begun, less those that have ended. Sorted lines have their marks in any order.
    open_exports: i64,
    /// The first line of the oldest of them.
    open_since: Place,
    /// The lines that the ended exports say they have.
    exported: u64,
}

pub(super) fn read(
    source: Source<impl BufRead>,
    format: Option<ImportFormat>,
    emit: Emit<'_>,
) -> Result<Imported, Fault> {
    let detector = Detector::new(format, emit);
    let mut parser = Parser {
        source,
        detector,
        records: 0,
        used_line: 0,
        has_answer: false,
        partial_answer: None,
        open_exports: 0,
        open_since: Place::of_line(1),
        exported: 0,
    };
    loop {
        match parser.next_token()? {
            None => break,
            Some(b'[') => parser.array(Within::Array)?,
            Some(_) => parser.object(Within::Nothing)?,
        }
    }
    let format = parser.detector.finish()?.or(parser.has_answer.then_some(ImportFormat::Etcd));
    if let Some(place) = parser.partial_answer {
        return Err(place.fault(CUT_ANSWER));
    }
    if parser.open_exports != 0 {
        let cut = if parser.open_exports > 0 { CUT_EXPORT } else { CUT_BEGINNING };
        return Err(parser.open_since.fault(cut));
    }
    if parser.records < parser.exported {
        return Err(parser.open_since.fault(format!(
            "the input has only {} of the {} lines that were exported, so keys are missing: export \
             again, or remove the field \"export\" to import a part on purpose",
            parser.records, parser.exported
        )));
    }
    Ok(Imported { format: format.unwrap_or_default(), ..Imported::default() })
}

impl<R: BufRead> Parser<'_, R> {
    /// The place of a record that begins at the next byte.
    fn place(&self) -> Place {
        let line = self.source.line();
        Place { line, record: (line == self.used_line).then_some(self.records + 1) }
    }

    /// The first byte of the token after a record.
    fn next_token(&mut self) -> Result<Option<u8>, Fault> {
        self.source.begin_record();
        self.peek().map_err(|problem| self.place().fault(problem))
    }

    fn array(&mut self, within: Within) -> Result<(), Fault> {
        self.expect(b'[', "`[`").map_err(|problem| self.place().fault(problem))?;
        self.used_line = self.source.line();
        let mut has_more = !self.skip(b']').map_err(|problem| self.place().fault(problem))?;
        while has_more {
            self.next_token()?;
            self.object(within)?;
            has_more = self.goes_on(b']').map_err(|problem| self.place().fault(problem))?;
        }
        Ok(())
    }

    /// Reads a record, or one of etcd's answers.
    fn object(&mut self, within: Within) -> Result<(), Fault> {
        let place = self.place();
        let at = |problem: String| place.fault(problem);
        if !self.skip(b'{').map_err(at)? {
            return Err(at(self.unexpected(&format!("a record such as {EXAMPLE}"))));
        }
        let (mut fields, mut is_answer) = (Fields::new(place), false);
        let mut has_more = !self.skip(b'}').map_err(at)?;
        let mut is_partial = false;
        while has_more {
            let written = self.name().map_err(at)?;
            if within == Within::Nothing && written == "kvs" {
                is_answer = true;
                self.array(Within::EtcdAnswer)?;
            } else if within == Within::Nothing && ANSWER_FIELDS.contains(&written.as_str()) {
                is_answer = true;
                let cell = self.value(&written).map_err(at)?;
                is_partial |= written == "more" && cell == Cell::Literal("true".to_owned());
            } else {
                let name = Name::find(&written).ok_or_else(|| at(unknown(&written)))?;
                let cell = self.value(name.0).map_err(at)?;
                fields.add(name, cell).map_err(at)?;
            }
            has_more = self.goes_on(b'}').map_err(at)?;
        }
        if !is_answer {
            (self.records, self.used_line) = (self.records + 1, place.line);
            self.note_mark(&fields)?;
            return self.detector.push(fields, within);
        }
        (self.has_answer, self.partial_answer) = (true, is_partial.then_some(place));
        match fields.is_empty() {
            true => Ok(()),
            false => Err(at(format!(
                "header, kvs, more and count are not fields of a record, which looks like {EXAMPLE}"
            ))),
        }
    }

    fn note_mark(&mut self, fields: &Fields) -> Result<(), Fault> {
        let mark = match fields.get(EXPORT) {
            None | Some(Cell::Null) => return Ok(()),
            Some(Cell::Text(mark) | Cell::Literal(mark)) => mark,
        };
        let lines = mark.strip_prefix(END).and_then(|lines| lines.parse::<u64>().ok());
        if lines.is_none() && mark != BEGIN {
            let rule = format!("export must be {BEGIN:?}, or {END:?} and the number of lines");
            return Err(fields.place.fault(rule));
        }
        if self.open_exports == 0 {
            self.open_since = fields.place;
        }
        self.open_exports += if lines.is_some() { -1 } else { 1 };
        self.exported = self.exported.saturating_add(lines.unwrap_or(0));
        Ok(())
    }

    /// Reads a field's name and its colon.
    fn name(&mut self) -> Result<String, String> {
        if self.peek()? != Some(b'"') {
            return Err(self.unexpected("a field's name in double quotes"));
        }
        let name = self.string("a field's name")?;
        self.expect(b':', "`:`")?;
        Ok(name)
    }

    fn value(&mut self, name: &str) -> Result<Cell, String> {
        if self.peek()? == Some(b'"') {
            return self.string(name).map(Cell::Text);
        }
        let (mut text, mut depth, mut string) = (Vec::new(), 0_usize, InString::default());
        self.source.take_while(&mut text, |byte| {
            match byte {
                _ if string.takes(byte) => {}
                b',' | b']' | b'}' if depth == 0 => return false,
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                _ => return depth > 0 || !byte.is_ascii_whitespace(),
            }
            true
        })?;
        self.source.peek()?.ok_or(CUT)?;
        let text = text_of(text);
        match serde_json::from_str::<IgnoredAny>(&text) {
            Ok(_) if text == "null" => Ok(Cell::Null),
            Ok(_) => Ok(Cell::Literal(text)),
            Err(_) => Err(format!("{name} is {}, which is not JSON", quoted(&text))),
        }
    }

    /// Reads the string that begins at the next byte.
    fn string(&mut self, name: &str) -> Result<String, String> {
        let (mut text, mut string, mut is_closed) = (Vec::new(), InString::default(), false);
        self.source.take_while(&mut text, |byte| {
            let goes_on = !is_closed && !is_line_end(byte) && string.takes(byte);
            is_closed = !string.is_open;
            goes_on
        })?;
        if !is_closed {
            self.source.peek()?.ok_or(CUT)?;
            return Err(format!(
                "{name} has no closing quote on its line: write a line end as \\n"
            ));
        }
        serde_json::from_str(&text_of(text)).map_err(|error| {
            // Its position counts from the string's start.
            let error = error.to_string();
            let reason =
                error.rsplit_once(" at line ").map_or(error.as_str(), |(reason, _)| reason);
            format!("{name} is not a JSON string: {reason}")
        })
    }

    /// Reads the comma before another item, or the bracket after the last.
    fn goes_on(&mut self, bracket: u8) -> Result<bool, String> {
        if self.skip(bracket)? {
            return Ok(false);
        }
        if !self.skip(b',')? {
            return Err(self.unexpected(&format!("`,` or `{}`", char::from(bracket))));
        }
        match self.peek()? == Some(bracket) {
            true => Err(format!("remove the comma before `{}`", char::from(bracket))),
            false => Ok(true),
        }
    }

    fn peek(&mut self) -> Result<Option<u8>, String> {
        self.source.skip_while(|byte| byte.is_ascii_whitespace())?;
        self.source.peek()
    }

    fn skip(&mut self, wanted: u8) -> Result<bool, String> {
        self.peek()?;
        self.source.skip(wanted)
    }

    fn expect(&mut self, wanted: u8, what: &str) -> Result<(), String> {
        if self.skip(wanted)? { Ok(()) } else { Err(self.unexpected(what)) }
    }

    /// Builds the error message for unexpected input.
    fn unexpected(&mut self, expected: &str) -> String {
        const SHOWN_BYTES: usize = 20;
        let (mut found, mut left) = (Vec::new(), 0..SHOWN_BYTES);
        let goes_on = |byte| !is_line_end(byte) && left.next().is_some();
        match self.source.take_while(&mut found, goes_on) {
            Err(problem) => problem,
            Ok(()) if found.is_empty() => CUT.to_owned(),
            Ok(()) => format!("expected {expected}, found {:?}", String::from_utf8_lossy(&found)),
        }
    }
}

/// Follows the quotes and backslashes of JSON text.
#[derive(Default)]
struct InString {
    is_open: bool,
    is_escaped: bool,
}

impl InString {
    /// Whether the next byte is a part of a string, its quotes included.
    fn takes(&mut self, byte: u8) -> bool {
        let was_open = self.is_open;
        self.is_open ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = was_open && byte == b'\\' && !self.is_escaped;
        was_open || self.is_open
    }
}

fn unknown(name: &str) -> String {
    format!("unknown field {}: a record looks like {EXAMPLE}", quoted(name))
}
