//! From JSON to a value of any type, for a fraction of the fuel that `JSON.parse` takes. It does not recurse.

use rquickjs::FromJs;

use super::number;
use super::text::{append, plain_len, strip};
use crate::js::{Atom, Js, Result, Thrown, ctx};
use crate::mail::{self, Data};

/// The deepest nesting of JSON that is only parsed.
const MAX_DEPTH: usize = 10_000;
/// The check of `unknown` recurses, and has the stack for this much.
const MAX_CHECKED_DEPTH: usize = 100;

/// `parse` in `../../src/json.ts`.
pub fn parse([json]: &[Js; 1]) -> Result {
    let parse = |json: &[u8]| {
        let mut parser = Parser::new(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json));
        let value = parser.value(MAX_DEPTH).filter(|_| parser.peek().is_none());
        value.ok_or_else(|| {
            let at = json.len() - parser.rest.len();
            Thrown::syntax_error(&match parser.rest {
                _ if parser.open.len() > MAX_DEPTH => format!("nested more than {MAX_DEPTH} deep"),
                [] => "unexpected end of JSON input".to_owned(),
                _ => format!("unexpected character in JSON at byte {at}"),
            })
        })
    };
    if json.is_string() {
        return json.with_bytes(parse);
    }
    // This saves the way through a string of QuickJS, which is costly unless the text is ASCII.
    let Ok(Data(bytes)) = Data::from_js(&ctx(), json.clone().into_value(&ctx())) else {
        return Err(Thrown::type_error("JSON is a string or a Uint8Array"));
    };
    parse(mail::text(Data(bytes)).as_bytes())
}

/// Takes the next value, unless the check of `unknown` might refuse it.
pub fn unknown(json: &mut &[u8]) -> Option<Js> {
    let mut parser = Parser::new(json);
    let value = parser.value(MAX_CHECKED_DEPTH).filter(|_| parser.is_storable)?;
    *json = parser.rest;
    Some(value)
}

enum Open {
    /// The place of its first element in `items`.
    Array(usize),
    /// With the name of the member that is being read.
    Object(Js, Atom),
}

struct Parser<'a> {
    /// UTF-8, which may have surrogates.
    rest: &'a [u8],
    open: Vec<Open>,
    /// The elements of all open arrays.
    items: Vec<Js>,
    /// A string without its escapes.
    unescaped: Vec<u8>,
    /// False after an infinite number or an escape for half a character.
    is_storable: bool,
}

impl<'a> Parser<'a> {
    fn new(rest: &'a [u8]) -> Self {
        let (open, items, unescaped) = Default::default();
        Self { rest, open, items, unescaped, is_storable: true }
    }

