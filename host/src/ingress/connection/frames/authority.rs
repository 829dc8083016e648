//! Overwrites an `:authority` for which hyper would reset the stream. etcd's Go clients up to 3.5.0 send a
//! URL there, or `#initially=[…]`.
//!
//! Invariants:
//! - the new value is no host's name, so it passes no check of hosts;
//! - it is never longer than the old one. hyper's table of headers (RFC 7541) then keeps every entry that the
//!   client's has, at the same index.

use http::uri::Authority;

/// The index of `:authority` in the static table.
const AUTHORITY: usize = 1;
const HUFFMAN: u8 = 0x80;
/// HPACK's Huffman code is canonical. These are its symbols of 1 to 13 bits, which cover URLs.
const SYMBOLS: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// Mends a block of headers in place, and says whether it did.
pub(super) fn mend(block: &mut [u8]) -> bool {
    let Some(mut rest) = at_authority(block) else { return false };
    let start = block.len() - rest.len();
    let Some(value) = take_string(&mut rest) else { return false };
    let (end, length) = (block.len() - rest.len(), value.len());
    let text = if block[start] & HUFFMAN == 0 { Some(value.to_vec()) } else { decode(value) };
    let mends = text.is_some_and(|text| text.len() >= length && Authority::try_from(text).is_err());
    if mends {
        block[start] &= !HUFFMAN;
        block[end - length..end].fill(b'-');
    }
    mends
}

/// The block from the literal value of `:authority` on.
fn at_authority(mut rest: &[u8]) -> Option<&[u8]> {
    loop {
        let (bits, is_literal) = match rest.first()? {
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            0x20..0x40 => (5, false),
            _ => (4, true),
        };
        match take_integer(&mut rest, bits)? {
            _ if !is_literal => continue,
            AUTHORITY => return Some(rest),
            0 if take_string(&mut rest)? == b":authority" => return Some(rest),
            _ => take_string(&mut rest)?,
        };
    }
}

/// An integer that begins in the last `bits` of a byte.
fn take_integer(rest: &mut &[u8], bits: u32) -> Option<usize> {
    let full: usize = (1 << bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14] {
        let byte = usize::from(*rest.split_off_first()?);
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_integer(rest, 7)?;
    rest.split_off(..length)
}

/// None if it has a symbol beyond [`SYMBOLS`].
fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let (mut text, mut rank, mut bits) = (Vec::new(), 0_usize, 0_usize);
    for bit in coded.iter().flat_map(|byte| (0..8_u8).rev().map(move |at| (byte >> at) & 1)) {
        let symbols = SYMBOLS.get(bits)?;
        rank = 2 * rank + usize::from(bit);
        (rank, bits) = match symbols.get(rank) {
            Some(symbol) => {
                text.push(*symbol);
                (0, 0)
            }
            None => (rank - symbols.len(), bits + 1),
        };
    }
    Some(text)
}
