//! The Unicode Collation Algorithm (UTS 10) in CLDR's root order, which English uses: by letters, then by
//! accents, then by case. It covers the common letters of Latin, Greek and Cyrillic, digits and punctuation.
//! Other characters follow those in the order of their code points.

use std::{cmp::Ordering, collections::BTreeMap, sync::LazyLock};

const SPACES: [&str; 6] = ["\t", "\n", "\u{b}", "\u{c}", "\r", " \u{a0}"];
/// The characters of one word differ only in case or form.
const LETTERS: &str = "_ - ‐ – — , ; : ! ¡ ? ¿ . · ' \" « » ( ) [ ] { } § ¶ @ * / \\ & # % • ` ´ ^ ¯ ¨ ¸ ° © ® \
    + ± ÷ × < = > ¬ | ¦ ~ ¤ ¢ $ £ ¥ € 0 1¹ 2² 3³ 4 5 6 7 8 9 \
    aAª bB cC dD eE əƏ fF gG hH iI ı jJ kK lL mM nN ŋŊ oOº pP qQ ĸ rR sS tT ŧŦ uU vV wW xX yY zZ þÞ \
    αΑ βΒ γΓ δΔ εΕ ζΖ ηΗ θΘ ιΙ κΚ λΛ μµΜ νΝ ξΞ οΟ πΠ ρΡ σΣς τΤ υΥ φΦ χΧ ψΨ ωΩ \
    аА бБ вВ гГ дД ђЂ еЕ єЄ жЖ зЗ ѕЅ иИ іІ йЙ јЈ кК лЛ љЉ мМ нН њЊ оО пП рР сС тТ ћЋ уУ фФ хХ цЦ чЧ џЏ \
    шШ щЩ ъЪ ыЫ ьЬ эЭ юЮ яЯ";
/// The noncharacters at the end stand for accents that only `EXPANSIONS` have.
const ACCENTS: &str = "\u{313}\u{314}\u{301}\u{300}\u{306}\u{302}\u{30c}\u{30a}\u{342}\u{308}\u{30b}\u{303}\
    \u{307}\u{338}\u{327}\u{328}\u{304}\u{335}\u{309}\u{30f}\u{311}\u{31b}\u{323}\u{324}\u{325}\u{326}\u{32d}\
    \u{32e}\u{330}\u{331}\u{345}\u{fdd0}\u{fdd1}";
/// The first character of a word sorts as the rest of it.
const EXPANSIONS: &str = "øo\u{338} ØO\u{338} łl\u{335} ŁL\u{335} đd\u{335} ĐD\u{335} ħh\u{335} ĦH\u{335} \
    ðd\u{fdd0} ÐD\u{fdd0} ґг\u{fdd0} ҐГ\u{fdd0} æa\u{fdd0}e ÆA\u{fdd0}E œo\u{fdd0}e ŒO\u{fdd0}E ßs\u{fdd0}s \
    ‘'\u{fdd0} ’'\u{fdd1} “\"\u{fdd0} ”\"\u{fdd1}";
/// The first weight of characters that are in no table.
const UNKNOWN: u32 = 1 << 16;

/// The weights of letter, accent and case. Zero is skipped.
type Element = [u32; 3];

/// Built while a plugin that compares text loads, so no other has it in its image.
static ELEMENTS: LazyLock<BTreeMap<char, Vec<Element>>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    for (word, letter) in SPACES.into_iter().chain(LETTERS.split(' ')).zip(1..) {
        all.extend(word.chars().zip(1..).map(|(one, case)| (one, vec![[letter, 1, case]])));
    }
    all.extend(ACCENTS.chars().zip(2..).map(|(one, accent)| (one, vec![[0, accent, 1]])));
    for mut word in EXPANSIONS.split(' ').map(str::chars) {
        let first = word.next().expect("no word is empty");
        all.insert(first, word.map(|part| all[&part][0]).collect());
    }
    all
});

fn weights(text: &str, level: usize) -> impl Iterator<Item = u32> {
    let mut chars = text.chars().peekable();
    let letters = std::iter::from_fn(move || match chars.next()? {
        'и' if chars.next_if_eq(&'\u{306}').is_some() => Some('й'),
        'И' if chars.next_if_eq(&'\u{306}').is_some() => Some('Й'),
        other => Some(other),
    });
    let weights = letters.flat_map(move |letter| {
        let known = ELEMENTS.get(&letter);
        let unknown = known.is_none().then(|| [UNKNOWN + u32::from(letter), 1, 1][level]);
        known.into_iter().flatten().map(move |element| element[level]).chain(unknown)
    });
    weights.filter(|weight| *weight != 0)
}

/// Compares texts in any form, if they differ in plain letters. That saves normalising, which costs the most.
pub fn compare_plain(one: &str, other: &str) -> Option<i32> {
    let plain = |letter: Option<char>| match letter {
        None => Some([0; 3]),
        Some('й' | 'Й') => None,
        Some(letter) => match ELEMENTS.get(&letter)?[..] {
            [element] if element[0] != 0 => Some(element),
            _ => None,
        },
    };
    let (mut one, mut other, mut by_case) = (one.chars(), other.chars(), Ordering::Equal);
    loop {
        match (one.next(), other.next()) {
            (None, None) => return Some(by_case as i32),
            (one, other) if one == other => {}
            (one, other) => {
                let (one, other) = (plain(one)?, plain(other)?);
                if one[0] != other[0] {
                    return Some(one[0].cmp(&other[0]) as i32);
                }
                by_case = by_case.then(one[2].cmp(&other[2]));
            }
        }
    }
}

/// Compares texts in NFD: -1, 0 or 1, or twice that if a character that is in no table decided.
pub fn compare(one: &str, other: &str) -> i32 {
    let shared = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    // These two may form a letter with the next character.
    let start = one[..one.floor_char_boundary(shared)].trim_end_matches(['и', 'И']).len();
    for level in 0..3 {
        let mut sides = [one, other].map(|text| weights(&text[start..], level));
        loop {
            match (sides[0].next(), sides[1].next()) {
                (None, None) => break,
                (one, other) if one == other => {}
                (one, other) if one.max(other) >= Some(UNKNOWN) => {
                    return 2 * one.cmp(&other) as i32;
                }
                (one, other) => return one.cmp(&other) as i32,
            }
        }
    }
    0
}
