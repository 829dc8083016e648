//! The fields that a method uses, itself or through the other functions of its block.

use std::collections::BTreeSet;

use proc_macro2::{Delimiter, TokenStream as Tokens, TokenTree};
use quote::ToTokens;
use syn::{Ident, ImplItem, ItemImpl, ext::IdentExt};

/// `None` if the method passes `self` to code that is not in the block.
pub fn of(block: &ItemImpl, method: &Ident) -> Option<BTreeSet<String>> {
    let mut search = Search { block, fields: BTreeSet::new(), visited: BTreeSet::new() };
    search.function(method).map(|()| search.fields)
}

struct Search<'a> {
    block: &'a ItemImpl,
    fields: BTreeSet<String>,
    visited: BTreeSet<Ident>,
}

impl Search<'_> {
    fn function(&mut self, name: &Ident) -> Option<()> {
        if !self.visited.insert(name.clone()) {
            return Some(());
        }
        let body = self.block.items.iter().find_map(|item| match item {
            ImplItem::Fn(function) if function.sig.ident == *name => Some(&function.block),
            _ => None,
        });
        self.tokens(body?.to_token_stream())
    }

    /// Tokens include the arguments of macros, which a syntax tree does not.
    fn tokens(&mut self, tokens: Tokens) -> Option<()> {
        use TokenTree::{Group, Literal, Punct};
        let tokens = Vec::from_iter(tokens);
        for place in 0..tokens.len() {
            match &tokens[place..] {
                [TokenTree::Ident(this), Punct(dot), TokenTree::Ident(name), rest @ ..]
                    if this == "self" && dot.as_char() == '.' =>
                {
                    match rest.first() {
                        Some(Group(group)) if group.delimiter() == Delimiter::Parenthesis => {
                            self.function(name)?
                        }
                        Some(Punct(colon)) if colon.as_char() == ':' => self.function(name)?,
                        _ => _ = self.fields.insert(name.unraw().to_string()),
                    }
                }
                [TokenTree::Ident(this), ..] if this == "self" => return None,
                [Literal(text), ..] if text.to_string().contains("{self") => return None,
                [Group(group), ..] => self.tokens(group.stream())?,
                _ => {}
            }
        }
        Some(())
    }
}
