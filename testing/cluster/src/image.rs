//! Shell. Packs a single program into a container image without an image builder.

use std::fs;
use std::path::Path;

use anyhow::Context;
use serde_json::{Value, json};

use crate::command::run;

/// A container image with one program as its entrypoint.
#[derive(Clone, Copy, Debug)]
pub struct Image<'a> {
    /// Path of the program on this machine.
    pub program: &'a Path,
    /// File name of the program in the image's root directory.
    pub file: &'a str,
    /// The `user:group` to run as; root if empty.
    pub user: &'a str,
}

impl Image<'_> {
    /// Writes the image as a Docker archive, tagged with `names`.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub fn pack(&self, names: &[&str], archive: &Path) -> anyhow::Result<()> {
        self.pack_with(json!({}), names, archive)
    }

    /// Like [`Self::pack`], with further fields of the image's `config` object. The directories
    /// in `Volumes` are created, and belong to the image's user.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub fn pack_with(
        &self,
        mut settings: Value,
        names: &[&str],
        archive: &Path,
    ) -> anyhow::Result<()> {
        let directory = archive.with_extension("unpacked");
        let root = directory.join("root");
        fs::create_dir_all(&root).with_context(|| format!("cannot create {}", root.display()))?;
        fs::copy(self.program, root.join(self.file))
            .with_context(|| format!("cannot copy {}", self.program.display()))?;
        let layer = directory.join("layer.tar");
        let libraries = libraries(self.program);
        add_library_path(&mut settings, &libraries);
        for library in libraries {
            let copy = root.join(library.trim_start_matches('/'));
            fs::create_dir_all(copy.parent().unwrap_or(&root))?;
            fs::copy(&library, copy).with_context(|| format!("cannot copy {library}"))?;
        }
        tar(&layer, &root, &["."])?;
        for (path, _) in settings["Volumes"].as_object().into_iter().flatten() {
            self.append_directory(&layer, &root, &format!(".{path}"))?;
        }
        let digest = run("sha256sum", &[&layer.display().to_string()])?;
        let digest = digest.split_ascii_whitespace().next().context("sha256sum printed nothing")?;
        let write = |file: &str, text: String| {
            fs::write(directory.join(file), text).context("cannot write the image")
        };
        write("config.json", self.config(settings, digest))?;
        write("manifest.json", manifest(names))?;
        let unfinished = archive.with_extension("unfinished");
        tar(&unfinished, &directory, &["manifest.json", "config.json", "layer.tar"])?;
        fs::rename(&unfinished, archive).context("cannot rename the image")?;
        fs::remove_dir_all(&directory).context("cannot remove the staging directory")
    }

    fn append_directory(&self, layer: &Path, root: &Path, path: &str) -> anyhow::Result<()> {
        fs::create_dir_all(root.join(path)).with_context(|| format!("cannot create {path}"))?;
        let (owner, group) = self.user.split_once(':').unwrap_or(("0", "0"));
        let arguments = [
            "--append".to_owned(),
            format!("--file={}", layer.display()),
            format!("--directory={}", root.display()),
            format!("--owner={owner}"),
            format!("--group={group}"),
            "--mode=755".to_owned(),
            path.to_owned(),
        ];
        run("tar", &arguments).map(drop)
    }

    fn config(&self, mut settings: Value, digest: &str) -> String {
        settings["Entrypoint"] = json!([format!("/{}", self.file)]);
        settings["User"] = self.user.into();
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({ "type": "layers", "diff_ids": [format!("sha256:{digest}")] });
        json!({ "architecture": architecture, "os": "linux", "config": settings, "rootfs": rootfs })
            .to_string()
    }
}

/// Lists the shared libraries that a program loads. `ldd` may fail on a static binary.
fn libraries(program: &Path) -> Vec<String> {
    let listed = run("ldd", &[&program.display().to_string()]).unwrap_or_default();
    listed.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect()
}

/// The image has no `ld.so.cache`, by which the host finds libraries in unusual directories.
fn add_library_path(settings: &mut Value, libraries: &[String]) {
    let directories = libraries.iter().filter_map(|library| Some(library.rsplit_once('/')?.0));
    let path = Vec::from_iter(directories).join(":");
    if !path.is_empty() {
        let mut variables = settings["Env"].as_array().cloned().unwrap_or_default();
        variables.push(format!("LD_LIBRARY_PATH={path}").into());
        settings["Env"] = variables.into();
    }
}

fn tar(archive: &Path, directory: &Path, files: &[&str]) -> anyhow::Result<()> {
    let mut arguments = vec!["--create".to_owned(), "--file".to_owned()];
    arguments.extend([archive.display().to_string(), "--directory".to_owned()]);
    arguments.push(directory.display().to_string());
    arguments.extend(["--owner=0".to_owned(), "--group=0".to_owned(), "--mode=a+rX".to_owned()]);
    arguments.extend(files.iter().map(|file| (*file).to_owned()));
    run("tar", &arguments).map(drop)
}

fn manifest(names: &[&str]) -> String {
    let names = names.join("\",\"");
    format!(r#"[{{"Config":"config.json","RepoTags":["{names}"],"Layers":["layer.tar"]}}]"#)
}
