//! Work on short texts, for less fuel than the standard library takes when it is optimised for size.

/// The number of leading bytes that are ASCII and stand for themselves in a JSON string.
pub fn plain_len(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let mut rest = text;
    while let Some((word, after)) = rest.split_first_chunk() {
        // A subtraction sets the high bit of the first byte that is too small, and of no ASCII byte before it.
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        let found =
            (word | word.wrapping_sub(ONES * 0x20) | equal(b'"') | equal(b'\\')) & (ONES * 0x80);
        if found != 0 {
            return text.len() - rest.len() + found.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    while let [b' ' | b'!' | b'#'..=b'[' | b']'..=0x7f, after @ ..] = rest {
        rest = after;
    }
    text.len() - rest.len()
}

#[inline(always)]
pub fn append(bytes: &mut Vec<u8>, text: &[u8]) {
    let len = bytes.len();
    if bytes.capacity() - len < text.len() {
        bytes.reserve(text.len());
    }
    // SAFETY: there is room for the text, which cannot be a part of the vector.
    unsafe {
        text.as_ptr().copy_to_nonoverlapping(bytes.as_mut_ptr().add(len), text.len());
        bytes.set_len(len + text.len());
    }
}

/// `strip_prefix`, four bytes at a time.
#[inline(always)]
pub fn strip<'a>(text: &'a [u8], mut prefix: &[u8]) -> Option<&'a [u8]> {
    let (mut found, rest) = text.split_at_checked(prefix.len())?;
    let is_same =
        |one: &[u8; 4], other: &[u8; 4]| u32::from_le_bytes(*one) == u32::from_le_bytes(*other);
    let (Some(one), Some(other)) = (found.last_chunk(), prefix.last_chunk()) else {
        return (found == prefix).then_some(rest);
    };
    is_same(one, other).then_some(())?;
    while let (Some(one), Some(other)) = (found.split_first_chunk(), prefix.split_first_chunk()) {
        (found, prefix) = is_same(one.0, other.0).then_some((one.1, other.1))?;
    }
    Some(rest)
}

/// Whether it is a UUID in the form that is stored.
pub fn is_uuid(text: &[u8]) -> bool {
    let fits = |(place, byte): (usize, &u8)| match place {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    };
    text.len() == 36 && text.iter().enumerate().all(fits)
}
