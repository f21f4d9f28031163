//! Extracts the tutorials' Rust code into `OUT_DIR`. The first line of each block is a comment that names its file.
//!
//! Doctests would not do: their blocks cannot build on each other, and their `#[test]` functions never run.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

const PAGES: [&str; 2] = ["../../docs/tutorials/operator.md", "../../docs/tutorials/platform.md"];
/// The files that this crate includes. Code in any other would go untested.
const FILES: [&str; 3] = ["src/lib.rs", "tests/operator.rs", "src/main.rs"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut files = BTreeMap::from(FILES.map(|name| (name, String::new())));
    for page in PAGES {
        println!("cargo::rerun-if-changed={page}");

        for block in fs::read_to_string(page)?.split("```").filter_map(|part| part.strip_prefix("rust")) {
            let name = block.lines().nth(1).unwrap_or_default().trim_start_matches("// ");
            let code = files.get_mut(name).ok_or_else(|| format!("{page}: unknown file {name}"))?;
            code.push_str(block);
        }
    }

    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    for (name, code) in files {
        assert!(!code.is_empty(), "no block names {name}");
        fs::write(out_dir.join(name.replace('/', "-")), code)?;
    }
    Ok(())
}
