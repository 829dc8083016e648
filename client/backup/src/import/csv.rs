//! Splits a table into records. Its header determines the separator and the columns.
//!
//! Quotes are those of RFC 4180. A quote that is never closed is an error: a lenient reader would store the
//! rest of the file as one value.

mod ambiguous;

use std::io::BufRead;

use super::{
    ambiguity::Ambiguities,
    record::{
        Cell, EXPIRES_AT_MS, Emit, FLAGS, Fields, KEY, KEY_BASE64, Name, TTL_MS, VALUE,
        VALUE_BASE64, letters,
    },
    report::{Fault, ImportFormat, Imported, Place},
    source::{Source, is_line_end, quoted, text_of},
};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header is on one of the first lines.
const HEADER_WITHIN_LINES: u64 = 100;
/// The column limit of a spreadsheet.
const MAX_COLUMNS: usize = 16_384;
const STORED: [Name; 6] = [KEY, KEY_BASE64, VALUE, VALUE_BASE64, TTL_MS, EXPIRES_AT_MS];
/// The columns that a row may leave blank or out.
const EXPIRY: [Name; 2] = [TTL_MS, EXPIRES_AT_MS];

const NO_HEADER: &str = "the input is neither JSON nor a table with a header: CSV needs a line \
                         such as `key,value` above its rows, and etcdctl needs `-w json`";
const SECOND_HEADER: &str = "it looks like a second header, whose columns may differ: import each table \
                             by itself. To store such a key, use JSON or the column key_base64";

#[derive(Clone, Copy)]
struct Dialect {
    separator: u8,
    /// The header has a space after each separator, so spaces around a field are not a part of it.
    is_padded: bool,
}

struct Column {
    title: String,
    /// `None` if the column is not stored.
    name: Option<Name>,
    has_content: bool,
}

struct Field {
    bytes: Vec<u8>,
    is_quoted: bool,
}

struct Table {
    dialect: Dialect,
    columns: Vec<Column>,
    skipped_lines: u64,
    ambiguities: Ambiguities,
}

/// `indent` is the part of the current line that was already consumed.
pub(super) fn read(
    mut source: Source<impl BufRead>,
    indent: Vec<u8>,
    emit: Emit<'_>,
) -> Result<Imported, Fault> {
    let mut table = find_header(&mut source, indent)?;
    let mut is_first = true;
    loop {
        let place = Place::of_line(source.line());
        let at = |problem: String| place.fault(problem);
        if source.peek().map_err(at)?.is_none() {
            break;
        }
        let Some(row) = table.dialect.row(&mut source).map_err(at)? else { continue };
        if std::mem::take(&mut is_first) && is_rule(&row) {
            table.skipped_lines += 1;
            continue;
        }
        if is_header(&row) {
            return Err(place.fault(SECOND_HEADER));
        }
        table.note_ambiguities(place, &row);
        emit(table.fields(place, row).map_err(at)?.decode(ImportFormat::Csv)?)?;
    }
    let ignored = table.columns.into_iter().filter(|column| column.name.is_none());
    let ignored = ignored.filter(|column| column.has_content).map(|column| column.title);
    Ok(Imported {
        format: ImportFormat::Csv,
        skipped_lines: table.skipped_lines,
        ignored_columns: ignored.collect(),
        ambiguities: table.ambiguities.0,
        ..Imported::default()
    })
}

fn find_header(source: &mut Source<impl BufRead>, mut line: Vec<u8>) -> Result<Table, Fault> {
    let start = Place::of_line(source.line());
    let (mut skipped_lines, mut problem) = (0, NO_HEADER);
    // For each separator, the lines above the header that would be rows with it.
    let mut above = SEPARATORS.map(|_| Ambiguities::default());
    for _ in 0..HEADER_WITHIN_LINES {
        let place = Place::of_line(source.line());
        let at = |problem: String| place.fault(problem);
        source.begin_record();
        source.take_while(&mut line, |byte| !is_line_end(byte)).map_err(at)?;
        source.skip_line_end().map_err(at)?;
        for (separator, rows) in SEPARATORS.into_iter().zip(&mut above) {
            if let Some((dialect, columns)) = header(&line, separator) {
                check_columns(&columns).map_err(at)?;
                return Ok(Table {
                    dialect,
                    columns,
                    skipped_lines,
                    ambiguities: std::mem::take(rows),
                });
            }
            let fields = line.split(|byte| *byte == separator);
            if fields.filter(|field| !field.trim_ascii().is_empty()).count() > 1 {
                let remark = "is skipped as a title, but looks like a row: move it below the header, \
                              or remove it";
                rows.note("skipped_row", place, &line, remark);
            }
        }
        if skipped_lines > 0 && matches!(line.trim_ascii_start(), [b'{' | b'[', ..]) {
            problem = "it is not JSON: remove comments and other text above the first record";
        }
        let is_filler = |byte: &u8| byte.is_ascii_whitespace() || SEPARATORS.contains(byte);
        skipped_lines += u64::from(!line.iter().all(is_filler));
        line.clear();
    }
    Err(start.fault(problem))
}

/// Reads a line as a header, if it names a key and a value with this separator.
fn header(line: &[u8], separator: u8) -> Option<(Dialect, Vec<Column>)> {
    let titles = Dialect { separator, is_padded: true }.row(&mut Source::new(line)).ok()??;
    let column = |(number, title): (usize, &Field)| {
        let title = String::from_utf8_lossy(&title.bytes).trim().to_owned();
        let name = Name::find(&title).filter(|name| STORED.contains(name));
        let title = if title.is_empty() { format!("column {number}") } else { title };
        Column { title, name, has_content: false }
    };
    let columns: Vec<Column> = (1..).zip(&titles).map(column).collect();
    let is_padded = line.windows(2).all(|pair| pair[0] != separator || pair[1] == b' ');
    let has_column = |names: [Name; 2]| {
        columns.iter().any(|column| column.name.is_some_and(|name| names.contains(&name)))
    };
    (has_column([KEY, KEY_BASE64]) && has_column([VALUE, VALUE_BASE64]))
        .then_some((Dialect { separator, is_padded }, columns))
}

