//! Lists the files of the two SDKs and of the example applications, which the tool embeds, as arrays of paths and texts.

use std::{env, error::Error, fs, io, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let rust = ["Cargo.toml", "c", "src", "macros/Cargo.toml", "macros/src"];
    embed("../../sdk", &rust, "sdk_files.rs")?;
    for (name, folder, own) in [
        ("shop", "checkout-ts", "endpoints.dev.toml"),
        ("chat", "chat-ts", "web"),
        ("leaderboard", "leaderboard-ts", "web"),
    ] {
        let parts = ["README.md", "package.json", "tsconfig.json", "web.toml", "src", "tests", own];
        embed(&format!("../../plugins/{folder}"), &parts, &format!("{name}.rs"))?;
    }
    embed("../../sdk/typescript", &["src", "builder", "testing"], "typescript_files.rs")
}

fn embed(root: &str, parts: &[&str], name: &str) -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for part in parts {
        println!("cargo:rerun-if-changed={root}/{part}");
        list(Path::new(root), Path::new(part), &mut rows)?;
    }
    rows.sort();
    let out = Path::new(&env::var("OUT_DIR")?).join(name);
    Ok(fs::write(out, format!("[{}]", rows.join(",\n")))?)
}

fn list(root: &Path, path: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    let source = root.join(path);
    let kinds: &[&str] = match root.starts_with("../../plugins") {
        true => &["ts", "toml", "json", "html", "md"],
        false => &["rs", "h", "toml", "ts"],
    };
    let kind = path.extension().and_then(|kind| kind.to_str());
    if source.is_dir() {
        for entry in fs::read_dir(source)? {
            list(root, &path.join(entry?.file_name()), rows)?;
        }
    } else if source.is_file() && kind.is_some_and(|kind| kinds.contains(&kind)) {
        rows.push(format!("({path:?}, {:?})", fs::read_to_string(source)?));
    }
    Ok(())
}
