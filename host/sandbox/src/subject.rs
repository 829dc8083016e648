//! The object, method, run and sender that a call is about. Only texts for people depend on them, never a result.
//!
//! A command names its method. A timer, a callback and a workflow's step do not, but the SDK begins each by
//! reading the row that does (`sdk/src/object/rows.rs`). Stored rows keep their form, so this holds for built modules.

use bytes::Bytes;

use super::host_calls::clip;

/// A line keeps this much of a key, and of a name.
const KEPT_BYTES: usize = 256;

/// The call that has logged a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogSubject {
    /// The first 256 bytes of its key; empty if the plugin takes none.
    pub key: Bytes,
    /// An object's method or workflow, after its added type and a dot; empty for other plugins.
    pub method: String,
    /// Whether the line reports the call's failure.
    pub is_failure: bool,
    /// The name of the run, if a workflow has logged the line.
    pub run: String,
    /// If the call handles a message: the first 256 bytes of the key that sent it.
    pub sender: Bytes,
    /// The sender's keyspace, if that is another.
    pub sender_keyspace: String,
    /// The name of the sender's run, if the message is a step of one.
    pub sender_run: String,
    /// The note of dropped lines concerns every key.
    pub(super) is_of_all: bool,
}

impl LogSubject {
    pub(super) fn new(key: &[u8], method: &[u8]) -> Self {
        let key = Bytes::copy_from_slice(cut(key));
        LogSubject { key, method: clip(method, KEPT_BYTES), ..LogSubject::default() }
    }

    /// Whether a selection includes it. A `key` also selects the handlers of its messages, and an empty one all.
    pub fn matches(&self, key: &[u8], only_failures: bool) -> bool {
        let is_sender = self.sender_keyspace.is_empty() && self.sender == cut(key);
        (key.is_empty() || self.is_of_all || self.key == cut(key) || is_sender)
            && (self.is_failure || !only_failures)
    }

    /// The memory of its texts.
    pub(super) fn bytes(&self) -> usize {
        let names = [&self.method, &self.run, &self.sender_keyspace, &self.sender_run];
        self.key.len() + self.sender.len() + names.map(String::len).iter().sum::<usize>()
    }

    /// Adds the sender or the run. `origin` has the bytes of that import, and `token` is a step's or a turn's.
    pub(super) fn caused_by(mut self, origin: &[u8], token: &[u8]) -> Self {
        let token = match origin {
            [1 | 2, len, rest @ ..] => {
                let (keyspace, key) = rest.split_at_checked(usize::from(*len)).unwrap_or_default();
                self.sender = Bytes::copy_from_slice(cut(key));
                self.sender_keyspace = clip(keyspace, KEPT_BYTES);
                self.sender_run = run_in(token).unwrap_or_default();
                return self;
            }
            [3, _, _, _, _, _, a, b, c, d, rest @ ..] => {
                rest.get(..u32::from_le_bytes([*a, *b, *c, *d]) as usize).unwrap_or_default()
            }
            _ => token,
        };
        if self.run.is_empty() {
            self.run = run_in(token).unwrap_or_default();
        }
        self
    }

    /// The call in a row, if that is a timer's, a callback's or a run's.
    #[cold]
    pub(super) fn stored_in(row: &[u8], value: &[u8]) -> Option<Self> {
        let Row { of, key, table, name } = Row::of(row)?;
        let value = &value[..value.len().min(2 * KEPT_BYTES)];
        let (method, run) = match table {
            b"calls" | b"callbacks" => (split_call(value)?.0.as_bytes(), &[][..]),
            JOURNALS => (split_at(split_at(value, b"\"workflow\":\"")?.1, b"\"")?.0, name),
            _ => return None,
        };
        let dot = if of.is_empty() { "" } else { "." };
        let subject = Self::new(&unescaped(key), &[of, dot.as_bytes(), method].concat());
        Some(LogSubject { run: clip(&unescaped(run), KEPT_BYTES), ..subject })
    }
}

/// Finds the workflow that runs within a method's command. A method that starts, signals or cancels a run writes
/// its journal, and the SDK reads that again when the method has returned. It writes it once more at the end.
#[derive(Default)]
pub(super) struct InlineRun(Option<Box<(usize, Option<LogSubject>)>>);

impl InlineRun {
    /// Whether a command begins by reading the journal of the run that it advances.
    pub(super) fn is_named_by(command: &[u8]) -> bool {
        command.starts_with(b"$cancel") || command.starts_with(b"$retry")
    }

    /// The next journal that the call at this position reads is that of its run.
    pub(super) fn expect(&mut self, position: usize) {
        self.0 = Some(Box::new((position, None)));
    }

    pub(super) fn note_put(&mut self, position: usize, row: &[u8]) {
        if is_journal(row) {
            self.expect(position);
        }
    }

    #[inline]
    pub(super) fn note_get(&mut self, position: usize, row: &[u8], value: &[u8]) {
        if let Some((of, subject)) = self.0.as_deref_mut()
            && *of == position
            && is_journal(row)
        {
            *subject = LogSubject::stored_in(row, value);
        }
    }

    pub(super) fn subject(&self, position: usize) -> Option<&LogSubject> {
        self.0.as_deref().filter(|(of, _)| *of == position)?.1.as_ref()
    }
}

fn is_journal(row: &[u8]) -> bool {
    Row::of(row).is_some_and(|row| row.table == JOURNALS)
}

/// The key of a row in one of the SDK's own tables.
struct Row<'a> {
    /// The object's added type.
    of: &'a [u8],
    key: &'a [u8],
    table: &'a [u8],
    name: &'a [u8],
}

