//! The file of users as people save it, and prefixes as they type them.

use std::fs;

use super::*;

#[test]
fn the_file_is_read_and_edited_in_each_encoding() {
    let users = Users::new();
    let text = fs::read_to_string(users.file()).unwrap() + "[users.shop]\nread = [\"é/\"]\n";
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |split: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(split).collect();
    let saved: [Vec<u8>; 4] = [
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        marked.clone().into(),
        text.replace('\n', "\r").into(),
    ];
    for bytes in &saved {
        fs::write(users.file(), bytes).unwrap();
        users.edit("add new");
        assert_eq!(users.edit("list"), "new: 1 token\nroot: 1 token, admin\nshop: read \"é/\"");
    }
    fs::write(users.file(), &saved[0]).unwrap();
    assert_eq!(send(&users.node().start(), &users.root, "GET /status", "").status, 200);
}

#[test]
fn a_character_that_cannot_be_seen_is_named_and_the_file_stays() {
    let users = Users::new();
    for (line, said) in [
        ("read =\u{a0}[\"a\"]".as_bytes(), "line 2: column 7 has a no-break space"),
        ("\u{a0}read = [\"a\"]".as_bytes(), "line 2: column 1 has a no-break space"),
        ("admin = true\u{202f}".as_bytes(), "line 2: column 13 has a no-break space"),
        ("\u{feff}[users.b]".as_bytes(), "line 2: column 1 has a byte-order mark"),
        ("read = [“a”]".as_bytes(), "line 2: column 9 has a typographic quote"),
        ("reed = [\"a\u{a0}b\"]".as_bytes(), "line 2: unknown field `reed`"),
        (b"read = [\"caf\xe9\"]", "line 2: the text is not valid UTF-8"),
    ] {
        let bytes = [b"[users.a]\n", line, b"\n"].concat();
        fs::write(users.file(), &bytes).unwrap();
        let ran = users.run("add new");
        assert!(ran.code == 2 && ran.stderr.contains(said), "{said}: {ran:?}");
        assert_eq!(fs::read(users.file()).unwrap(), bytes);
    }
}

#[test]
fn a_prefix_that_looks_like_a_pattern_or_a_list_is_literal_and_gets_a_hint() {
    let users = Users::new();
    for (words, meant) in [
        ("add shop --read orders/*", Some(r#"--read "orders/","#)),
        ("grant shop --write a/,b/", Some(r#"--write "a/" --write "b/","#)),
        ("grant shop --read *", Some(r#"--read "","#)),
        ("grant shop --read cart", Some(r#"also covers keys such as "cart-old""#)),
        ("grant shop --read plain/", None),
        ("revoke shop --read *", None),
    ] {
        let ran = users.run(words);
        let (reminder, hints) = ran.stderr.split_once('\n').unwrap();
        assert!(reminder.contains("copy it to every node"), "{reminder}");
        let is_right = meant.map_or(hints.is_empty(), |meant| hints.contains(meant));
        assert!(ran.code == 0 && is_right, "{words}: {ran:?}");
    }
    let listed = users.edit("list");
    assert!(listed.ends_with(r#"read "orders/*", read "plain/", write "a/,b/""#), "{listed}");
}
