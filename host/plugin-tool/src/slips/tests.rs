use std::fs;

use super::*;

/// The first file is the root.
fn with_files<R>(files: &[(&str, &str)], work: impl FnOnce(&Path, &[Source]) -> R) -> R {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().canonicalize().unwrap();
    for (path, text) in files {
        fs::create_dir_all(project.join(path).parent().unwrap()).unwrap();
        fs::write(project.join(path), text).unwrap();
    }
    let sources = read(&project.join(files[0].0));
    assert!(!sources.is_empty(), "it does not parse: {files:?}");
    work(&project, &sources)
}

/// Each of `wrong` has one finding with these words, and `sound` have none.
fn check(around: &str, words: &str, wrong: &[&str], sound: &[&str]) {
    let cases = wrong.iter().map(|code| (code, 1)).chain(sound.iter().map(|code| (code, 0)));
    let missed = Vec::from_iter(cases.filter_map(|(code, count)| {
        let text = around.replace("CODE", code);
        let found = with_files(&[("lib.rs", &text)], |project, all| find(project, all, false));
        let is_right = found.len() == count && found.iter().all(|line| line.contains(words));
        (!is_right).then_some((code, found))
    }));
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn statics_that_can_change_are_found() {
    let wrong = [
        "static NEXT: std::sync::atomic::AtomicU64 = AtomicU64::new(1);",
        "fn next() -> u64 { static mut NEXT: u64 = 0; unsafe { NEXT += 1; NEXT } }",
        "mod ids { static SEEN: LazyLock<Mutex<Vec<u8>>> = LazyLock::new(Mutex::default); }",
        "struct Ids { next: [Next; 2] } type Next = AtomicU32; static IDS: Ids = Ids::new();",
        "thread_local!(static DEPTH: Cell<u8> = const { Cell::new(0) });",
        "lazy_static! { static ref A: u8 = 1; pub static ref B: RwLock<u8> = RwLock::new(1); }",
        "#[cfg(not(test))] static NEXT: AtomicU8 = AtomicU8::new(1);",
    ];
    let sound = [
        "static RULE: LazyLock<Regex> = LazyLock::new(rule); static N: OnceLock<u8> = OnceLock::new();",
        "struct Cell(u8, Option<&'static Cell>); static BOARD: [Cell; 1] = [Cell(0, None)];",
        "static HOOKS: &[fn(&Mutex<u8>)] = &[];",
        "/// @scratch\nstatic DEPTH: AtomicU8 = AtomicU8::new(0);",
        "thread_local! { /// A memo. @scratch\nstatic MEMO: RefCell<Vec<u8>> = RefCell::default(); }",
        "#[cfg(test)] mod tests { static NEXT: AtomicU8 = AtomicU8::new(1); }",
        "#[test] fn counts() { static NEXT: AtomicU8 = AtomicU8::new(1); }",
    ];
    check("CODE", "is reset after each call", &wrong, &sound);
}

#[test]
fn lazy_statics_that_no_init_builds_get_a_warning() {
    const RULE: &str = "static RULE: LazyLock<Regex> = LazyLock::new(rule);";
    const WORDS: &str = "fn words() -> &'static Words { static ALL: OnceLock<Words> = OnceLock::new(); ALL.get_or_init(read) }";
    for (code, expected) in [
        (RULE.to_owned(), Some("lib.rs:1:8: warning: the static `RULE` is built again")),
        ("static A: once_cell::sync::Lazy<u8> = Lazy::new(f);".to_owned(), Some("init!(A);")),
        (
            "lazy_static! { static ref A: u8 = 1; static ref B: u8 = 2; } init!(A);".to_owned(),
            Some("init!(B);"),
        ),
        (
            format!("{RULE} {WORDS} init!(RULE);"),
            Some("`ALL` is built again in each call that uses it: call the function"),
        ),
        (format!("{RULE} raft_kv_sdk::init!(RULE);"), None),
        (format!("mod rules {{ pub {RULE} }} init!(rules::RULE);"), None),
        (format!("fn check() {{ {RULE} init!(RULE); }}"), None),
        (format!("{WORDS} init!(words());"), None),
        (format!("{WORDS} {RULE} fn rule() -> Regex {{ of(words()) }} init!(RULE);"), None),
        (format!("/// @scratch\n{RULE}"), None),
        (format!("#[cfg(test)] {RULE}"), None),
        ("static NAMES: [&str; 1] = [\"a\"];".to_owned(), None),
    ] {
        with_files(&[("lib.rs", &code)], |project, sources| {
            let found = warnings(project, sources, false);
            assert_eq!(found.len(), expected.iter().len(), "{code}: {found:?}");
            assert!(expected.is_none_or(|words| found[0].contains(words)), "{code}: {found:?}");
            assert_eq!(warnings(project, sources, true), [""; 0]);
        });
    }
}

#[test]
fn each_file_of_the_crate_is_read_and_no_other() {
    const NEXT: &str = "\n  static NEXT: AtomicU8 = AtomicU8::new(1);";
    let files = [
        ("src/lib.rs", "mod a; mod b { mod c; } #[path = \"../e.rs\"] mod e; #[cfg(test)] mod t;"),
        ("src/a.rs", "mod r#type;"),
        ("src/a/type/mod.rs", NEXT),
        ("src/b/c.rs", NEXT),
        ("e.rs", NEXT),
        ("src/t.rs", NEXT),
        ("src/bin/seed.rs", NEXT),
    ];
    with_files(&files, |project, sources| {
        let found = find(project, sources, false);
        let places = Vec::from_iter(found.iter().filter_map(|line| line.split(": error").next()));
        assert_eq!(places, ["e.rs:2:10", "src/a/type/mod.rs:2:10", "src/b/c.rs:2:10"]);
        assert_eq!(find(project, sources, true), [""; 0]);
    });
}

const DESK: &str = "type Jobs = Table<u8, Job>;
    #[object] struct Desk { jobs: Jobs, sums: Table<u8, u8>, drafts: BTreeMap<u8, Job> }
    impl Desk { fn find(&self, id: u8) -> Result<Job> { Ok(self.jobs.get(&id).ok_or(NotFound)?) } }";

#[test]
fn edits_that_a_method_does_not_store_are_found() {
    let lost = [
        "self.jobs.get(&id).unwrap().runs += 1;",
        "self.jobs.get(&id).ok_or(NotFound)?.notes.push(text);",
        "bump(&mut self.jobs.get(&id).unwrap());",
        "let mut job = self.jobs.get(&id).unwrap(); job.runs += 1; cx.emit(job.clone()); Ok(job)",
        "let mut job = self.find(id)?; ensure!(!job.is_done, Conflict); job.is_done = true; Ok(job.is_done)",
        "let mut job = self.find(id)?; job.run(); self.log(job.runs);",
        "let mut job = self.find(id)?; self.jobs.insert(&id, job.clone()); job.runs = 1;",
        "let mut sum = self.sums.get(&id).unwrap_or(0); sum += 1; Ok(sum)",
        "if let Some(mut job) = self.jobs.get(&id) { bump(&mut job); }",
        "match self.jobs.get(&id) { Some(mut job) => job.runs += 1, None => {} }",
        "for (id, mut job) in &self.jobs { job.runs += 1; self.log(id); }",
        "self.jobs.values().for_each(|mut job| job.runs += 1);",
        "let mut all: Vec<_> = self.jobs.values().collect(); for job in &mut all { job.runs += 1; }",
        "let (_, mut job) = self.jobs_by_runs().iter().next().unwrap(); job.runs -= 3; job.runs",
        "let mut best = self.jobs_by_runs().top(1); best[0].1.runs -= 3;",
        "self.jobs_by_runs().top(1).pop().unwrap().1.runs -= 3;",
        "let index = self.jobs_by_runs(); \
         let mut job = index.get(5).map(|(_, job)| job).next().unwrap(); job.runs -= 3;",
        "cx.delete(); self.count = 1;",
    ];
    let stored = [
        "self.jobs.edit(&id).unwrap().runs += 1;",
        "self.jobs.get(&id).ok_or(NotFound)?.check()?; self.jobs.get(&id).unwrap();",
        "let mut job = self.find(id)?; job.runs += 1; self.jobs.insert(&id, job.clone()); job",
        "let mut job = self.find(id)?; job.runs += 1; self.last = Some(job);",
        "let mut job = self.find(id)?; job.runs += 1; self.last = vec![job];",
        "let mut job = self.find(id)?; job.runs += 1; self.save(Job { id, ..job });",
        "let mut job = self.find(id)?; job.runs += 1; job.save(&mut self.jobs);",
        "let mut job = self.find(id)?; job.runs += 1; let new = job.clone(); self.save(new);",
        "let mut job = self.find(id)?; let id = job.notes.pop(); self.jobs.insert(&id, job);",
        "let mut job = self.find(id)?.clone(); job.notes.clear(); Ok(job)",
        "let mut job = self.jobs.get(&id); while let Some(it) = job { job = self.jobs.get(&it.next); }",
        "let mut all: Vec<_> = self.jobs.values().collect(); all.sort(); all",
        "for (id, mut job) in self.jobs_by_runs().top(3) { job.runs += 1; self.jobs.insert(&id, job); }",
        "let mut id = self.jobs_by_runs().iter().map(|(id, _)| id).next().unwrap(); id += 1; id",
        "self.drafts_by_runs().iter().next().unwrap().runs += 1; self.drafts.get(&id).unwrap().ring();",
        "if done { cx.delete(); return; } self.count = 1;",
    ];
    let around = format!("{DESK} #[methods] impl Desk {{ pub fn f(&mut self) {{ CODE }} }}");
    check(&around, "this edit is lost", &lost, &stored);
}

#[test]
fn edits_that_a_helper_does_not_store_are_found() {
    let lost = [
        "fn run(jobs: &mut Table<u8, Job>) { let mut job = jobs.get(&1).unwrap(); job.runs += 1; }",
        "fn run(desk: &mut Desk) { desk.find(1).unwrap().runs += 1; }",
        "mod more { impl super::Desk { pub fn run(&mut self) { self.jobs.get(&1)?.runs += 1; } } }",
    ];
    let sound = [
        "fn run(jobs: &mut Jobs) -> Result<Job> { \
         let mut job = jobs.get(&1)?; job.runs += 1; if done { Ok(job) } else { Err(Invalid) } }",
        "fn run(jobs: &mut Jobs) { let jobs = drafts(); jobs.get(&1).unwrap().ring(); }",
        "#[methods] impl Desk { pub fn show(&self) -> Job { let mut job = self.find(1); job.hide(); job } }",
        "#[allow(deprecated)] fn run(desk: &mut Desk) { desk.find(1).unwrap().runs += 1; }",
    ];
    check(&format!("{DESK} CODE"), "this edit is lost", &lost, &sound);
}

#[test]
fn a_default_of_an_object_is_found() {
    let around = "#[derive(Default)] #[object] struct Fees {} impl Default for CODE {}";
    check(around, "`#[object(default = VALUE)]`", &["Fees"], &["Terms"]);
}

#[test]
fn casts_are_rewritten_in_place() {
    for (code, expected) in [
        ("\"é\"; a * -n as usize % 1000", "\"é\"; a * U(-n as u64) % 1000"),
        ("v[(i as isize + d) as usize]", "v[U((I(i as i64) + d) as u64)]"),
        ("n as usize as isize as u8", "I(U(n as u64) as i64) as u8"),
        ("vec![0; n\n as usize]", "vec![0; U(n\n as u64)]"),
        ("json!({ \"a\": [n as usize] })", "json!({ \"a\": [U(n as u64)] })"),
        ("(n as usize) & (m as usize - 1)", "(n as usize) & (U(m as u64) - 1)"),
        ("n as usize % SLOTS * 2", "L(n as u64, (1usize << 31) % SLOTS == 0) % SLOTS * 2"),
        ("(n as usize) % m as usize", "(U(n as u64)) % U(m as u64)"),
        ("n as usize & !7", "U(n as u64) & !7"),
        ("fields!(len as usize); n as u32", "fields!(len as usize); n as u32"),
    ] {
        let [text, expected] = [code, expected].map(|body| format!("fn f() {{ {body} }}"));
        let checked = with_files(&[("lib.rs", &text)], |_, sources| casts::checked(&sources[0]));
        let short = |text: String| {
            let names = [("usize", "U"), ("isize", "I"), ("low_bits", "L")];
            names
                .iter()
                .fold(text, |text, (name, to)| text.replace(&format!(" crate::raftkv_{name}"), to))
        };
        assert_eq!(checked.map_or(text, short), expected);
    }
}