impl<'a> Row<'a> {
    fn of(row: &'a [u8]) -> Option<Self> {
        let (of, rest) = match row {
            [6, rest @ ..] => (&[][..], rest),
            [10, rest @ ..] => split_at(rest, END)?,
            _ => return None,
        };
        let (key, rest) = split_at(rest, END)?;
        let (table, name) = split_at(rest.strip_prefix(b"\x01raftkv:")?, END)?;
        Some(Row { of, key, table, name: name.strip_suffix(END).unwrap_or(name) })
    }
}

/// A zero byte is stored with 0xff behind it, which UTF-8 does not have.
fn unescaped(stored: &[u8]) -> Vec<u8> {
    stored.iter().copied().filter(|byte| *byte != 0xff).collect()
}

/// The run's name in a token of the form `TYPE/wID/STEP/NAME`.
fn run_in(token: &[u8]) -> Option<String> {
    let mut parts = token.splitn(4, |byte| *byte == b'/').skip(1);
    parts.next().filter(|id| id.starts_with(b"w"))?;
    parts.nth(1).map(|name| clip(name, KEPT_BYTES))
}

const JOURNALS: &[u8] = b"workflows";
/// Ends a string in a stored key.
const END: &[u8] = &[0, 1];

pub(super) fn split_at<'a>(bytes: &'a [u8], mark: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(mark.len()).position(|window| window == mark)?;
    Some((&bytes[..at], &bytes[at + mark.len()..]))
}

fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEPT_BYTES)]
}

/// A command without the line that names its end user or webhook. A retry may bring a newer token.
#[inline]
pub fn without_visitor(payload: &[u8]) -> &[u8] {
    let rest = payload.strip_prefix(b"$web {\"");
    rest.and_then(|rest| rest.splitn(2, |byte| *byte == b'\n').nth(1)).unwrap_or(payload)
}

/// The method of an object's command, and its arguments if a space follows the name.
pub fn split_call(command: &[u8]) -> Option<(&str, Option<&[u8]>)> {
    let mut parts = command.splitn(2, |byte| *byte == b' ');
    let name = str::from_utf8(parts.next()?).ok()?;
    let is_name = name.chars().all(|letter| letter.is_alphanumeric() || "_.$".contains(letter));
    is_name.then(|| (name, parts.next()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sdks_rows_name_a_call() {
        let timer = b"\x0aStock\0\x01a\0\xffb\0\x01\x01raftkv:calls\0\x01t\0\x01";
        let found = LogSubject::stored_in(timer, b"ring {}");
        assert_eq!(found, Some(LogSubject::new(b"a\0b", b"Stock.ring")));
        assert_eq!(LogSubject::stored_in(b"\x06a\0\x01\x01calls\0\x01t", b"ring {}"), None);
        assert_eq!(LogSubject::stored_in(&timer[..20], b"ring {}"), None);
    }

    #[test]
    fn a_run_is_named_by_its_journal_or_its_token() {
        let row = b"\x06a\0\x01\x01raftkv:workflows\0\x01r/1\0\x01";
        let stored = LogSubject::stored_in(row, br#"{"workflow":"nap"}"#).unwrap();
        assert_eq!((&*stored.method, &*stored.run), ("nap", "r/1"));
        let run_of =
            |origin: &[u8], token: &[u8]| LogSubject::default().caused_by(origin, token).run;
        assert_eq!(run_of(b"", b"Order/w7/4294967295/r/1"), "r/1");
        assert_eq!(run_of(b"\x03\0\0\0\0\0\x07\0\0\0/w7/0/rdata", b""), "r");
        assert_eq!(run_of(b"\x03\0\0\0\0\0\x07\0\0\0/m7/0/rdata", b""), "");
    }

    #[test]
    fn a_method_that_reads_a_run_or_signals_it_is_not_its_workflow() {
        let row = b"\x06a\0\x01\x01raftkv:workflows\0\x01r\0\x01";
        let (mut run, journal) = (InlineRun::default(), br#"{"workflow":"nap"}"#);
        for _signal in 0..2 {
            run.note_get(3, row, journal);
            run.note_put(3, row);
            assert_eq!(run.subject(3), None);
        }
        run.note_get(3, row, journal);
        assert_eq!(run.subject(3).unwrap().run, "r");
        run.note_get(4, row, journal);
        assert_eq!(run.subject(4), None);
    }

    #[test]
    fn a_key_selects_the_handlers_of_its_messages_but_not_of_a_namesake_in_another_keyspace() {
        let handler = |origin: &[u8]| LogSubject::new(b"b", b"take").caused_by(origin, b"/w7/0/r");
        let (own, foreign) = (handler(b"\x01\0a"), handler(b"\x02\x04shopa"));
        assert_eq!((&*foreign.sender, &*foreign.sender_keyspace), (&b"a"[..], "shop"));
        assert_eq!((&*own.run, &*own.sender_run), ("", "r"));
        assert!(own.matches(b"a", false) && own.matches(b"b", false));
        assert!(!foreign.matches(b"a", false) && foreign.matches(b"b", false));
    }

    #[test]
    fn a_long_key_is_cut_and_still_selected() {
        let subject = LogSubject::new(&[b'k'; 1000], b"ring");
        assert_eq!(subject.key.len(), KEPT_BYTES);
        assert!(subject.matches(&[b'k'; 1000], false));
        assert!(!subject.matches(b"k", false) && !subject.matches(b"", true));
    }
}
