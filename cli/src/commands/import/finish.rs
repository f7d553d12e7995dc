//! Shell. `ringkv import --finish`, and the pause of the source's writers.

use std::time::Duration;

use bulk::{Cluster, Progress};
use import::{Finish, Options, Pause, SourceUrl, Summary};

use super::{ImportArgs, warn};
use crate::failure::Failure;
use crate::output::humanize::duration;
use crate::output::transfer_progress::with_progress;

const TIMEOUT_SECONDS: u64 = 60;

pub(super) fn source_to_pause(args: &ImportArgs) -> Result<Option<SourceUrl>, Failure> {
    if args.finish && args.pause_source.is_none() && args.source_password_file.is_some() {
        return Err(Failure::usage("with --finish, --source-password-file needs --pause-source"));
    }
    args.pause_source.as_deref().map(str::parse).transpose().map_err(Failure::usage)
}

/// Cuts over. If that has paused `source`, also returns how long it stays paused.
pub(super) async fn run(
    args: &ImportArgs,
    source: Option<&SourceUrl>,
    options: &Options,
    cluster: &Cluster,
    progress: &Progress,
) -> Result<(Summary, Option<Duration>), Failure> {
    let hold = args.pause_seconds.map(Duration::from_secs);
    let pause = match source {
        Some(url) => Some(Pause::connect(url, options, hold).await?),
        None => None,
    };
    let limit = Duration::from_secs(args.timeout_seconds.unwrap_or(TIMEOUT_SECONDS));
    let mut finish = Finish::new(cluster, limit, args.allow_differences, pause);
    let result = cut_over(&mut finish, progress).await;
    let pause_left = finish.end_pause().await.unwrap_or_else(|error| {
        warn(&format!("the source may stay paused, so run CLIENT UNPAUSE there: {error}"));
        None
    });
    match pause_left.filter(|_| result.is_err()) {
        Some(Duration::ZERO) => warn("the source's writers are no longer paused"),
        Some(left) => warn(&format!("the source's writers stay paused for {}", duration(left))),
        None => {}
    }
    Ok((result?, pause_left))
}

async fn cut_over(finish: &mut Finish<'_>, progress: &Progress) -> Result<Summary, Failure> {
    loop {
        let summary = with_progress(progress, Box::pin(finish.prepare(progress))).await?;
        // The signal handlers stay installed, so Ctrl-C cannot hide the outcome of this step.
        if finish.commit().await? {
            return Ok(summary);
        }
    }
}

/// What to do about a pause that outlasts the cut-over by `left`.
pub(super) fn describe_pause(left: Duration) -> String {
    if left.is_zero() {
        return "the source accepts writes again, and they are no longer copied".to_owned();
    }
    format!(
        "all writers of the source stay paused for {}; before that ends, disconnect those that \
         have moved, or the source will accept their waiting writes; CLIENT UNPAUSE ends it",
        duration(left)
    )
}
