//! Builds a Rust or TypeScript project into a module, with whichever toolchain is installed.

mod checked_copy;
pub mod native;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use raft_kv_engine::compile_in_tool_with;
use raft_kv_sandbox::{ModuleError, PluginEngine, PluginModule, custom_section};
use raft_kv_text::to_stderr;
use sha2::{Digest, Sha256};

use self::checked_copy::CheckedCopy;
use super::{compare::RECORD_FOLDER, slips, typescript};

const TARGET: &str = "wasm32-unknown-unknown";
const DEBIAN_RUSTC: &str = "/usr/bin/rustc";
const DEBIAN_CARGO: &str = "/usr/bin/cargo";
/// A small stack keeps the memory small. It is placed first, so that an overflow traps instead of
/// overwriting data.
const LINK: &str = "-Clink-arg=-zstack-size=262144 -Clink-arg=--stack-first";
/// The SDK is the backend of `getrandom`.
const ENTROPY: &str = "--cfg=getrandom_backend=\"custom\"";
/// The host then runs the work of `init!` once. Without the export, the linker repeats that work in every call.
const INITIALISERS: &str = "-Clink-arg=--export=__wasm_call_ctors";
/// Dependencies hold bitcode beside their machine code, so that they serve both profiles.
const BITCODE: &str = "-Cembed-bitcode=yes";
/// The flags of [`Profile::Release`].
const RELEASE: [&str; 1] = ["-Clto=fat"];
/// The flags of [`Profile::Dev`]. They apply to the plugin's own crate, so both profiles share the others.
const DEV: [&str; 3] = ["-Clto=off", "-Copt-level=1", "-Ccodegen-units=256"];
/// No other crate can be compiled beside the SDK, so it takes all cores.
const PARALLEL_SDK: &str = "--config=profile.release.package.raft-kv-sdk.codegen-units=16";
/// Large crates of which a plugin uses little. A compiler that takes unstable flags generates only that code.
const MOSTLY_UNUSED: [&str; 6] =
    ["chrono", "num-traits", "proc_macro", "rustc-demangle", "schemars", "std"];
/// Small and fast modules, whatever the project's own profile says. An integer overflow panics, as it
/// does in `cargo test`: the command fails instead of storing a wrapped number. The names of functions stay, for
/// backtraces.
const PROFILE: [(&str, &str); 7] = [
    ("OVERFLOW_CHECKS", "true"),
    ("OPT_LEVEL", "3"),
    ("LTO", "fat"),
    ("CODEGEN_UNITS", "1"),
    ("PANIC", "abort"),
    ("STRIP", "debuginfo"),
    ("DEBUG", "false"),
];

/// How a module is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Small and fast, into `target/NAME.wasm`.
    Release,
    /// Quickly after an edit, into `target/NAME.dev.wasm`. Its calls need more fuel.
    Dev,
}

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The folder holds no project.
    #[error(
        "{0} holds no Cargo.toml and no package.json: go to the plugin's folder, or make one with `new`"
    )]
    NoProject(String),
    /// The project cannot be read.
    #[error("cannot read {path}: {problem}")]
    Read { path: String, problem: String },
    /// A file or folder of the build cannot be written.
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: io::Error },
    /// Its crate makes no module.
    #[error("{0} makes no module: it needs crate-type = [\"cdylib\", \"rlib\"] under [lib]")]
    NoModule(String),
    /// No compiler.
    #[error(
        "there is no compiler for wasm32-unknown-unknown here. Get one in either way:\n    rustup \
         target add wasm32-unknown-unknown\n    apt-get install rustc-web cargo-web rust-web-src lld\n\
         A plugin in TypeScript needs neither: raft-kv-plugin new NAME --lang typescript"
    )]
    NoToolchain,
    /// No Node.js.
    #[error(
        "there is no `{0}` on the PATH: a plugin in TypeScript requires Node.js 26 or later, and npm"
    )]
    NoNode(String),
    /// A program in TypeScript has a fault that its builder has not reported.
    #[error("{0}")]
    Script(String),
    /// This machine cannot run the engine for TypeScript.
    #[error("{0}")]
    Sandbox(String),
    /// It has no tests in Rust.
    #[error("{0} is in TypeScript, and only the tests of a project in Rust can be compared")]
    NotRust(String),
    /// The compiler cannot be run.
    #[error("cannot run {program}: {source}")]
    Run { program: String, source: io::Error },
    /// The compiler found errors, and has printed them.
    #[error("the plugin does not compile")]
    Failed,
    /// It compiles, and would not do on a node what it says. Each line has a place and a remedy.
    #[error("the plugin would give wrong results on a node:\n{}", .0.join("\n"))]
    Slips(Vec<String>),
    /// Its own tests fail.
    #[error("the plugin's tests fail")]
    TestsFail,
}

