//! Replaces the crate `protobuf-build` in the build script of `raft-proto`, through `[patch]` in the workspace's manifest.
//!
//! The original runs a prebuilt `protoc`. It has none for Apple silicon and rejects current versions in `PATH`, so Rust and
//! a C compiler would not be enough to build Polder. This one parses the definitions in Rust.
//!
//! Not here: any method that `raft-proto` does not call.

use protobuf_codegen_pure::{Codegen, Customize};
use std::path::PathBuf;
use std::{env, fs, io};

/// The only file of definitions in `raft-proto`, and the module that is generated from it.
const MODULE: &str = "eraftpb";

/// Generates `$OUT_DIR/protos`.
#[derive(Default)]
pub struct Builder {
    definitions: PathBuf,
}

impl Builder {
    /// A builder without definitions.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Sets the directory of the definitions.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Builder {
        self.definitions = directory.into();
        self
    }

    /// Does nothing: the parser has the imported files built in.
    pub fn includes(&mut self, _directories: &[String]) -> &mut Builder {
        self
    }

    /// Does nothing, for the same reason.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes the Rust files.
    ///
    /// # Panics
    /// On any error, which fails the build.
    pub fn generate(&self) {
        if let Err(error) = self.write() {
            panic!("generating raft's messages from {}: {error}", self.definitions.display());
        }
    }

    fn write(&self) -> io::Result<()> {
        let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?).join("protos");
        fs::create_dir_all(&out)?;
        // The lite runtime omits reflection, which raft does not use and which is most of the generated code.
        let options = Customize { lite_runtime: Some(true), ..Customize::default() };
        let input = self.definitions.join(format!("{MODULE}.proto"));
        Codegen::new().include(&self.definitions).input(input).out_dir(&out).customize(options).run()?;
        fs::write(out.join("mod.rs"), format!("pub mod {MODULE};\n"))
    }
}
