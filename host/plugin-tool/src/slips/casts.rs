//! Rewrites each cast to `usize` or `isize`, so that it panics instead of dropping bits.
//!
//! These types have 32 bits on a node and 64 in a native test. Only the value tells a wrong cast from a sound one, and
//! the compiler has no such check. `x as usize` becomes `crate::raftkv_usize(x as u64)`, on the same line.

use std::ops::Range;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::parse::{ParseStream, Parser};
use syn::visit_mut::{self, VisitMut};
use syn::{BinOp, Expr, ExprBinary, ExprCast, Token, Type, spanned::Spanned};

use super::{Source, ends_in};

/// The macros whose arguments are known to be expressions.
const MACROS: &str = "vec format write writeln assert assert_eq assert_ne matches panic json \
    ensure error warn info debug";

/// The functions for the crate's root. A small negative number keeps its meaning as a `usize`, as in
/// `index.wrapping_add(step as usize)`.
pub(crate) const FUNCTIONS: &str = r#"
#[allow(dead_code, trivial_numeric_casts)]
#[inline(always)]
#[track_caller]
const fn raftkv_usize(value: u64) -> usize {
    ::core::assert!(
        value as usize as u64 == value || value as isize as u64 == value,
        "`as usize` would drop bits, since `usize` has 32 on a node: reduce the number first, as in `(n % 1000) as usize`"
    );
    value as usize
}

#[allow(dead_code, trivial_numeric_casts)]
#[inline(always)]
#[track_caller]
const fn raftkv_low_bits(value: u64, are_enough: bool) -> usize {
    if are_enough { value as usize } else { raftkv_usize(value) }
}

#[allow(dead_code, trivial_numeric_casts)]
#[inline(always)]
#[track_caller]
const fn raftkv_isize(value: i64) -> isize {
    ::core::assert!(
        value as isize as i64 == value,
        "`as isize` would drop bits, since `isize` has 32 on a node: reduce the number first, or use `i64`"
    );
    value as isize
}
"#;

/// The source's text with checked casts, if it has any.
pub(crate) fn checked(source: &Source) -> Option<String> {
    let mut edits = Edits(Vec::new());
    source.items.iter().for_each(|item| edits.visit_item_mut(&mut item.clone()));
    // It is stable, so the call of an outer cast stays before that of an inner one.
    edits.0.sort_by_key(|(range, _)| range.start);
    let mut text = source.text.clone();
    edits.0.iter().rev().for_each(|(range, new)| text.replace_range(range.clone(), new));
    (!edits.0.is_empty()).then_some(text)
}

struct Edits(Vec<(Range<usize>, String)>);

fn expressions(input: ParseStream<'_>) -> syn::Result<Vec<Expr>> {
    let mut all = Vec::new();
    while !input.is_empty() {
        all.push(input.parse()?);
        input.parse::<Option<Token![,]>>()?;
        input.parse::<Option<Token![;]>>()?;
        // Between the name and the value in `json!`.
        input.parse::<Option<Token![:]>>()?;
    }
    Ok(all)
}

impl Edits {
    /// Makes a cast the argument of a call, whose end takes the place of its type.
    fn wrap(&mut self, cast: &mut ExprCast, before: &str, after: String) {
        let start = cast.expr.span().byte_range().start;
        self.0.extend([(start..start, before.to_owned()), (cast.ty.span().byte_range(), after)]);
        self.visit_expr_mut(&mut cast.expr);
    }

    fn arguments(&mut self, tokens: TokenStream) {
        if let Ok(mut all) = expressions.parse2(tokens.clone()) {
            return all.iter_mut().for_each(|one| self.visit_expr_mut(one));
        }
        for token in tokens {
            if let TokenTree::Group(group) = token {
                self.arguments(group.stream());
            }
        }
    }
}

/// An `x as usize`, also in parentheses.
fn cast_to_usize(value: &mut Expr) -> Option<&mut ExprCast> {
    match value {
        Expr::Paren(it) => cast_to_usize(&mut it.expr),
        Expr::Cast(it) if matches!(&*it.ty, Type::Path(to) if to.path.is_ident("usize")) => {
            Some(it)
        }
        _ => None,
    }
}

impl VisitMut for Edits {
    /// `& mask` gives the same for any width of its left operand, and so does `%` with a power of two.
    fn visit_expr_binary_mut(&mut self, operation: &mut ExprBinary) {
        match (&operation.op, cast_to_usize(&mut operation.left), &mut *operation.right) {
            (BinOp::BitAnd(_), Some(cast), mask) if !matches!(mask, Expr::Unary(_)) => {
                self.visit_expr_mut(&mut cast.expr);
                self.visit_expr_mut(mask);
            }
            // Such a divisor can be evaluated twice.
            (BinOp::Rem(_), Some(cast), divisor @ (Expr::Lit(_) | Expr::Path(_))) => {
                let after = format!("u64, (1usize << 31) % {} == 0)", divisor.to_token_stream());
                self.wrap(cast, " crate::raftkv_low_bits(", after);
            }
            _ => visit_mut::visit_expr_binary_mut(self, operation),
        }
    }

    fn visit_expr_cast_mut(&mut self, cast: &mut ExprCast) {
        // The space is for `return(a + b) as usize`.
        let parts = match &*cast.ty {
            Type::Path(to) if to.path.is_ident("usize") => Some((" crate::raftkv_usize(", "u64)")),
            Type::Path(to) if to.path.is_ident("isize") => Some((" crate::raftkv_isize(", "i64)")),
            _ => None,
        };
        match parts {
            Some((before, after)) => self.wrap(cast, before, after.to_owned()),
            None => visit_mut::visit_expr_cast_mut(self, cast),
        }
    }

    fn visit_macro_mut(&mut self, it: &mut syn::Macro) {
        if ends_in(&it.path, MACROS) {
            self.arguments(it.tokens.clone());
        }
    }
}