/// A compiler that makes modules.
struct Toolchain {
    cargo: PathBuf,
    sysroot: PathBuf,
    /// Debian's: it builds the standard library from source.
    is_debian: bool,
}

impl Toolchain {
    fn find() -> Option<Self> {
        Self::installed().or_else(Self::debian)
    }

    /// The `rustc` and `cargo` on the `PATH`, if they have the WebAssembly target.
    fn installed() -> Option<Self> {
        let sysroot = sysroot("rustc")?;
        let has_target = sysroot.join("lib/rustlib").join(TARGET).is_dir();
        has_target.then(|| Self { cargo: "cargo".into(), sysroot, is_debian: false })
    }

    fn debian() -> Option<Self> {
        let sysroot = sysroot(DEBIAN_RUSTC)?;
        let library = sysroot.join("lib/rustlib/src/rust/library/Cargo.toml");
        let has_linker = env::var_os("PATH")
            .is_some_and(|path| env::split_paths(&path).any(|dir| dir.join("wasm-ld").is_file()));
        let is_whole = library.is_file() && Path::new(DEBIAN_CARGO).is_file() && has_linker;
        is_whole.then(|| Self { cargo: DEBIAN_CARGO.into(), sysroot, is_debian: true })
    }

    /// Cargo's options that shorten the first build.
    fn package_settings(&self) -> Vec<String> {
        let mut options = vec![PARALLEL_SDK.to_owned()];
        if self.is_debian {
            let hint =
                |name| format!("--config=profile.release.package.{name}.hint-mostly-unused=true");
            options.push("-Zprofile-hint-mostly-unused".to_owned());
            options.extend(MOSTLY_UNUSED.map(hint));
        }
        options
    }

    /// The command that builds the project in `folder`.
    fn build(&self, folder: &Path, profile: Profile, source_hash: &str) -> Command {
        let mut command = Command::new(&self.cargo);
        command.current_dir(folder).args(["rustc", "--lib", "--target", TARGET]);
        command.args(["--release", "--target-dir"]).arg(work_folder(folder));
        if !has_package_settings(folder) {
            command.args(self.package_settings());
        }
        // Link-time optimisation is impossible beside an rlib.
        command.args(["--crate-type", "cdylib"]);
        for (key, value) in PROFILE {
            command.env(format!("CARGO_PROFILE_RELEASE_{key}"), value);
        }
        // The flags below ask for it. Otherwise cargo would compile all dependencies to bitcode alone.
        command.env("CARGO_PROFILE_RELEASE_LTO", "false");
        // No path of this machine gets into the module.
        let home = env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
        let cargo_home = env::var_os("CARGO_HOME").map_or(home.join(".cargo"), PathBuf::from);
        let remap =
            |from: PathBuf, to: &str| format!("--remap-path-prefix={}={to}", from.display());
        let flags = [
            LINK.replace(' ', "\u{1f}"),
            ENTROPY.to_owned(),
            BITCODE.to_owned(),
            remap(cargo_home.join("registry/src"), "registry"),
            remap(self.sysroot.join("lib/rustlib/src/rust"), "rust"),
        ];
        command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
        command.env("RAFTKV_SOURCE_HASH", source_hash);
        // If cargo started this program, its settings must not leak into the nested build.
        for inherited in
            ["RUSTC", "RUSTC_WRAPPER", "RUSTFLAGS", "CARGO_TARGET_DIR", "RUSTUP_TOOLCHAIN"]
        {
            command.env_remove(inherited);
        }
        if self.is_debian {
            command.args(["-Zbuild-std=std,panic_abort", "-Zbuild-std-features="]);
            command.env("RUSTC", DEBIAN_RUSTC).env("RUSTC_BOOTSTRAP", "1");
            command.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", "wasm-ld");
        }
        // For this crate alone, so that projects can share their compiled dependencies.
        command.arg("--").arg(remap(folder.to_owned(), ".")).arg(INITIALISERS);
        match profile {
            Profile::Release => command.args(RELEASE),
            Profile::Dev => {
                let kept = work_folder(folder).join(TARGET).join("release/incremental");
                command.args(DEV).arg(format!("-Cincremental={}", kept.display()))
            }
        };
        command
    }
}

