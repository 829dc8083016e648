//! Keeps the comments and the order of a TOML file that is rewritten.

use toml_edit::{Array, DocumentMut, Item, Table, TableLike};

/// The content of `new` in the form of `old`. A comment goes when its key or table does.
pub(crate) fn carry_over(old: &str, new: &str) -> Option<String> {
    let mut document: DocumentMut = old.parse().ok()?;
    update(document.as_table_mut(), new.parse::<DocumentMut>().ok()?.as_table());
    Some(document.to_string())
}

fn update(old: &mut dyn TableLike, new: &Table) {
    let keys: Vec<String> = old.iter().map(|(key, _)| key.to_owned()).collect();
    for key in keys.iter().filter(|key| !new.contains_key(key)) {
        // `new` leaves defaults out.
        let is_default = old.get(key).is_some_and(|item| {
            item.as_bool() == Some(false) || item.as_array().is_some_and(Array::is_empty)
        });
        if !is_default {
            old.remove(key);
        }
    }
    for (key, item) in new {
        if !old.contains_key(key) {
            // A copied table would keep its position in the other document.
            let mut table = Table::new();
            table.set_implicit(true);
            old.insert(key, if item.is_table() { Item::Table(table) } else { item.clone() });
        }
        if let Some(kept) = old.get_mut(key) {
            update_item(kept, item);
        }
    }
}

fn update_item(old: &mut Item, new: &Item) {
    if let Some((old, new)) = old.as_table_like_mut().zip(new.as_table()) {
        update(old, new);
    } else if let Some((old, new)) = old.as_array_mut().zip(new.as_array()) {
        old.retain(|kept| new.iter().any(|value| value.as_str() == kept.as_str()));
        for text in new.iter().filter_map(|value| value.as_str()) {
            if old.iter().all(|kept| kept.as_str() != Some(text)) {
                old.push(text);
            }
        }
    } else if let Some((old, new)) = old.as_value_mut().zip(new.as_value()) {
        let comments = old.decor().clone();
        *old = new.clone();
        *old.decor_mut() = comments;
    }
    if let Some(table) = old.as_table_mut().filter(|table| table.is_empty()) {
        table.set_implicit(false);
        table.set_dotted(false);
    }
}
