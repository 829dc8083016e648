//! Makes a module of a project in TypeScript, with Node.js and no compiler for WebAssembly.
//!
//! The builder in `sdk/typescript` checks the types and bundles the code. The prebuilt engine then loads
//! the bundle in the sandbox, and the memory that this leaves becomes the module's.

mod imports;
mod zones;

use std::{
    fs,
    io::{self, IsTerminal},
    path::Path,
    process::{Command, Stdio},
};

use bytes::Bytes;
use raft_kv_interface::{Interface, SECTION};
use raft_kv_sandbox::{
    Executor, HostError, Limits, MemoryStorage, ModuleHash, PluginEngine, PluginFailure,
    PluginModule, Preloaded, QueryResult, Reuse, with_custom_section,
};
use raft_kv_text::{escape_lines, to_stderr};
use serde_json::Value;

use self::zones::Zones;
use crate::commands;
use crate::toolchain::{BuildError, machine_code};

/// QuickJS under the SDK's objects, without a program.
const ENGINE: &[u8] = include_bytes!("../../../sdk/typescript/engine/engine.wasm");
/// The licences of the code in it.
const NOTICE: &[u8] = include_bytes!("../../../sdk/typescript/engine/NOTICE");
/// The sources of the library, the builder and the test kit.
const FILES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/typescript_files.rs"));
/// Their folder in a project. They must match the engine, so each build writes them.
const SDK_FOLDER: &str = "target/sdk";
/// The file whose default export is the object's class.
pub(crate) const ENTRY: &str = "src/index.ts";
/// The builder's exit code after a mistake of the author.
const FAULT: i32 = 10;
/// The packages that the builder imports from the project.
const TOOLS: [&str; 3] = ["typescript", "esbuild", "@jridgewell/sourcemap-codec"];
/// For compiling, and for the top level of the program: a few seconds each.
const LOADING: Limits =
    Limits { fuel_per_command: 10_000_000_000, memory_bytes: 256 << 20, fresh_instances: true };

/// Writes the library into a project, where it differs.
pub(crate) fn write_sdk(project: &Path) -> io::Result<()> {
    FILES.iter().try_for_each(|&(name, text)| {
        let path = project.join(SDK_FOLDER).join(name);
        if fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
            return Ok(());
        }
        path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, text))
    })
}

/// Gives the plugin's name and its module. `work` keeps the engine's machine code between builds.
pub(crate) fn compile(
    project: &Path,
    entry: &Path,
    work: &Path,
    source_hash: &str,
) -> Result<(String, Vec<u8>), BuildError> {
    let mut builder = script(project, "main", &TOOLS)?;
    if io::stderr().is_terminal() {
        to_stderr(&"checking the types and bundling the code");
    }
    let built = run(builder.env("RAFTKV_ENTRY", entry))?;
    let [name, version, features, source] = Vec::from_iter(built.splitn(4, '\n'))[..] else {
        return Err(BuildError::Script("the builder has written no bundle".to_owned()));
    };
    let features = Vec::from_iter(features.split(' '));
    let (mut zones, mut notice) = (Zones::default(), NOTICE.to_vec());
    if features.contains(&"zones") {
        zones = Zones::all();
        to_stderr(&format_args!("adding the {}", zones::title()));
        notice.extend(format!("This plugin contains the {}.\n", zones::title()).bytes());
    }
    let Preloaded { mut module, response } = load(source, &features, &zones, work)?
        .map_err(|failure| BuildError::Script(format!("it does not load: {}", failure.message)))?;
    let response = String::from_utf8_lossy(&response);
    let (interface, log) = response.split_once('\n').unwrap_or((&response, ""));
    log.lines().for_each(|line| to_stderr(&format_args!("loading: {}", escape_lines(line))));
    let layout = Interface::parse(interface.as_bytes()).map_err(BuildError::Script)?.layout;
    let slots = slots_line(project)?;
    let manifest = format!(
        "name={name}\nversion={version}\nabi=1.1\nlayout={layout}\naccounting=2\n\
         {slots}source-hash={source_hash}\n"
    );
    raft_kv_sandbox::Manifest::parse(manifest.as_bytes()).map_err(|error| {
        BuildError::Script(format!("package.json does not suit a plugin: {error}"))
    })?;
    for (section, data) in
        [("raftkv", manifest.as_bytes()), (SECTION, interface.as_bytes()), ("licences", &notice)]
    {
        module = with_custom_section(&module, section, data);
    }
    Ok((name.to_owned(), module))
}

/// The project's `package.json`, if Node.js can read it.
fn package(project: &Path) -> Result<Value, BuildError> {
    let fault = |problem: String| BuildError::Script(format!("package.json: {problem}"));
    let bytes = fs::read(project.join("package.json")).map_err(|error| fault(error.to_string()))?;
    let text = raft_kv_text::as_utf8(&bytes).map_err(|error| fault(error.to_string()))?;
    serde_json::from_str(text)
        .map(Value::Object)
        .map_err(|error| fault(format!("{error}: write a JSON object, without comments")))
}

/// The manifest's line for `"raftkv": {"slots": N}` in `package.json`.
fn slots_line(project: &Path) -> Result<String, BuildError> {
    let package = package(project)?;
    let Some(slots) = package["raftkv"].get("slots") else { return Ok(String::new()) };
    let most = u64::from(raft_kv_sandbox::Declared::MAX_SLOTS);
    match slots.as_u64().filter(|slots| (1..=most).contains(slots)) {
        Some(slots) => Ok(format!("slots={slots}\n")),
        None => Err(BuildError::Script(format!(
            "package.json: raftkv.slots is {slots}, and must be a number from 1 to {most}"
        ))),
    }
}

