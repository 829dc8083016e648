//! Each mistake in the input of a macro is named.

use quote::quote;

fn check(error: syn::Error, source: &str, expected: &str) {
    assert!(error.to_string().contains(expected), "{source}: {error}");
}

#[test]
fn mistakes_in_a_method_are_named() {
    for (method, expected) in [
        ("pub fn new() -> Self {}", "`&self` or `&mut self`"),
        ("pub fn end(self) {}", "`&self` or `&mut self`"),
        ("#[timer] fn look(&self) {}", "takes `&mut self`"),
        ("#[timer(5)] fn ring(&mut self) {}", "unexpected token"),
        ("#[message] fn look(&self) {}", "takes `&mut self`"),
        ("#[message] fn reply(&mut self) {}", "choose another"),
        ("#[callback] pub fn paid(&mut self, outcome: Outcome<()>) {}", "leave out `pub`"),
        ("#[callback] fn paid(&mut self, sum: u8) {}", "Outcome<T>"),
        ("#[callback] fn f(&mut self, o: Outcome, a: A, b: A, c: A, d: A, e: A) {}", "at most 4"),
        ("#[web] fn say(&mut self) {}", "must be `pub`"),
        ("#[webhook] pub fn paid(&mut self, request: WebhookRequest) {}", "leave out `pub`"),
        ("#[webhook] fn paid(&mut self, body: String) {}", "WebhookRequest"),
        ("#[workflow] fn buy(wf: Workflow) {}", "`async fn`"),
        ("#[workflow] async fn buy(&mut self, wf: Workflow) {}", "in place of `self`"),
        ("#[workflow] async fn buy(wf: Workflow, cx: &Cx) {}", "has no `cx`"),
        ("#[workflow] pub async fn buy(wf: Workflow) {}", "`cx.start`"),
        ("#[workflow] async fn buy(wf: Workflow, all: HashSet<u8>) {}", "`BTreeSet`"),
        ("#[workflow] async fn buy(wf: Workflow) { rand::rng(); }", "`wf.random()`"),
        (
            "#[workflow] async fn f(wf: Workflow) { race(wf.sleep(t), wf.http(a).post(p, b)); }",
            "can still take effect",
        ),
        (
            "#[workflow] async fn f(wf: Workflow) { let a = Self::g(wf); race(a, wf.signal(s)); }
             async fn g(wf: Workflow) { let api = wf.http(a); api.delete(p).await; }",
            "can still take effect",
        ),
        (
            "#[workflow] async fn f(wf: Workflow) { race(wf.child(k, n).g(), wf.sleep(t)); }
             #[workflow] async fn g(wf: Workflow) { wf.http(a).put(p, b).await; }",
            "can still take effect",
        ),
        ("pub async fn wait(&self) {}", "cannot be async"),
        ("pub fn any<T>(&self, value: T) {}", "cannot be generic"),
        ("pub fn größe(&self) {}", "ASCII"),
        ("pub fn look(&self, cx: &Cx) {}", "take `cx: &QueryCx`"),
        ("pub fn add(&mut self, by: u8, cx: &Cx) {}", "follows `self`"),
        ("pub fn add(&mut self, cx: &mut Cx) {}", "follows `self`"),
        ("pub fn name(&mut self, name: &str) {}", "must be owned"),
        ("pub fn name(&self) -> &str {}", "must be owned"),
        ("pub fn name(&mut self, name: impl ToString) {}", "concrete type"),
        ("pub fn go(&mut self, (x, y): (u8, u8)) {}", "needs a name"),
        ("pub fn go(&mut self, x: u8, _x: u8) {}", "has this name"),
    ] {
        let mut item = syn::parse_str(&format!("impl Show {{ {method} }}")).unwrap();
        check(crate::methods::expand(quote!(), &mut item).unwrap_err(), method, expected);
        assert!(!quote!(#item).to_string().contains("timer"), "{method}");
    }
}

#[test]
fn a_step_that_may_be_a_fallback_or_clean_up_is_refused() {
    let expand = |code: &str| {
        let source = format!(
            "impl Show {{
                #[workflow] async fn f(wf: Workflow) {{ {code} }}
                async fn pause(wf: Workflow) {{ wf.sleep(t).await; }}
                async fn undo(wf: Workflow) {{ wf.shield(undo).await; }}
                async fn pay(wf: Workflow) {{ wf.http(a).post(p, b).await; }}
            }}"
        );
        crate::methods::expand(quote!(), &mut syn::parse_str(&source).unwrap())
    };
    for code in [
        "match a { Ok(paid) => paid, Err(_) => wf.http(b).post(p, b).await? }",
        "match a { Err(Cancelled) => return Err(e), Err(_) => Self::pay(wf).await }",
        "if a.is_err() { wf.shield(undo).await; wf.to::<A>(k).sleep().await; }",
        "if a.is_ok() {} else if b { pay(wf).await; }",
        "if let Err(e) = a { if pay(wf).await { return Ok(()); } return Err(e); }",
        "let Ok(paid) = a else { return pay(wf).await };",
        "pay(wf).or_else(|_| pay(wf)).await",
    ] {
        check(expand(code).unwrap_err(), code, "cannot tell whether to stop it");
    }
    for code in [
        "if a.is_err() { wf.sleep(t).await?; wf.shield(undo).await?; }",
        "if a.is_err() { if b { Self::pause(wf).await; } Self::undo(wf).await; }",
        "if a.is_err() { match wf.signal(s).await? { 1 => {} _ => wf.shield(undo).await } }",
        "if a.is_err() { wf.sleep(t).await?; wf.ignore_cancel(); Self::pay(wf).await; }",
    ] {
        check(expand(code).unwrap_err(), code, "this shield follows a wait");
    }
    for code in [
        "if a.is_err() { wf.shield(async || Self::pause(wf).await).await; Self::undo(wf).await; }",
        "if a.is_err() { Self::undo(wf).await; wf.sleep(t).await?; } if b.is_err() { wf.shield(undo).await; }",
        "if a.is_err() { if b { wf.sleep(t).await?; continue; } wf.shield(undo).await; }",
        "if a.is_err() { if b { wf.sleep(t).await?; } else { wf.shield(undo).await; } }",
        "if a.is_err() { match b { 1 => wf.sleep(t).await?, _ => wf.shield(undo).await } }",
        "if let Err(e) = a { undo.await?; if b { return Err(c); } Err(e)?; }",
        "if let Err(e) = a { if undo.await.is_err() { undo.await; } return Err(e); }",
        "if a.is_err() { wf.shield(async || Self::pay(wf).await).await; }",
        "if a.is_err() { wf.ignore_cancel(); Self::pay(wf).await; }",
        "if a.is_err() { Self::pause(wf).await; race(wf.sleep(t), wf.signal(s)).await; } b.await",
    ] {
        assert!(expand(code).is_ok(), "{code}");
    }
}

