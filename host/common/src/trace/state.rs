//! The header `tracestate` of W3C Trace Context, <https://www.w3.org/TR/trace-context-2/>, section 3.3.

/// The name of the header with the vendors' data about a trace.
pub const TRACESTATE: &str = "tracestate";
/// The standard asks that this much is passed on.
const MAX_BYTES: usize = 512;
const MAX_MEMBERS: usize = 32;
/// Longer members are the first to be dropped from a list that is too long.
const LONG_MEMBER_BYTES: usize = 128;
/// Of a key, and of a value.
const MAX_PART_BYTES: usize = 256;

/// The list that is passed on: the valid members of `sent` that fit, in their order, with each key's first.
pub(super) fn passed_on(sent: &[u8]) -> Vec<u8> {
    let mut members: Vec<&[u8]> = Vec::new();
    for member in sent.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
        if members.len() < MAX_MEMBERS
            && let Some(name) = key_and_sign(member)
            && !members.iter().any(|earlier| earlier.starts_with(name))
        {
            members.push(member);
        }
    }
    // The last member has no comma.
    while members.iter().map(|member| member.len() + 1).sum::<usize>() > MAX_BYTES + 1 {
        let long = members.iter().rposition(|member| member.len() > LONG_MEMBER_BYTES);
        members.remove(long.unwrap_or(members.len() - 1));
    }
    members.join(&b',')
}

/// A member up to and with its `=`. None if the member is invalid.
fn key_and_sign(member: &[u8]) -> Option<&[u8]> {
    let sign = member.iter().position(|byte| *byte == b'=')?;
    let (key, value) = (&member[..sign], &member[sign + 1..]);
    let is_plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_valid = [key, value].iter().all(|part| (1..=MAX_PART_BYTES).contains(&part.len()))
        && is_plain(&key[0])
        && key.iter().all(|byte| is_plain(byte) || b"_-*/@".contains(byte))
        && value.iter().all(|byte| (b' '..=b'~').contains(byte) && *byte != b'=');
    is_valid.then_some(&member[..=sign])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(sent: &str) -> String {
        String::from_utf8(passed_on(sent.as_bytes())).unwrap()
    }

    /// Members of these lengths, with the keys `a`, `b` and so on.
    fn members<const N: usize>(lengths: [usize; N]) -> [String; N] {
        let mut keys = 'a'..='z';
        lengths.map(|length| format!("{}={}", keys.next().unwrap(), "v".repeat(length - 2)))
    }

    #[test]
    fn whitespace_empty_members_invalid_members_and_repeated_keys_are_dropped() {
        for (sent, expected) in [
            ("a=1,\tb=2 \t, ,,c= x y ,", "a=1,b=2,c= x y"),
            ("1t@sys=1,a_-*/=!~", "1t@sys=1,a_-*/=!~"),
            ("ab=1,a=2,ab=3", "ab=1,a=2"),
            ("A=1,@a=1,a.b=1,a =1,=1,a=,a=b=c,a=ü,a=1\t2,z=1", "z=1"),
            ("NOT A LIST", ""),
            ("", ""),
        ] {
            assert_eq!(passed(sent), expected, "{sent}");
        }
        let (longest, longer) = ("k".repeat(256), "k".repeat(257));
        assert_eq!(passed(&format!("{longer}=1,{longest}=1")), format!("{longest}=1"));
        assert_eq!(passed(&format!("a={longer},b={longest}")), format!("b={longest}"));
    }

    #[test]
    fn a_list_that_is_too_long_loses_its_long_members_first_and_then_its_last() {
        let many = Vec::from_iter((0..33).map(|number| format!("k{number}=1")));
        assert_eq!(passed(&many.join(",")), many[..32].join(","));
        let fitting = members([255, 256]).join(",");
        assert_eq!(passed(&fitting), fitting);
        let [a, b, c, d] = members([200, 200, 128, 9]);
        assert_eq!(passed(&format!("{a},{b},{c},{d}")), format!("{a},{c},{d}"));
        let short = members([128; 5]);
        assert_eq!(passed(&short.join(",")), short[..3].join(","));
    }
}
