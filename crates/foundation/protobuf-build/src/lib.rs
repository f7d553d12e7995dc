//! Shell. Replaces the crate of the same name, through `[patch]`, in the build script of
//! raft-proto. The original runs `protoc`: it rejects current versions, and bundles none for Apple
//! Silicon. This one has only the methods that the script calls, and parses the schema in Rust.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

/// Collects the `.proto` files to compile.
#[derive(Debug, Default)]
pub struct Builder {
    directory: PathBuf,
    includes: Vec<String>,
}

impl Builder {
    /// Returns a builder without any files.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects all files in `directory`.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        self.directory = directory.into();
        self
    }

    /// Sets the directories in which imports are looked up.
    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.includes = directories.to_vec();
        self
    }

    /// Does nothing, because the parser has these files built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes a module for each file, and a `mod.rs` that declares them, to `$OUT_DIR/protos`.
    ///
    /// # Panics
    /// Panics if that fails, because the script ignores any result.
    pub fn generate(&self) {
        self.try_generate().expect("cannot generate the message types of raft-rs");
    }

    fn try_generate(&self) -> Result<(), Box<dyn Error>> {
        let output = PathBuf::from(env::var_os("OUT_DIR").ok_or("no OUT_DIR")?).join("protos");
        fs::create_dir_all(&output)?;
        let mut codegen = protobuf_codegen_pure::Codegen::new();
        let mut modules = String::new();
        for entry in fs::read_dir(&self.directory)? {
            let file = entry?.path();
            modules += &format!("pub mod {};\n", file.file_stem().unwrap_or_default().display());
            codegen.input(file);
        }
        codegen.includes(&self.includes).out_dir(&output).run()?;
        Ok(fs::write(output.join("mod.rs"), modules)?)
    }
}