#[test]
fn mistakes_in_an_object_are_named() {
    for (options, item, expected) in [
        ("", "struct A(u8);", "need names"),
        ("", "struct A<T> { a: T }", "cannot be generic"),
        ("", "struct A { a: u8, #[object(name = \"a\")] b: u8 }", "must be unique"),
        ("", "struct A { #[object(skip)] a: u8 }", "`default = VALUE`"),
        ("version = 2", "struct A {}", "the options are"),
        ("layout = 0", "struct A {}", "count from 1"),
        ("layout = 1, layout = 2", "struct A {}", "repeated"),
        ("layout = 2", "struct A {}", "add `step(2, up"),
        ("step(2, up = f)", "struct A {}", "`layout`, which is 1"),
        ("layout = 4, step(2, up = f), step(4, up = g)", "struct A {}", "rise by one"),
        ("step(1, up = f), step(1, up = f)", "struct A {}", "count from 2"),
        ("layout = 2, step(2, down = f)", "struct A {}", "up = FUNCTION"),
        (
            "layout = 2, step(2, up = f), step(2, of = A, up = g)",
            "struct A {}",
            "one step for each",
        ),
        ("layout = 2, step(2, up = f), step(2, of = B, up = g, gradual)", "struct A {}", "or none"),
        ("added, layout = 2", "struct A {}", "belong on the main type"),
        ("added, with(B)", "struct A {}", "belong on the main type"),
        ("added, name = \"failed\"", "struct A {}", "capital letter"),
        ("added, name = \"A.B\"", "struct A {}", "capital letter"),
        (&format!("with({})", "B,".repeat(32)), "struct A {}", "at most 31"),
    ] {
        let mut parsed = syn::parse_str(item).unwrap();
        let error = crate::object::expand(options.parse().unwrap(), &mut parsed).unwrap_err();
        check(error, options, expected);
    }
}

#[test]
fn mistakes_in_a_refusal_are_named() {
    for (item, expected) in [
        ("struct E;", "only an enum"),
        ("enum E { Taken }", "its kind and message"),
        ("enum E { #[refusal(\"taken\")] Taken }", "its kind and message"),
        ("enum E { #[refusal(Conflict, \"\")] Taken(u8) }", "name the fields"),
        ("enum E { #[refusal(Invalid, \"\")] NotAQuery }", "choose another"),
    ] {
        check(crate::refusal::expand(&syn::parse_str(item).unwrap()).unwrap_err(), item, expected);
    }
}
