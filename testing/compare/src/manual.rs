//! Shell. `cargo xtask bench manual`: runs the commands of `manual/template.txt` on one binary, and
//! writes the template with their tables as the manual's page of benchmarks.

mod page;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use stages::{release, root};

use crate::GlobalOptions;
use crate::alternatives::chart_files::write;
use crate::alternatives::headline;

const PAGE: &str = "docs/reference/benchmarks.md";

/// Runs every benchmark of the page. After a failure, it resumes if the binary is unchanged.
///
/// # Errors
/// Fails if a benchmark fails or prints no table, in which case the page is not written.
pub(crate) fn run(global: &GlobalOptions) -> anyhow::Result<()> {
    ensure!(global.keys.is_none(), "the page sets --keys for each benchmark; omit it");
    let program = release::given_or_built(global.program.as_deref())?;
    let commands = page::commands(page::TEMPLATE);
    let built_at = program.metadata()?.mtime();
    let saved = release::target_directory().join(format!("bench-manual/{built_at}"));
    let mut outputs = Vec::new();
    for (number, arguments) in (1..).zip(&commands) {
        println!("==> [{number}/{}] {arguments}", commands.len());
        let (file, started) = (saved.join(arguments), Instant::now());
        if !file.exists() {
            let text =
                output(arguments, &program, global.install).context(arguments.to_string())?;
            write(&file, text.as_bytes())?;
            println!("took {} s", started.elapsed().as_secs());
        }
        outputs.push(page::tables(&fs::read_to_string(file)?));
    }
    let conditions = headline::conditions(&program, true, global)?.table();
    write(&root().join(PAGE), page::render(page::TEMPLATE, &conditions, &outputs).as_bytes())?;
    Ok(fs::remove_dir_all(saved)?)
}

/// Returns what one benchmark prints. Each has a process of its own, because some change their
/// process's CPUs or namespaces.
fn output(arguments: &str, program: &Path, install: bool) -> anyhow::Result<String> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments.split(' ')).arg("--program").arg(program);
    let output = command.args(install.then_some("--install")).stderr(Stdio::inherit()).output()?;
    let text = String::from_utf8(output.stdout)?;
    print!("{text}");
    ensure!(output.status.success(), "{}", output.status);
    ensure!(!page::tables(&text).is_empty(), "it printed no table");
    Ok(text)
}
