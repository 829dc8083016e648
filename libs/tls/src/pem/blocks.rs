//! Finds the blocks of a PEM file (RFC 7468), however it was saved or joined to others.
//!
//! Invariant: nothing that may be a certificate or a revocation list is passed over. Text between the blocks
//! is a comment, unless it looks like the remains of one.

use std::{borrow::Cow, ops::Range};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// The shortest line that is taken for the base64 of a block. Writers break it at 64 or 76.
const BASE64_LINE: usize = 60;
/// The last Latin letter. A part in UTF-8 that is appended to UTF-16 decodes to valid characters beyond it,
/// and would pass for a comment.
const LAST_LATIN: char = '\u{24f}';
/// Each of several joined files may begin with a byte-order mark, and Windows' `copy` ends each with Ctrl-Z.
const JOINTS: [char; 2] = ['\u{feff}', '\u{1a}'];
const FOREIGN: &str = "it has binary data, or text in a second encoding: convert DER with `openssl \
                       x509`, `crl` or `pkey` and `-inform der`, and save all parts as UTF-8";

/// One block. It may be a key, so it is not `Debug`.
#[derive(PartialEq, Eq)]
pub(crate) struct Block {
    pub(super) label: String,
    /// The text between the markers, without white space.
    pub(super) body: String,
    /// Its place in the text, with the markers.
    pub(super) span: Range<usize>,
}

/// The text of a file, with line feeds, and without the characters at the joints of its parts.
pub(super) fn text_of(bytes: &[u8]) -> Result<String, String> {
    let text = raft_kv_text::to_utf8(bytes).map_err(|error| format!("{error}. If {FOREIGN}"))?;
    let is_utf16 = matches!(text, Cow::Owned(_));
    let text = text.replace(JOINTS, "").replace("\r\n", "\n").replace('\r', "\n");
    let is_foreign = |letter: char| {
        (letter.is_ascii_control() && !letter.is_whitespace()) || (is_utf16 && letter > LAST_LATIN)
    };
    match text.find(is_foreign) {
        None => Ok(text.replace('\u{a0}', " ")),
        Some(at) => Err(format!("line {}: {FOREIGN}", line_at(&text, at))),
    }
}

pub(super) fn line_at(text: &str, offset: usize) -> usize {
    1 + text[..offset].matches('\n').count()
}

/// The blocks of a text. One may be indented, and may begin where another ends.
pub(super) fn find(text: &str) -> Result<Vec<Block>, String> {
    let (mut blocks, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let damaged = |cause: &str| {
            format!("line {}: its PEM is damaged or incomplete: {cause}", line_at(text, start))
        };
        if let Some(begun) = rest.strip_prefix(BEGIN) {
            let (label, begun) = begun
                .split_once(DASHES)
                .filter(|(label, _)| is_label(label))
                .ok_or_else(|| damaged("the BEGIN marker is malformed"))?;
            let (body, after) = begun
                .split_once(&format!("-----END {label}-----"))
                .filter(|(body, _)| !body.contains(DASHES))
                .ok_or_else(|| damaged(&format!("BEGIN {label} has no END marker")))?;
            let (label, body) = (label.to_owned(), body.split_whitespace().collect());
            blocks.push(Block { label, body, span: start..text.len() - after.len() });
            rest = after.trim_start();
        } else {
            let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
            if is_remains(line.trim_end()) {
                return Err(damaged("this is part of a block, but no BEGIN marker starts a line"));
            }
            rest = after.trim_start();
        }
    }
    Ok(blocks)
}

/// Errors quote labels, so one must not extend into a key.
fn is_label(text: &str) -> bool {
    text.len() <= 40
        && text.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' ' | b'#' | b'.'))
}

/// Whether a line outside the blocks is a marker, the start of one, or base64. A `#` comments a line out.
fn is_remains(line: &str) -> bool {
    let is_marker = line.contains("--BEGIN") || line.contains("--END");
    let is_cut_marker = line.len() > DASHES.len() && BEGIN.starts_with(line);
    let is_base64 = line.len() >= BASE64_LINE
        && line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
        && line.bytes().any(|byte| byte.is_ascii_alphabetic() && !byte.is_ascii_hexdigit());
    !line.starts_with('#') && (is_marker || is_cut_marker || is_base64)
}
