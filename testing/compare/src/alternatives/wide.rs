//! Shell. The wide benchmark: the CPU time of every command, of HTTP and of the tools that move
//! data, beside Valkey and Kvrocks. The cases are in `wide/cases.txt`.

mod client;
mod rows;
mod server;
mod table;
mod template;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use regex::Regex;

use super::{COMMAND_TIMEOUT, Report, Setup};
use crate::processes::{command, cpu_seconds_of_children, output_of};
use crate::redis_client::is_responding;
use rows::Row;
use server::{Cache, Server};
use table::{Case, Files, Line};

/// The programs that this benchmark needs, each with its Debian package.
pub(super) const PROGRAMS: [(&str, &str); 2] =
    [("setpriv", "util-linux"), ("taskset", "util-linux")];
const TOOL_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Default, Args)]
pub(crate) struct WideBenchmark {
    /// Only the cases whose names match this regular expression, such as '^hashes:' or 'ZADD|ZREM'
    #[arg(long, value_name = "PATTERN")]
    only: Option<Regex>,
    /// Also write the results to this file
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

impl WideBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let is_selected = |name: &String| self.only.as_ref().is_none_or(|it| it.is_match(name));
        let mut lines = table::lines()?;
        let n_cases = |line: &Line<'_>| match line {
            Line::Case(case) => usize::from(is_selected(&case.name)),
            Line::Files(files) => {
                files.names.len() * usize::from(files.names.iter().any(is_selected))
            }
            _ => 0,
        };
        lines.retain(|line| !matches!(line, Line::Case(_) | Line::Files(_)) || n_cases(line) > 0);
        let n_cases = lines.iter().map(n_cases).sum();
        anyhow::ensure!(
            n_cases > 0,
            "no case matches --only; the names are like 'hashes: HLEN hash'"
        );
        let csv = self.csv.as_ref().map(|path| {
            csv::Writer::from_path(path)
                .with_context(|| format!("cannot create {}", path.display()))
        });
        let csv = csv.transpose()?;
        use_one_cpu()?;

        let mut run = Run { setup, n_cases, rows: Vec::new(), failures: Vec::new() };
        let result = run.cases(&lines).and_then(|()| run.files(&lines));
        let Run { mut rows, failures, .. } = run;
        rows::sort(&mut rows);
        println!("\n{}", rows::table(&rows));
        report.figures.extend(rows::goals(&rows));
        report.failures.extend(failures);
        if let Some(mut csv) = csv {
            rows.iter().try_for_each(|row| csv.serialize(row))?;
            csv.flush()?;
        }
        result
    }
}

/// Confines this thread and its future children to one CPU. With idle CPUs, a router polls for the
/// next request, which would count as the cost of every case that is not pipelined.
fn use_one_cpu() -> anyhow::Result<()> {
    let status = fs::read_to_string("/proc/self/status")?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let cpu =
        allowed.and_then(|it| it.trim().rsplit([',', '-']).next()).context("no CPU is listed")?;
    let pid = std::process::id().to_string();
    output_of(command("taskset", COMMAND_TIMEOUT).args(["--cpu-list", "--pid", cpu, &pid]))
        .map(drop)
}

struct Run<'a> {
    setup: &'a Setup<'a>,
    n_cases: usize,
    rows: Vec<Row>,
    failures: Vec<String>,
}