/// Whether a project or its workspace has settings for a package of [`Toolchain::package_settings`]. Cargo
/// can refuse a second set.
fn has_package_settings(project: &Path) -> bool {
    let is_set_here = |package: &String| {
        MOSTLY_UNUSED
            .iter()
            .chain(&["raft-kv-sdk"])
            .any(|name| package.split(['@', ':', '#']).any(|part| part == *name))
    };
    let has = |file: PathBuf| {
        let table: toml::Table = raft_kv_text::read(file).ok()?.parse().ok()?;
        let packages = table.get("profile")?.get("release")?.get("package")?.as_table()?;
        Some(packages.keys().any(is_set_here))
    };
    let files = |folder: &Path| ["Cargo.toml", ".cargo/config.toml"].map(|name| folder.join(name));
    project.ancestors().flat_map(files).any(|file| has(file) == Some(true))
}

/// The folder of cargo's own files.
fn work_folder(project: &Path) -> PathBuf {
    let shared = env::var_os("CARGO_TARGET_DIR").and_then(|path| std::path::absolute(path).ok());
    shared.map_or_else(|| project.join("target"), |shared| shared.join("raftkv-plugins"))
}

fn sysroot(rustc: &str) -> Option<PathBuf> {
    let said = Command::new(rustc).args(["--print", "sysroot"]).output().ok()?;
    let path = String::from_utf8(said.stdout).ok()?;
    said.status.success().then(|| PathBuf::from(path.trim()))
}

/// Builds the project in `folder`. Returns where the module is: `target/NAME.wasm`.
///
/// # Errors
/// If the folder holds no plugin, there is no compiler, or the compiler reports errors.
pub fn build(folder: &Path) -> Result<PathBuf, BuildError> {
    let (path, module) = compile(folder, Profile::Release)?;
    publish(&path, &module).map(|()| path)
}

/// Replaces a module's file atomically, since another run may be reading it.
///
/// # Errors
/// If it cannot be written.
pub fn publish(path: &Path, module: &[u8]) -> Result<(), BuildError> {
    let unfinished = path.with_extension(format!("{}.tmp", std::process::id()));
    let written = fs::write(&unfinished, module).and_then(|()| fs::rename(&unfinished, path));
    written.map_err(|source| BuildError::Write { path: path.display().to_string(), source })
}

/// Compiles a project, and returns the place for its module and the module.
///
/// # Errors
/// As [`build`].
pub fn compile(folder: &Path, profile: Profile) -> Result<(PathBuf, Vec<u8>), BuildError> {
    let folder = project_in(folder)?;
    let (work, source_hash) = (work_folder(&folder), source_hash(&folder)?);
    let _lock = lock(&folder)?;
    let (name, bytes) = match is_rust(&folder) {
        true => compile_rust(&folder, profile, &source_hash)?,
        false => typescript::compile(&folder, Path::new(typescript::ENTRY), &work, &source_hash)?,
    };
    let mark = if profile == Profile::Dev { ".dev" } else { "" };
    Ok((folder.join("target").join(format!("{name}{mark}.wasm")), bytes))
}

