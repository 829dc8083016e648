//! A new project: a plugin that builds, with a test that passes, and its copy of the SDK.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
};

use raft_kv_sandbox::is_plugin_name;

/// The plugin that a new project begins with: a counter, in one of its forms.
#[derive(Clone, Copy, Debug)]
pub enum Template {
    /// An object.
    Objects,
    /// The byte-level trait.
    Bytes,
    /// An object in TypeScript. Its library is always the tool's own.
    TypeScript,
}

macro_rules! files {
    ($folder:literal) => {
        [
            ("Cargo.toml", include_str!("template/Cargo.toml.txt")),
            ("src/lib.rs", include_str!(concat!("template/", $folder, "/lib.rs.txt"))),
            ("tests/counter.rs", include_str!(concat!("template/", $folder, "/test.rs.txt"))),
            ("commands.txt", include_str!(concat!("template/", $folder, "/commands.txt"))),
            ("README.md", include_str!("template/README.md")),
            (".gitignore", "/target\n/data\n"),
        ]
    };
}

const TYPESCRIPT_FILES: [(&str, &str); 8] = [
    ("package.json", include_str!("template/typescript/package.json.txt")),
    ("tsconfig.json", include_str!("template/typescript/tsconfig.json.txt")),
    ("src/index.ts", include_str!("template/typescript/index.ts.txt")),
    ("tests/counter.test.ts", include_str!("template/typescript/test.ts.txt")),
    ("tests/tsconfig.json", include_str!("template/typescript/tests-tsconfig.json.txt")),
    ("commands.txt", include_str!("template/objects/commands.txt")),
    ("README.md", include_str!("template/typescript/README.md")),
    (".gitignore", "/target\n/data\n/node_modules\n"),
];

/// The end of the SDK's line in the manifest of objects, and the crates that need other than their defaults.
const OBJECTS_NEED: &str = r#", features = ["objects"] }
# Its default features would call JavaScript. `Utc::now()` comes from the SDK's prelude.
chrono = { version = "0.4", default-features = false }
uuid = { version = "1", features = ["v4"] }"#;

/// Rust's keywords, and the crates that a project uses: its tests could not import a library of such a name.
const RESERVED: &str = "abstract alloc as async await become box break chrono const continue core crate do dyn else \
    enum extern false final fn for gen if impl in let loop macro match mod move mut override priv pub \
    raft_kv_sdk ref return self static std struct super trait true try type typeof unsafe unsized use uuid \
    virtual where while yield";

/// The SDK's manifest, sources and C header.
const SDK_FILES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/sdk_files.rs"));

/// The folder of a project that holds its copy of the SDK.
pub const SDK_FOLDER: &str = "sdk";

/// Why no project was made.
#[derive(Debug, thiserror::Error)]
pub enum ProjectError {
    /// The name cannot be a plugin's.
    #[error(
        "{0:?} cannot be the name of a plugin: it has 1 to 64 characters of a-z, 0-9, - and _, \
         begins with a letter, and is neither a Rust keyword nor std, core, alloc or the SDK's name"
    )]
    Name(String),
    /// The target path already exists.
    #[error("{0} is there already: remove it, or choose another name or folder")]
    Exists(String),
    /// The folder holds no SDK that a project can use.
    #[error(
        "there is no usable raft-kv-sdk in {0}: say where it is with --sdk DIR, or leave --sdk out \
         to give the project its own copy"
    )]
    Sdk(String),
    /// A file cannot be written.
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: io::Error },
}

/// The path of the SDK that this program was built with. It exists only on the build machine;
/// [`Template::make`] does not need it.
pub fn own_sdk() -> PathBuf {
    let host = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in host/");
    host.with_file_name("sdk")
}

/// Makes a project on the byte-level trait, which uses the SDK in `sdk`.
///
/// # Errors
/// As [`Template::make`].
pub fn make(name: &str, folder: &Path, sdk: &Path) -> Result<(), ProjectError> {
    Template::Bytes.make(name, folder, Some(sdk))
}

impl Template {
    /// Makes a project in a new folder. It uses the SDK in `sdk`, or else gets a copy in [`SDK_FOLDER`].
    ///
    /// # Errors
    /// If the name is invalid, the folder exists, there is no SDK, or a file cannot be written.
    pub fn make(self, name: &str, folder: &Path, sdk: Option<&Path>) -> Result<(), ProjectError> {
        check_name(name)?;
        check_absent(folder)?;
        if matches!(self, Self::TypeScript) {
            self.write(name, folder, Path::new(""))?;
            return crate::typescript::write_sdk(folder).map_err(|source| ProjectError::Write {
                path: folder.display().to_string(),
                source,
            });
        }
        let Some(sdk) = sdk else {
            write_sdk(&folder.join(SDK_FOLDER))?;
            return self.write(name, folder, Path::new(SDK_FOLDER));
        };
        let unusable = |reason| ProjectError::Sdk(format!("{} ({reason})", sdk.display()));
        let sdk = usable_sdk(sdk).map_err(unusable)?;
        // The SDK of an earlier release has no objects.
        let template = if sdk.join("macros").is_dir() { self } else { Self::Bytes };
        let place = fs::create_dir_all(folder).and_then(|()| folder.canonicalize());
        let place = place
            .map_err(|source| ProjectError::Write { path: folder.display().to_string(), source })?;
        template.write(name, folder, &path_from(&place, &sdk))
    }

