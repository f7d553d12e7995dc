//! Shell. `ringkv completions`: prints a completion script for a shell.

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use crate::Cli;
use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// Print a completion script for a shell
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

const EXAMPLES: &str = "\
Examples:
  source <(ringkv completions bash)        in ~/.bashrc
  source <(ringkv completions zsh)         in ~/.zshrc, after compinit
  ringkv completions fish | source         in ~/.config/fish/config.fish";

pub(crate) fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    // The generator panics if a write fails, so it must not write to a pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "ringkv", &mut script);
    Terminal::print(&String::from_utf8_lossy(&script));
    Ok(())
}