/// Compiles a file in TypeScript as if it were the `src/index.ts` of the project around it.
pub(crate) fn compile_source(file: &Path) -> Result<Vec<u8>, BuildError> {
    let file = file.canonicalize().map_err(|error| unreadable(file, &error))?;
    let folder = file.ancestors().find(|above| above.join("package.json").is_file());
    let folder = folder
        .ok_or_else(|| BuildError::Script("no folder above it has a package.json".to_owned()))?;
    let (entry, _lock) = (file.strip_prefix(folder).unwrap_or(&file), lock(folder)?);
    // An edit of other sources then leaves the module, and so its machine code, as it is.
    let source = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
    let source_hash = hex::encode(Sha256::digest(source));
    Ok(typescript::compile(folder, entry, &work_folder(folder), &source_hash)?.1)
}

/// Another project in Rust of the same name must not replace a module before it is read. One in TypeScript
/// waits only for its own builds, since it replaces shared files atomically.
fn lock(project: &Path) -> Result<fs::File, BuildError> {
    let (work, own) = (work_folder(project), project.join("target"));
    let locked = if is_rust(project) { &work } else { &own };
    let unwritable =
        |path: &Path, source| BuildError::Write { path: path.display().to_string(), source };
    for folder in [&work, &own] {
        fs::create_dir_all(folder).map_err(|error| unwritable(folder, error))?;
    }
    let file =
        fs::File::create(locked.join("raftkv.lock")).map_err(|error| unwritable(locked, error))?;
    if file.try_lock().is_err() {
        to_stderr(&format_args!("waiting for another build in {}", locked.display()));
        file.lock().map_err(|error| unwritable(locked, error))?;
    }
    Ok(file)
}

/// Compiles a module for the sandbox, unless the file `kept` has its machine code.
pub(crate) fn machine_code(
    sandbox: &PluginEngine,
    bytes: &[u8],
    kept: &Path,
) -> Result<PluginModule, BuildError> {
    let refused = |error: ModuleError| BuildError::Sandbox(error.to_string());
    let module =
        compile_in_tool_with(sandbox, bytes, fs::File::open(kept).ok()).map_err(refused)?;
    let artifact = module.artifact().map_err(refused)?;
    if !fs::read(kept).is_ok_and(|old| old == artifact) {
        // It only saves time, so a full or read-only folder fails no build.
        _ = publish(kept, &artifact);
    }
    Ok(module)
}

/// Gives the package's name and its module.
fn compile_rust(
    folder: &Path,
    profile: Profile,
    source_hash: &str,
) -> Result<(String, Vec<u8>), BuildError> {
    let manifest = folder.join("Cargo.toml");
    let Crate { package, library, root } = read_crate(&manifest)?;
    let toolchain = Toolchain::find().ok_or(BuildError::NoToolchain)?;
    let built = work_folder(folder).join(TARGET).join("release");
    let output = built.join(format!("deps/{library}.wasm"));
    let mut command = toolchain.build(folder, profile, source_hash);
    let sources = slips::read(&root);
    let copy = CheckedCopy::attach(&mut command, folder, &sources, "build")?;
    claim(&output, &format!("{} {profile:?} {source_hash} {}", folder.display(), copy.is_some()))
        .map_err(|source| BuildError::Write { path: output.display().to_string(), source })?;
    let program = toolchain.cargo.display().to_string();
    let status = command.status().map_err(|source| BuildError::Run { program, source })?;
    if !status.success() {
        return Err(BuildError::Failed);
    }
    let bytes = fs::read(built.join(format!("{library}.wasm")))
        .map_err(|_| BuildError::NoModule(manifest.display().to_string()))?;
    let section = String::from_utf8_lossy(custom_section(&bytes, "raftkv").unwrap_or_default());
    let reuses_instances = section.lines().any(|line| line == "instances=reuse");
    for warning in slips::warnings(folder, &sources, reuses_instances) {
        to_stderr(&warning);
    }
    let slips = slips::find(folder, &sources, reuses_instances);
    if slips.is_empty() { Ok((package, bytes)) } else { Err(BuildError::Slips(slips)) }
}

