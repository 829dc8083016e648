//! Lists the SDK's files, which the tool embeds, as an array of paths and texts.

use std::{env, error::Error, fs, io, path::Path};

const SDK: &str = "../../sdk";

fn main() -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for part in ["Cargo.toml", "c", "src", "macros/Cargo.toml", "macros/src"] {
        println!("cargo:rerun-if-changed={SDK}/{part}");
        list(Path::new(part), &mut rows)?;
    }
    rows.sort();
    let out = Path::new(&env::var("OUT_DIR")?).join("sdk_files.rs");
    Ok(fs::write(out, format!("[{}]", rows.join(",\n")))?)
}

fn list(path: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    let source = Path::new(SDK).join(path);
    let kind = path.extension().and_then(|kind| kind.to_str());
    if source.is_dir() {
        for entry in fs::read_dir(source)? {
            list(&path.join(entry?.file_name()), rows)?;
        }
    } else if source.is_file() && matches!(kind, Some("rs" | "h" | "toml")) {
        rows.push(format!("({path:?}, {:?})", fs::read_to_string(source)?));
    }
    Ok(())
}