impl Run<'_> {
    fn announce(&self, name: &str) {
        let number = self.rows.len() + self.failures.len() + 1;
        eprintln!("[{number}/{}] {name}", self.n_cases);
    }

    /// Runs the lines up to the last case.
    fn cases(&mut self, lines: &[Line<'_>]) -> anyhow::Result<()> {
        let Some(last) = lines.iter().rposition(|line| matches!(line, Line::Case(_))) else {
            return Ok(());
        };
        let Setup { program, directory, .. } = *self.setup;
        let mut servers = [
            Server::ringkv(program, directory, Cache::Default)?,
            Server::valkey(directory)?,
            Server::kvrocks(directory, Cache::Default)?,
        ];
        eprintln!("loading the data");
        for line in &lines[..=last] {
            match line {
                Line::Word(name, text) => {
                    let text = text.replace("\\n", "\n");
                    servers.iter_mut().for_each(|it| it.words.set(name, text.clone().into_bytes()));
                }
                Line::Save(name, commands) => {
                    let saved = on_each(&mut servers, |server| {
                        let reply = server.connect()?.run(commands, 0..1)?.pop();
                        server.words.set(name, reply.context("no reply")?);
                        Ok(())
                    })?;
                    saved.0.context(commands.to_string())?;
                }
                Line::Load(count, commands) => {
                    let loaded = on_each(&mut servers, |it| it.connect()?.load(commands, *count))?;
                    loaded.0.context(commands.to_string())?;
                }
                Line::Restart => {
                    let [ringkv, valkey, kvrocks] = servers;
                    let words = [ringkv, kvrocks].map(|stopped| stopped.words);
                    let mut ringkv = Server::ringkv(program, directory, Cache::Small)?;
                    let mut kvrocks = Server::kvrocks(directory, Cache::Small)?;
                    [ringkv.words, kvrocks.words] = words;
                    servers = [ringkv, valkey, kvrocks];
                }
                Line::Case(case) => self.case(&mut servers, case)?,
                Line::Untimed(_) | Line::Files(_) => {}
            }
        }
        Ok(())
    }

    fn case(&mut self, servers: &mut [Server; 3], case: &Case<'_>) -> anyhow::Result<()> {
        self.announce(&case.name);
        match on_each(servers, |server| server.measure(case))? {
            (Ok(ringkv_us), [valkey_us, kvrocks_us]) => {
                let (case, one_key) = (case.name.clone(), case.has_one_key());
                self.rows.push(Row { case, one_key, ringkv_us, valkey_us, kvrocks_us });
            }
            (Err(error), _) => self.failures.push(format!("{}: {error:#}", case.name)),
        }
        Ok(())
    }

    fn files(&mut self, lines: &[Line<'_>]) -> anyhow::Result<()> {
        for line in lines {
            let Line::Files(files) = line else { continue };
            self.announce(&files.names[0]);
            let directory = tempfile::tempdir_in(self.setup.directory)?;
            match move_data(self.setup.program, directory.path(), files) {
                Ok(rows) => self.rows.extend(rows),
                Err(error) => self.failures.push(format!("{}: {error:#}", files.names[0])),
            }
        }
        Ok(())
    }
}

/// Returns the result of ringkv, and those of the peers that succeed. They lack some commands.
///
/// # Errors
/// Fails if a server no longer responds.
fn on_each<T>(
    [ringkv, valkey, kvrocks]: &mut [Server; 3],
    work: impl Fn(&mut Server) -> anyhow::Result<T>,
) -> anyhow::Result<(anyhow::Result<T>, [Option<T>; 2])> {
    let run = |name: &str, server: &mut Server| {
        let result = work(server);
        if let Err(error) = &result {
            eprintln!("  {name}: {:.100}", format!("{error:#}"));
            anyhow::ensure!(
                is_responding(server.running.port()),
                "{name} no longer responds: {error:#}"
            );
        }
        Ok(result)
    };
    Ok((run("ringkv", ringkv)?, [run("Valkey", valkey)?.ok(), run("Kvrocks", kvrocks)?.ok()]))
}

/// Times the command line and the cluster together. Valkey loads or saves an RDB file instead.
fn move_data(program: &Path, directory: &Path, files: &Files<'_>) -> anyhow::Result<Vec<Row>> {
    let timed = |server: &mut Server, work: &str| {
        let before = server.settle()? + cpu_seconds_of_children()?;
        match server.running.cluster() {
            Some(cluster) => {
                let mut tool = command(program, TOOL_TIMEOUT);
                tool.current_dir(directory).args(work.split(' ')).args(["--url", &cluster.url]);
                output_of(&mut tool)?;
            }
            None => server.connect()?.load(work, 1)?,
        }
        let seconds = server.settle()? + cpu_seconds_of_children()? - before;
        anyhow::Ok(seconds * 1e6 / files.n_items as f64)
    };
    let mut valkey = Server::valkey(directory)?;
    valkey.connect()?.load(files.commands, files.n_repetitions)?;
    let saving = timed(&mut valkey, "SAVE")?;
    valkey.connect()?.load("FLUSHALL", 1)?;
    let loading = timed(&mut valkey, "DEBUG RELOAD NOSAVE")?;
    let mut first = Server::ringkv(program, &directory.join("first"), Cache::Default)?;
    let mut second = Server::ringkv(program, &directory.join("second"), Cache::Default)?;
    let times = [
        (timed(&mut first, "import valkey/dump.rdb")?, loading),
        (timed(&mut first, "export exported.rdb")?, saving),
        (timed(&mut first, "backup backups")?, saving),
        (timed(&mut second, "restore backups")?, loading),
    ];
    let rows = files.names.iter().zip(times).map(|(name, (ringkv_us, valkey_us))| Row {
        case: name.clone(),
        one_key: false,
        ringkv_us,
        valkey_us: Some(valkey_us),
        kvrocks_us: None,
    });
    Ok(rows.collect())
}