/// Removes the output of another build. Cargo has a fingerprint for each version of a crate, but only one module
/// for its name, and would take that for fresh.
fn claim(output: &Path, build: &str) -> io::Result<()> {
    let owner = output.with_extension("owner");
    if fs::read_to_string(&owner).is_ok_and(|last| last == build) {
        return Ok(());
    }
    if output.try_exists()? {
        fs::remove_file(output)?;
    }
    output.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(owner, build)
}

fn is_rust(project: &Path) -> bool {
    project.join("Cargo.toml").is_file()
}

fn project_in(folder: &Path) -> Result<PathBuf, BuildError> {
    let is_project = |found: &PathBuf| is_rust(found) || found.join("package.json").is_file();
    let found = folder.canonicalize().ok().filter(is_project);
    let found = found.ok_or_else(|| BuildError::NoProject(folder.display().to_string()))?;
    // The folder that npm has installed the programs in has a package.json too.
    let sources = found.join("src");
    match sources.try_exists() {
        Ok(false) if !is_rust(&found) => Err(BuildError::Read {
            path: sources.display().to_string(),
            problem: "it does not exist; go to the plugin's folder, or make one with `new`".into(),
        }),
        _ => Ok(found),
    }
}

/// The crates of a project's module, each with its features; none if cargo cannot tell.
pub fn dependencies(folder: &Path) -> Vec<(String, Vec<String>)> {
    if !is_rust(folder) {
        return Vec::new();
    }
    let mut tree = Command::new(Toolchain::find().map_or("cargo".into(), |found| found.cargo));
    tree.current_dir(folder).args(["tree", "--offline", "--target", TARGET, "--prefix", "none"]);
    let output = tree.args(["--edges", "normal,no-proc-macro", "--format", "{f} {p}"]).output();
    let output = output.map(|output| output.stdout).unwrap_or_default();
    let entry = |line: &str| {
        let (features, package) = line.split_once(' ')?;
        Some((
            package.split(' ').next()?.to_owned(),
            features.split(',').map(str::to_owned).collect(),
        ))
    };
    String::from_utf8_lossy(&output).lines().filter_map(entry).collect()
}

/// The times at which a project's manifest and sources were last written.
///
/// # Errors
/// If the folder holds no project.
pub fn sources_changed_at(folder: &Path) -> Result<Vec<(PathBuf, SystemTime)>, BuildError> {
    let changed = |file: PathBuf| Some((file.clone(), file.metadata().ok()?.modified().ok()?));
    Ok(sources(&project_in(folder)?)?.into_iter().filter_map(changed).collect())
}

/// Runs the tests of the project in `folder`, whose test hosts write what they do into `records`.
///
/// # Errors
/// If the folder holds no project, there is no cargo, or a test fails. Cargo prints the failure.
pub fn test(folder: &Path, records: &Path) -> Result<(), BuildError> {
    let project = project_in(folder)?;
    if !is_rust(&project) {
        return Err(BuildError::NotRust(folder.display().to_string()));
    }
    let mut cargo = Command::new("cargo");
    cargo.current_dir(folder).arg("test").env(RECORD_FOLDER, records);
    // A workflow's steps record a hash of the sources and of their code, which must be the module's.
    cargo.env("RAFTKV_SOURCE_HASH", source_hash(folder)?);
    let sources = slips::read(&read_crate(&project.join("Cargo.toml"))?.root);
    let _copy = CheckedCopy::attach(&mut cargo, &project, &sources, "test")?;
    let status =
        cargo.status().map_err(|source| BuildError::Run { program: "cargo".to_owned(), source })?;
    if status.success() { Ok(()) } else { Err(BuildError::TestsFail) }
}

