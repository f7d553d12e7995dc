//! Shell. Sets up logging to standard error, filtered by `RUST_LOG`.

use std::fmt;

use clap::{Args, ValueEnum};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::failure::Failure;
use crate::output::json_log;
use crate::output::terminal::Terminal;

/// The default filter for shards and routers. The block module of lsm-tree is silenced because it
/// logs every read of a corrupt block; the store reports those errors with a rate limit.
pub(crate) const FILTER: &str = "info,lsm_tree=warn,lsm_tree::table::block=off,hyper=warn";

/// The logging options of servers.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct LogOptions {
    /// Format of the log: text, or json for one object on each line [env: RINGKV_LOG_FORMAT]
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    #[arg(ignore_case = true, hide_possible_values = true)]
    log_format: Format,
}

impl LogOptions {
    /// Prints a warning in this format, before the logger has started.
    pub(crate) fn warn(self, warning: &str) {
        match self.log_format {
            Format::Text => Terminal::new().eprintln(&format!("warning: {warning}")),
            Format::Json => json_log::write_message(tracing::Level::WARN, warning),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Format {
    #[default]
    Text,
    Json,
}

/// Installs the global logger, and returns the terminal that it shares with other messages. The
/// filter `default` applies unless `RUST_LOG` has a level for all modules.
pub(crate) fn start(default: &str, options: LogOptions) -> Result<Terminal, Failure> {
    let json = matches!(options.log_format, Format::Json).then(json_log::enable);
    let terminal = Terminal::new();
    let given = std::env::var(EnvFilter::DEFAULT_ENV).unwrap_or_default();
    // lsm-tree warns about its small block cache, although the engine reads through its own.
    // Only a directive that names the audit log turns it off.
    let directives =
        format!("lsm_tree::tree=error,audit=info,{}", complete_filter(&given, default));
    let filter = EnvFilter::try_new(directives).map_err(|error| {
        let what = "is not a valid log filter (example: info,kvnode=debug)";
        Failure::usage(format!("RUST_LOG={given:?} {what}: {error}"))
    })?;
    let registry = tracing_subscriber::registry().with(filter);
    if let Some(json) = json {
        registry.with(json).init();
        return Ok(terminal);
    }
    let writer = terminal.clone();
    let text = tracing_subscriber::fmt::layer()
        .fmt_fields(EscapedFields)
        .with_writer(move || writer.clone())
        .with_ansi(terminal.is_interactive())
        .with_target(false)
        // Drop lines that cannot be written, for example to a full disk. Otherwise the logger
        // reports the failure on standard error, and panics if that write fails too.
        .log_internal_errors(false);
    registry.with(text).init();
    Ok(terminal)
}

/// The option that makes a child process log in the format of this one.
pub(crate) fn child_option() -> Option<&'static str> {
    json_log::is_enabled().then_some("--log-format=json")
}

/// Translates level names, and adds `default` to a filter that names only modules. `EnvFilter`
/// takes any unknown word for a module, so a misspelled level would otherwise hide all errors.
fn complete_filter(given: &str, default: &str) -> String {
    let directives = given.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let mut directives: Vec<String> = directives
        .map(|directive| match directive.rsplit_once('=') {
            Some((module, level)) => format!("{module}={}", standard_level(level)),
            None => standard_level(directive).to_owned(),
        })
        .collect();
    if !directives.iter().any(|directive| directive.parse::<LevelFilter>().is_ok()) {
        directives.insert(0, default.to_owned());
    }
    directives.join(",")
}

/// Translates the level names of Redis and other servers, and returns any other word unchanged.
fn standard_level(word: &str) -> &str {
    match word.to_ascii_lowercase().as_str() {
        "verbose" => "debug",
        "notice" => "info",
        "warning" => "warn",
        "critical" | "fatal" => "error",
        "nothing" | "none" => "off",
        _ => word,
    }
}

/// Escapes control characters, so that a client's text can neither forge a log line nor control
/// the terminal.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        text.chars().try_for_each(|c| match c.is_control() {
            true => write!(writer, "{}", c.escape_default()),
            false => writer.write_char(c),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::complete_filter;

    #[test]
    fn only_a_level_for_all_modules_replaces_the_default_filter() {
        for (given, expected) in [
            ("", "info"),
            ("off", "off"),
            ("WARNING", "warn"),
            ("notice, router=verbose,", "info,router=debug"),
            ("kvnode=debug", "info,kvnode=debug"),
            ("wran", "info,wran"),
        ] {
            assert_eq!(complete_filter(given, "info"), expected, "{given}");
        }
    }
}
