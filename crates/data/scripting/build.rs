//! Shell. Builds Lua from the sources in the lua-src crate, with one change.
//!
//! Stock Lua hashes at most 32 bytes of a string, so interning strings that differ only in an ID
//! takes quadratic time. Like Redis, this build hashes all bytes.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// Only its C sources are used.
use lua_src as _;

const PATCHED_FILE: &str = "lstring.c";
const SAMPLING: &str = "size_t step = (l>>5)+1;";
const NO_SAMPLING: &str = "size_t step = 1;";

/// A package with the same lua-src as the build dependency, which Cargo has therefore downloaded.
const LOCATOR: &str = r#"
[package]
name = "locator"
edition = "2024"
[lib]
path = "none.rs"
[dependencies]
lua-src = "=551.1.1"
[workspace]
"#;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let output = PathBuf::from(env::var_os("OUT_DIR").ok_or("no OUT_DIR")?);
    let sources = locate_lua_src(&output)?.join("lua-5.1.5");

    let original = fs::read_to_string(sources.join(PATCHED_FILE))?;
    if original.matches(SAMPLING).count() != 1 {
        return Err(format!("{PATCHED_FILE} has changed; adapt the patch in build.rs").into());
    }
    fs::write(output.join(PATCHED_FILE), original.replace(SAMPLING, NO_SAMPLING))?;

    let mut files = vec![output.join(PATCHED_FILE)];
    for entry in fs::read_dir(&sources)? {
        let file = entry?.path();
        if file.extension().is_some_and(|it| it == "c") && !file.ends_with(PATCHED_FILE) {
            files.push(file);
        }
    }
    files.sort();

    let mut build = cc::Build::new();
    build.files(files).include(&sources).warnings(false).cargo_metadata(false);
    // Despite its name, this also suits macOS.
    build.define("LUA_USE_LINUX", None);
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some() {
        build.define("LUA_USE_APICHECK", None);
    }
    if env::var("OPT_LEVEL")? == "0" {
        // Without optimization, the deepest scripts overflow the stack.
        build.opt_level(1);
    }
    build.try_compile("lua")?;
    println!("cargo::rustc-link-search=native={}", output.display());
    // mlua uses the library too, and comes after it on the linker's command line.
    println!("cargo::rustc-link-lib=static:+whole-archive=lua");
    Ok(())
}

/// Asks Cargo for the directory of lua-src, which the crate itself does not reveal. Asking about
/// the whole workspace would need packages that this build has not downloaded.
fn locate_lua_src(output: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let manifest = output.join("Cargo.toml");
    fs::write(&manifest, LOCATOR)?;
    let result = Command::new(env::var_os("CARGO").ok_or("no CARGO")?)
        .args(["metadata", "--offline", "--format-version=1", "--manifest-path"])
        .arg(manifest)
        .output()?;
    if !result.status.success() {
        let reason = String::from_utf8_lossy(&result.stderr);
        return Err(format!("cannot locate lua-src: {reason}").into());
    }
    let metadata: serde_json::Value = serde_json::from_slice(&result.stdout)?;
    let mut packages = metadata["packages"].as_array().into_iter().flatten();
    let package = packages.find(|package| package["name"] == "lua-src");
    let manifest = package.and_then(|package| package["manifest_path"].as_str());
    Ok(manifest.and_then(|path| Path::new(path).parent()).ok_or("no lua-src")?.to_owned())
}