/// Whether a folder holds a project in TypeScript.
pub fn is_typescript(folder: &Path) -> bool {
    project_in(folder).is_ok_and(|project| !is_rust(&project))
}

/// Runs the files `tests/*.test.ts` of a project in TypeScript. `tool` is the path of `raft-kv-plugin`.
///
/// # Errors
/// If there is no Node.js or no test, or a test fails. Node.js prints the failure.
pub fn test_typescript(folder: &Path, tool: &Path) -> Result<(), BuildError> {
    typescript::test(&project_in(folder)?, tool)
}

struct Crate {
    package: String,
    library: String,
    /// The file of its root module.
    root: PathBuf,
}

fn read_crate(manifest: &Path) -> Result<Crate, BuildError> {
    let path = manifest.display().to_string();
    let wrong = |problem: String| BuildError::Read { path: path.clone(), problem };
    let text = raft_kv_text::read(manifest).map_err(|error| wrong(error.to_string()))?;
    let table: toml::Table =
        text.parse().map_err(|error: toml::de::Error| wrong(error.to_string()))?;
    let name_in = |section: &str| Some(table.get(section)?.get("name")?.as_str()?.to_owned());
    let package =
        name_in("package").ok_or_else(|| wrong("there is no package in it".to_owned()))?;
    let library = name_in("lib").unwrap_or_else(|| package.replace('-', "_"));
    let root = table.get("lib").and_then(|lib| lib.get("path")?.as_str()).unwrap_or("src/lib.rs");
    Ok(Crate { package, library, root: manifest.with_file_name(root) })
}

/// SHA-256 of the project's manifest and sources, in hex: of the lines "hash  path", sorted.
fn source_hash(folder: &Path) -> Result<String, BuildError> {
    let mut lines = String::new();
    for file in sources(folder)? {
        let bytes = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
        let path = file.strip_prefix(folder).unwrap_or(&file);
        lines += &format!("{}  {}\n", hex::encode(Sha256::digest(bytes)), path.display());
    }
    Ok(hex::encode(Sha256::digest(lines)))
}

/// The manifests and the files in `src`, sorted.
fn sources(folder: &Path) -> Result<Vec<PathBuf>, BuildError> {
    let manifests =
        if is_rust(folder) { &["Cargo.toml"][..] } else { &["package.json", "tsconfig.json"] };
    let mut files = Vec::from_iter(manifests.iter().map(|name| folder.join(name)));
    gather(&folder.join("src"), &mut files)?;
    files.sort();
    Ok(files)
}

pub(crate) fn gather(folder: &Path, files: &mut Vec<PathBuf>) -> Result<(), BuildError> {
    let entries = fs::read_dir(folder).map_err(|error| unreadable(folder, &error))?;
    for entry in entries {
        let path = entry.map_err(|error| unreadable(folder, &error))?.path();
        // Editors keep locks, swap files and backups beside a source.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match path.is_dir() {
            _ if name.starts_with(['.', '#']) || name.ends_with('~') => {}
            true => gather(&path, files)?,
            false => files.push(path),
        }
    }
    Ok(())
}

pub(crate) fn unreadable(path: &Path, error: &io::Error) -> BuildError {
    BuildError::Read { path: path.display().to_string(), problem: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workspace_keeps_its_own_settings_for_packages() {
        let workspace = tempfile::tempdir().unwrap();
        for (package, expected) in [("chrono@0.4", true), ("raft-kv-sdk", true), ("zstd", false)] {
            let manifest = format!("[profile.release.package.'{package}']\nopt-level = 2");
            fs::write(workspace.path().join("Cargo.toml"), manifest).unwrap();
            assert_eq!(has_package_settings(&workspace.path().join("member")), expected);
        }
    }
}