/// Whether a row below the header names a key and a value too.
fn is_header(row: &[Field]) -> bool {
    // An appended file brings its byte-order mark along, which keeps quotes from being recognised.
    let names = |field: &Field, names: [Name; 2]| {
        let title = String::from_utf8_lossy(&field.bytes);
        let title = title.trim_matches(['\u{feff}', '"', ' ']);
        names.iter().any(|name| letters(name.0).eq(letters(title)))
    };
    let has = |pair| row.iter().any(|field| names(field, pair));
    has([KEY, KEY_BASE64]) && has([VALUE, VALUE_BASE64])
}

/// Rejects a column if ignoring it could change the meaning of the data.
fn check_columns(columns: &[Column]) -> Result<(), String> {
    let count = |name| columns.iter().filter(|column| column.name == Some(name)).count();
    if let Some(name) = STORED.into_iter().find(|name| count(*name) > 1) {
        return Err(format!("the header has the column {} twice", name.0));
    }
    for Column { title, .. } in columns.iter().filter(|column| column.name.is_none()) {
        let (shown, word) = (quoted(title), letters(title).collect::<String>());
        if EXPIRY.map(count) == [0, 0] && (word.starts_with("ttl") || word.starts_with("expir")) {
            return Err(format!(
                "the column {shown} would be ignored: give milliseconds as ttl_ms or expires_at_ms, or remove it"
            ));
        }
        let is_foreign = |name: Name| name == FLAGS || name.1 == Some(ImportFormat::Etcd);
        if count(VALUE) > 0 && Name::find(title).is_some_and(is_foreign) {
            return Err(format!(
                "the column {shown} comes from etcd or Consul, which write base64: name such columns \
                 key_base64 and value_base64, or remove this one if they are decoded"
            ));
        }
    }
    Ok(())
}

/// Whether a row is the dashes that Markdown and SQL shells put under a header.
fn is_rule(row: &[Field]) -> bool {
    let is_dashes = |field: &Field| field.bytes.iter().all(|byte| b"-: ".contains(byte));
    row.iter().all(is_dashes) && row.iter().filter(|field| field.bytes.len() >= 3).count() >= 2
}

impl Table {
    fn fields(&mut self, place: Place, row: Vec<Field>) -> Result<Fields, String> {
        let (found, expected) = (row.len(), self.columns.len());
        if found > expected {
            let separator = char::from(self.dialect.separator);
            return Err(format!(
                "it has {found} fields, and the header has {expected}: put a field that contains \
                 {separator:?} in double quotes"
            ));
        }
        let is_needed = |column: &&Column| column.name.is_some_and(|name| !EXPIRY.contains(&name));
        if let Some(column) = self.columns[found..].iter().find(is_needed) {
            return Err(format!("it ends before the column {}", quoted(&column.title)));
        }
        let mut fields = Fields::new(place);
        for (column, Field { bytes: field, .. }) in self.columns.iter_mut().zip(row) {
            let is_blank = field.trim_ascii().is_empty();
            column.has_content |= !is_blank;
            match column.name {
                Some(name) if !field.is_empty() && (!EXPIRY.contains(&name) || !is_blank) => {
                    fields.add(name, Cell::Text(text_of(field)))?;
                }
                _ => {}
            }
        }
        // A table may have both columns of a pair, and each row uses one of them.
        for (plain, encoded) in [(KEY, KEY_BASE64), (VALUE, VALUE_BASE64)] {
            if fields.get(plain).is_none() && fields.get(encoded).is_none() {
                fields.add(plain, Cell::Text(String::new()))?;
            }
        }
        Ok(fields)
    }
}

impl Dialect {
    /// Reads a row and its line end; `None` if the row is empty.
    fn row(self, source: &mut Source<impl BufRead>) -> Result<Option<Vec<Field>>, String> {
        source.begin_record();
        let (mut row, mut has_content) = (Vec::new(), false);
        loop {
            source.skip_while(|byte| self.is_padded && byte == b' ')?;
            let mut field = Vec::new();
            let is_quoted = source.skip(b'"')?;
            if is_quoted {
                take_quoted(source, &mut field)?;
                has_content |= !field.is_empty();
            } else {
                source
                    .take_while(&mut field, |byte| byte != self.separator && !is_line_end(byte))?;
                if self.is_padded {
                    field.truncate(field.trim_ascii_end().len());
                }
                has_content |= !field.trim_ascii().is_empty();
            }
            row.push(Field { bytes: field, is_quoted });
            if !source.skip(self.separator)? {
                break;
            }
            if row.len() == MAX_COLUMNS {
                return Err(format!("it has more than {MAX_COLUMNS} fields"));
            }
        }
        if !source.peek()?.is_none_or(is_line_end) {
            return Err(
                "text follows a closing quote: close each field, and write a quote in one as \"\""
                    .to_owned(),
            );
        }
        source.skip_line_end()?;
        Ok(has_content.then_some(row))
    }
}

/// Reads the rest of a field after its opening quote.
fn take_quoted(source: &mut Source<impl BufRead>, field: &mut Vec<u8>) -> Result<(), String> {
    loop {
        source.take_while(field, |byte| byte != b'"')?;
        if !source.skip(b'"')? {
            return Err("a field has no closing quote".to_owned());
        }
        if !source.skip(b'"')? {
            return source.skip_while(|byte| byte == b' ');
        }
        field.push(b'"');
    }
}