    /// The next byte after white space.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        loop {
            let (&byte, rest) = self.rest.split_first()?;
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
            self.rest = rest;
        }
    }

    /// Takes this byte if it is next.
    #[inline(always)]
    fn takes(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }

    #[inline(always)]
    fn word(&mut self, word: &str, value: Js) -> Option<Js> {
        self.rest = strip(self.rest, word.as_bytes())?;
        Some(value)
    }

    fn value(&mut self, max_depth: usize) -> Option<Js> {
        loop {
            let mut value = match self.peek()? {
                b'"' => self.string(|text, _| Js::string(text))?,
                b't' => self.word("true", Js::boolean(true))?,
                b'f' => self.word("false", Js::boolean(false))?,
                b'n' => self.word("null", Js::NULL)?,
                bracket @ (b'[' | b'{') => {
                    self.rest = &self.rest[1..];
                    match bracket {
                        b'[' if self.takes(b']') => Js::array(&[]),
                        b'{' if self.takes(b'}') => Js::object(),
                        _ => {
                            let open = match bracket {
                                b'[' => Open::Array(self.items.len()),
                                _ => Open::Object(Js::object(), self.name()?),
                            };
                            self.open.push(open);
                            (self.open.len() <= max_depth).then_some(())?;
                            continue;
                        }
                    }
                }
                _ => number::read(&mut self.rest, &mut self.is_storable)?,
            };
            loop {
                let has_next = !self.open.is_empty() && self.takes(b',');
                let name = match self.open.last() {
                    None => return Some(value),
                    Some(Open::Array(_)) => {
                        self.items.push(value);
                        None
                    }
                    Some(Open::Object(object, name)) => {
                        object.define(name, value).ok()?;
                        if has_next { Some(self.name()?) } else { None }
                    }
                };
                if let (Some(next), Some(Open::Object(_, name))) = (name, self.open.last_mut()) {
                    *name = next;
                }
                if has_next {
                    break;
                }
                value = match self.open.pop()? {
                    Open::Array(first) if self.takes(b']') => {
                        Js::take_array(&mut self.items, first)
                    }
                    Open::Object(object, _) if self.takes(b'}') => object,
                    _ => return None,
                };
            }
        }
    }

    fn name(&mut self) -> Option<Atom> {
        self.peek()?;
        let name = self.string(|text, is_ascii| match is_ascii {
            true => Atom::ascii(text),
            false => Atom::of(&Js::string(text)),
        })?;
        self.takes(b':').then_some(name)
    }

    /// Gives `make` the next string's text, and whether that is known to be ASCII.
    #[inline(always)]
    fn string<T>(&mut self, make: impl FnOnce(&[u8], bool) -> T) -> Option<T> {
        let [b'"', text @ ..] = self.rest else { return None };
        if let (text, [b'"', rest @ ..]) = text.split_at(plain_len(text)) {
            self.rest = rest;
            return Some(make(text, true));
        }
        self.unescape(text).map(|()| make(&self.unescaped, false))
    }

    #[inline(never)]
    fn unescape(&mut self, mut text: &'a [u8]) -> Option<()> {
        self.unescaped.clear();
        loop {
            let mut rest = text;
            loop {
                match rest {
                    [0x80..=0xec | 0xee.., after @ ..] => rest = after,
                    [0xed, second, after @ ..] => {
                        self.is_storable &= *second < 0xa0;
                        rest = after;
                    }
                    [b' ' | b'!' | b'#'..=b'[' | b']'..=0x7f, after @ ..] => rest = after,
                    _ => break,
                }
            }
            append(&mut self.unescaped, &text[..text.len() - rest.len()]);
            self.rest = rest;
            text = match rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return Some(());
                }
                [b'\\', b'u', ..] => self.character()?,
                [b'\\', letter, rest @ ..] => {
                    self.unescaped.push(match letter {
                        b'"' | b'\\' | b'/' => *letter,
                        b'b' => 8,
                        b'f' => 12,
                        b'n' => b'\n',
                        b'r' => b'\r',
                        b't' => b'\t',
                        _ => return None,
                    });
                    rest
                }
                _ => return None,
            };
        }
    }

    /// Reads one `\u` escape or a pair of them, and gives the text that follows.
    fn character(&mut self) -> Option<&'a [u8]> {
        let (mut code, mut rest) = code_unit(self.rest)?;
        if let 0xd800..0xdc00 = code
            && let Some((low @ 0xdc00..0xe000, after)) = code_unit(rest)
        {
            (code, rest) = (0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00), after);
        }
        match char::from_u32(code) {
            Some(one) => append(&mut self.unescaped, one.encode_utf8(&mut [0; 4]).as_bytes()),
            None => {
                self.is_storable = false;
                let tail = |bits: u32| 0x80 | (bits & 0x3f) as u8;
                append(&mut self.unescaped, &[0xed, tail(code >> 6), tail(code)]);
            }
        }
        Some(rest)
    }
}

fn code_unit(text: &[u8]) -> Option<(u32, &[u8])> {
    let ([b'\\', b'u', digits @ ..], rest) = text.split_first_chunk::<6>()? else { return None };
    let add = |code: u32, digit: &u8| Some(code << 4 | char::from(*digit).to_digit(16)?);
    Some((digits.iter().try_fold(0, add)?, rest))
}
