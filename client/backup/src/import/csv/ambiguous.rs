//! The rows and fields of a table that may not be meant as they are stored.

use super::{EXPIRY, Field, KEY, Name, Place, Table, is_line_end};

/// The labels of a spreadsheet's totals, in a few languages.
const TOTALS: [&str; 12] = [
    "total",
    "totals",
    "subtotal",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "ergebnis",
    "totale",
    "totaal",
    "итого",
    "合计",
];

impl Table {
    pub(super) fn note_ambiguities(&mut self, place: Place, row: &[Field]) {
        let mut note = |kind, text: &[u8], remark| self.ambiguities.note(kind, place, text, remark);
        for (number, (column, field)) in self.columns.iter().zip(row).enumerate() {
            let text = String::from_utf8_lossy(&field.bytes);
            if (number == 0 && column.name.is_none() || column.name == Some(KEY)) && is_total(&text)
            {
                note(
                    "totals",
                    &field.bytes,
                    "may label a row of totals, which is stored as a key: remove the row if so",
                );
            }
            if number == 0 && !field.is_quoted && text.starts_with('#') {
                note(
                    "comment",
                    &field.bytes,
                    "may begin a comment, which is stored as a key: remove the line, or put the \
                     field in double quotes",
                );
            }
            let Some(name) = column.name else {
                if !column.has_content && !text.trim().is_empty() {
                    note(
                        "ignored_column",
                        column.title.as_bytes(),
                        "is a column that is not stored: remove it, or move its content into value",
                    );
                }
                continue;
            };
            if let Some((kind, remark)) = of_field(name, field, &text, self.dialect.separator) {
                note(kind, &field.bytes, remark);
            }
        }
    }
}

/// The kind of a stored field's ambiguity, and the remark on it.
fn of_field(
    name: Name,
    field: &Field,
    text: &str,
    separator: u8,
) -> Option<(&'static str, &'static str)> {
    let is_bare = !field.is_quoted;
    let lines = field.bytes.split(|byte| is_line_end(*byte));
    let mut further = lines.skip(1).filter(|line| !line.is_empty()).peekable();
    Some(if is_bare && text.contains('"') {
        (
            "bare_quote",
            "keeps its quotes, since the field does not begin with one: put the field in double \
             quotes, and write a quote in it as \"\"",
        )
    } else if is_bare
        && text.len() > 1
        && text.starts_with(['\'', '“', '„'])
        && text.ends_with(['\'', '”', '“'])
    {
        ("other_quotes", "keeps its quotes: only straight double quotes enclose a field")
    } else if further.peek().is_some() && further.all(|line| line.contains(&separator)) {
        (
            "joined_rows",
            "is one field whose lines look like rows: check for a stray quote at its start",
        )
    } else if is_bare && is_rounded(text) {
        (
            "rounded_number",
            "looks like a number that a spreadsheet has rounded: save the column as text, or put \
             the field in double quotes",
        )
    } else if is_garbled(text) {
        (
            "encoding",
            "looks like text that was opened in the wrong encoding: save the original as UTF-8",
        )
    } else if is_bare && !EXPIRY.contains(&name) && text.trim() != text {
        ("spaces", "keeps the spaces around it: remove them, or put the field in double quotes")
    } else {
        return None;
    })
}

fn is_total(text: &str) -> bool {
    let label = text.trim().trim_end_matches(':');
    TOTALS.iter().any(|total| total.chars().eq(label.chars().flat_map(char::to_lowercase)))
}

/// Such as `1.23457E+15`.
fn is_rounded(text: &str) -> bool {
    text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok()
}

/// Whether it has a replacement character, or UTF-8 that was read as Windows-1252.
fn is_garbled(text: &str) -> bool {
    !text.is_ascii()
        && (text.contains('\u{fffd}')
            || text
                .chars()
                .zip(text.chars().skip(1))
                .any(|pair| matches!(pair, ('Ã' | 'Â', '\u{80}'..='\u{bf}') | ('â', '€'))))
}