/// Checks and runs a project's tests, whose kit starts `tool`.
pub(crate) fn test(project: &Path, tool: &Path) -> Result<(), BuildError> {
    let mut tests = script(project, "tests", &[&TOOLS[..], &["@types/node"]].concat())?;
    match run(tests.env("RAFTKV_PLUGIN_TOOL", tool).stdout(Stdio::inherit())) {
        Err(BuildError::Failed) => Err(BuildError::TestsFail),
        ran => ran.map(drop),
    }
}

/// Prepares a script of the builder, which reports the author's mistakes itself.
fn script(project: &Path, name: &str, packages: &[&str]) -> Result<Command, BuildError> {
    // Node.js reads it before any script, and would print a stack trace.
    package(project)?;
    write_sdk(project).map_err(|source| BuildError::Write { path: SDK_FOLDER.into(), source })?;
    let has =
        |tool: &&str| project.ancestors().any(|in_| in_.join("node_modules").join(tool).is_dir());
    if !packages.iter().all(has) {
        to_stderr(&"installing the project's packages with npm");
        let install = ["install", "--include=dev", "--no-audit", "--no-fund", "--loglevel=error"];
        to_stderr(&run(Command::new("npm").current_dir(project).args(install))?.trim());
    }
    if let Some(tool) = packages.iter().find(|tool| !has(tool)) {
        let version = if *tool == "typescript" { "@6" } else { "" };
        let advice =
            format!("the build needs a package: run `npm install --save-dev {tool}{version}`");
        return Err(BuildError::Script(advice));
    }
    // Node.js would not find these sources, which import each other as `.js`.
    let start = format!(
        "const outfile = require('node:path').resolve('{SDK_FOLDER}/{name}.mjs');
         require('esbuild').buildSync({{ entryPoints: ['{SDK_FOLDER}/builder/{name}.ts'], outfile, bundle: true,
           format: 'esm', platform: 'node', packages: 'external', tsconfigRaw: {{}}, logLevel: 'silent',
           alias: {{ typescript: './{SDK_FOLDER}/builder/compiler.ts' }} }});
         import(require('node:url').pathToFileURL(outfile));"
    );
    let mut node = Command::new("node");
    node.current_dir(project).args(["--eval", &start, &format!("{SDK_FOLDER}/src")]);
    Ok(node)
}

/// The standard output of a program of Node.js.
fn run(command: &mut Command) -> Result<String, BuildError> {
    let output = command.stderr(Stdio::inherit()).output();
    let program = command.get_program().display();
    let failed = |source| BuildError::Run { program: program.to_string(), source };
    let output = output.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => BuildError::NoNode(program.to_string()),
        _ => failed(error),
    })?;
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Some(FAULT) => Err(BuildError::Failed),
        _ => Err(failed(io::Error::other(format!("it ended with {}", output.status)))),
    }
}

/// Has the engine compile the bundle to bytecode, and load that.
fn load(
    source: &str,
    features: &[&str],
    zones: &Zones,
    work: &Path,
) -> Result<Result<Preloaded, PluginFailure>, BuildError> {
    let sandbox = PluginEngine::new(1)?;
    // With the plugin's imports it has the plugin's code, so a check of the module compiles nothing.
    let bytes = imports::keep_only(features, ENGINE).expect("the engine is a valid module");
    let kept = work.join(format!("typescript-engine{}.compiled", imports::suffix(features)));
    let fits = |file| PluginModule::artifact_fits(&sandbox, ModuleHash::of(&bytes), file);
    if !fs::File::open(&kept).is_ok_and(fits) {
        to_stderr(&"compiling the JavaScript engine, which later builds reuse");
    }
    let engine = machine_code(&sandbox, &bytes, &kept)?;
    let call = |payload| commands::Command::new(payload).call(0);
    let (source, storage) = (Bytes::copy_from_slice(source.as_bytes()), MemoryStorage::default());
    let compiled = Executor::new(&sandbox, Reuse::Never)?.query_one(
        &engine,
        &LOADING,
        None,
        call(source),
        Box::new(storage),
    )?;
    match compiled.result {
        QueryResult::Done(Ok(bytecode)) => {
            let payload = [&zones.encode()[..], &bytecode].concat();
            Ok(engine.preload(&sandbox, &bytes, (call(payload.into()), LOADING))?)
        }
        QueryResult::Done(Err(failure)) => Ok(Err(failure)),
        QueryResult::OverBudget => unreachable!("it has no inline budget"),
    }
}

impl From<HostError> for BuildError {
    fn from(error: HostError) -> Self {
        BuildError::Sandbox(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_sandbox::check_module;

    use super::*;

    #[test]
    fn the_engine_was_built_from_the_present_sources() {
        let script = crate::project::own_sdk().with_file_name("scripts/typescript.sh");
        let sources = String::from_utf8(Command::new(script).arg("hash").output().unwrap().stdout);
        let built = check_module(ENGINE).unwrap().manifest.source_hash.map(hex::encode);
        assert_eq!(built.unwrap(), sources.unwrap().trim(), "run `make plugins`");
    }
}
