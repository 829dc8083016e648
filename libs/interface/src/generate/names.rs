//! Identifiers that are valid in all three languages, and unique in their scope.

use std::collections::BTreeMap;

/// Longer names are cut, because the name of a nested type includes that of its parent.
const MAX_LETTERS: usize = 128;

/// The names of a scope, each with the number of times that it was asked for.
pub(super) struct Scope(BTreeMap<String, usize>);

impl Scope {
    /// `reserved` has words between spaces.
    pub(super) fn new(reserved: &str) -> Self {
        Self(reserved.split_whitespace().map(|word| (word.to_owned(), 1)).collect())
    }

    /// Returns the first free one of `name`, `name_`, `name_2` and so on.
    pub(super) fn claim(&mut self, name: &str) -> String {
        loop {
            let count = self.0.entry(name.to_owned()).or_default();
            *count += 1;
            let free = match *count {
                1 => return name.to_owned(),
                2 => format!("{name}_"),
                count => format!("{name}_{}", count - 1),
            };
            if !self.0.contains_key(&free) {
                self.0.insert(free.clone(), 1);
                return free;
            }
        }
    }
}

/// `NotHeld`: it begins with a capital of ASCII.
pub(super) fn pascal(name: &str) -> String {
    let mut text = String::new();
    for mut word in words(name) {
        if let Some(first) = word.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        text += &word;
    }
    if text.starts_with(|first: char| first.is_ascii_uppercase()) {
        text
    } else {
        format!("N{text}")
    }
}

/// `not_held`: it begins with a small letter, so the stubs' own names can begin with `_`.
pub(super) fn snake(name: &str) -> String {
    let text = words(name).join("_");
    if text.starts_with(char::is_lowercase) { text } else { format!("n{text}") }
}

fn words(name: &str) -> Vec<String> {
    let (mut words, mut word, mut previous) = (Vec::new(), String::new(), ' ');
    for letter in name.chars().take(MAX_LETTERS) {
        if !letter.is_alphanumeric() || (letter.is_uppercase() && !previous.is_uppercase()) {
            words.push(std::mem::take(&mut word));
        }
        // Beyond Latin-1, the languages differ in the letters that they allow and normalize.
        match letter {
            _ if !letter.is_alphanumeric() => {}
            '0'..='z' | 'À'..='ÿ' => word.push(letter.to_ascii_lowercase()),
            _ => word += &format!("u{:x}", u32::from(letter)),
        }
        previous = letter;
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}
