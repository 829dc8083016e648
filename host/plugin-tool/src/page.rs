//! Builds a project's folder `web` into the files of a static site.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use crate::toolchain::{BuildError, gather, unreadable};

/// The page's sources in a project.
pub const FOLDER: &str = "web";
const CLIENT: &str = include_str!("../../../client/typescript/bundle/raftkv.js");
const CLIENT_TYPES: &str = include_str!("../../../client/typescript/bundle/raftkv.d.ts");

/// Contents by their paths in the site.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

/// The page's sources with the times of their last changes; none if the project has no page.
pub fn changed_at(project: &Path) -> Vec<(PathBuf, SystemTime)> {
    let changed = |file: PathBuf| Some((file.clone(), file.metadata().ok()?.modified().ok()?));
    files_in(&project.join(FOLDER)).into_iter().flatten().filter_map(changed).collect()
}

/// The files of `web`, with `main.ts` checked and bundled as `main.js`. A page without that file gets
/// the client as `raftkv.js`. `stub` is the plugin's stub in TypeScript.
///
/// # Errors
/// If a file cannot be read or written, or the page does not compile. The compiler prints its errors.
pub fn build(project: &Path, stub: &str) -> Result<Files, BuildError> {
    let mut site = read(&project.join(FOLDER))?;
    if site.contains_key(Path::new("main.ts")) {
        let client = [("raftkv.js", CLIENT), ("raftkv.d.ts", CLIENT_TYPES), ("stub.ts", stub)];
        let client = Files::from(client.map(|(name, text)| (name.into(), text.into())));
        write(&project.join("target/client"), &client)?;
        site.extend(bundle(project)?);
    } else {
        site.entry("raftkv.js".into()).or_insert_with(|| CLIENT.into());
    }
    site.retain(|path, _| {
        let is_source = path.extension().is_some_and(|kind| kind == "ts" || kind == "tsx");
        !is_source && !path.ends_with("tsconfig.json")
    });
    Ok(site)
}

/// Replaces a folder by one with these files.
///
/// # Errors
/// If it cannot be written.
pub fn write(folder: &Path, files: &Files) -> Result<(), BuildError> {
    if folder.exists() {
        fs::remove_dir_all(folder).map_err(unwritable(folder))?;
    }
    files.iter().try_for_each(|(name, bytes)| {
        let path = folder.join(name);
        let made = path.parent().map_or(Ok(()), fs::create_dir_all);
        made.and_then(|()| fs::write(&path, bytes)).map_err(unwritable(&path))
    })
}

fn bundle(project: &Path) -> Result<Files, BuildError> {
    let project = project.canonicalize().map_err(|error| unreadable(project, &error))?;
    let out = tempfile::tempdir().map_err(unwritable(&std::env::temp_dir()))?;
    run(program(&project, "tsc")?.args(["--noEmit", "--project", FOLDER]))?;
    run(program(&project, "esbuild")?
        .args(["web/main.ts", "--bundle", "--format=esm", "--target=es2022"])
        .arg("--tsconfig=web/tsconfig.json")
        .args(["--log-level=warning", &format!("--outdir={}", out.path().display())]))?;
    read(out.path())
}

fn program(project: &Path, name: &str) -> Result<Command, BuildError> {
    let mut places = project.ancestors().map(|above| above.join("node_modules/.bin").join(name));
    let advice = "web/main.ts needs packages: run `npm install --save-dev typescript@6 esbuild`";
    let found = places.find(|path| path.is_file());
    let mut command = Command::new(found.ok_or_else(|| BuildError::Script(advice.to_owned()))?);
    command.current_dir(project).stdout(io::stderr());
    Ok(command)
}

fn run(command: &mut Command) -> Result<(), BuildError> {
    let program = command.get_program().display().to_string();
    match command.status().map_err(|source| BuildError::Run { program, source })?.success() {
        true => Ok(()),
        false => Err(BuildError::Script("the page does not compile".to_owned())),
    }
}

fn files_in(folder: &Path) -> Result<Vec<PathBuf>, BuildError> {
    let mut files = Vec::new();
    gather(folder, &mut files)?;
    files.sort();
    Ok(files)
}

fn read(folder: &Path) -> Result<Files, BuildError> {
    let entry = |path: PathBuf| {
        let bytes = fs::read(&path).map_err(|error| unreadable(&path, &error))?;
        Ok((path.strip_prefix(folder).expect("it was found there").to_owned(), bytes))
    };
    files_in(folder)?.into_iter().map(entry).collect()
}

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> BuildError + use<> {
    let path = path.display().to_string();
    |source| BuildError::Write { path, source }
}