    fn write(self, name: &str, folder: &Path, sdk: &Path) -> Result<(), ProjectError> {
        let (files, needs, call): (&[(&str, &str)], _, _) = match self {
            Self::Objects => (&files!("objects"), OBJECTS_NEED, "object call visits add amount=2"),
            Self::Bytes => (&files!("bytes"), " }", "call visits 'add 2'"),
            Self::TypeScript => (&TYPESCRIPT_FILES, "", ""),
        };
        let sdk = sdk.display().to_string().replace('\\', "\\\\").replace('"', "\\\"");
        let fill = |text: &str| {
            let text = text.replace("{name}", name).replace("{library}", &name.replace('-', "_"));
            text.replace("{needs}", needs).replace("{call}", call).replace("{sdk}", &sdk)
        };
        files.iter().try_for_each(|(path, text)| write(&folder.join(path), &fill(text)))
    }
}

/// Writes the embedded SDK into a new folder: the Rust crate, and the C header in `c/`.
///
/// # Errors
/// If the folder exists, or a file cannot be written.
pub fn write_sdk(folder: &Path) -> Result<(), ProjectError> {
    check_absent(folder)?;
    write(&folder.join("LICENSE"), include_str!("../../../LICENSE"))?;
    SDK_FILES.iter().try_for_each(|(path, text)| write(&folder.join(path), text))
}

pub(crate) fn check_name(name: &str) -> Result<(), ProjectError> {
    let is_reserved = RESERVED.split(' ').any(|word| word == name.replace('-', "_"));
    // The name of a crate begins with a letter.
    let has_letter = name.starts_with(|first: char| first.is_ascii_lowercase());
    match is_plugin_name(name) && has_letter && !is_reserved {
        true => Ok(()),
        false => Err(ProjectError::Name(name.to_owned())),
    }
}

pub(crate) fn check_absent(folder: &Path) -> Result<(), ProjectError> {
    match folder.exists() {
        true => Err(ProjectError::Exists(folder.display().to_string())),
        false => Ok(()),
    }
}

/// The canonical path of an SDK's folder, or the reason why cargo could not build it.
fn usable_sdk(folder: &Path) -> Result<PathBuf, String> {
    let folder = folder.canonicalize().map_err(|error| error.to_string())?;
    let manifest = manifest_in(&folder)?;
    let field = |name: &str| manifest.get("package")?.get(name);
    if field("name").and_then(toml::Value::as_str) != Some("raft-kv-sdk") {
        return Err("its Cargo.toml is not the SDK's".to_owned());
    }
    if !folder.join("src/lib.rs").is_file() {
        return Err("src/lib.rs is missing".to_owned());
    }
    // The SDK of an earlier release builds only inside its checkout.
    let inherits = field("version").is_some_and(toml::Value::is_table);
    let mut manifests = folder.ancestors().filter_map(|above| manifest_in(above).ok());
    let workspace = manifests.find_map(|mut manifest| manifest.remove("workspace"));
    if inherits && workspace.is_none_or(|workspace| workspace.get("package").is_none()) {
        return Err("its Cargo.toml inherits from a workspace that is not there".to_owned());
    }
    Ok(folder)
}

fn manifest_in(folder: &Path) -> Result<toml::Table, String> {
    let text = raft_kv_text::read(folder.join("Cargo.toml"))
        .map_err(|error| format!("cannot read Cargo.toml: {error}"))?;
    toml::from_str(&text).map_err(|error| format!("Cargo.toml is invalid: {}", error.message()))
}

/// The path from one canonical folder to another. It is relative if they share more than the root, so
/// that it holds on every machine where the two are checked out side by side.
fn path_from(from: &Path, to: &Path) -> PathBuf {
    let shared = from.components().zip(to.components()).take_while(|(a, b)| a == b).count();
    if shared <= 1 {
        return to.to_owned();
    }
    let up = from.components().skip(shared).map(|_| Component::ParentDir);
    up.chain(to.components().skip(shared)).collect()
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), ProjectError> {
    let written = match path.parent() {
        Some(folder) => fs::create_dir_all(folder).and_then(|()| fs::write(path, text)),
        None => fs::write(path, text),
    };
    written.map_err(|source| ProjectError::Write { path: path.display().to_string(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sdk_of_a_neighbouring_folder_has_a_relative_path() {
        let from = |folder: &str| path_from(Path::new(folder), Path::new("/src/raftkv/sdk"));
        assert_eq!(from("/src/my-counter"), Path::new("../raftkv/sdk"));
        assert_eq!(from("/elsewhere/my-counter"), Path::new("/src/raftkv/sdk"));
    }
}
