//! Shell. Gives a JSON path that searches its document the time limit and the penalties of a
//! script, because it can take as long as one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::CommandError;
use resp::commands::Id;
use resp::redis::Reply;
use router_protocol::RequestContext;

use super::{Source, Supervisor};
use crate::call::Call;
use crate::time_limit::{PathLimit, TimeLimit};

impl Call<'_> {
    /// The first JSON path that may have a wildcard, a descent, a list or a filter.
    #[inline]
    pub fn searching_path(self) -> Option<Bytes> {
        if self.spec.is_json() { find_searching_path(self) } else { None }
    }
}

fn find_searching_path(Call { command, spec, .. }: Call<'_>) -> Option<Bytes> {
    let n_args = command.len();
    let (positions, step) = match spec.id {
        Id::JsonGet => (2..n_args, 1),
        Id::JsonMSet => (2..n_args, 3),
        Id::JsonMGet => (n_args - 1..n_args, 1),
        Id::JsonDebug => (3..4, 1),
        Id::JsonStrAppend if n_args == 3 => return None,
        _ => (2..3, 1),
    };
    let searches = |path: &[u8]| {
        path.iter().any(|byte| b"*,?".contains(byte)) || path.array_windows().any(|it| it == b"..")
    };
    command.arg_bytes(positions.step_by(step).find(|at| command.arg(*at).is_some_and(searches))?)
}

impl Supervisor {
    /// Runs a command with a [searching path](Call::searching_path) for at most `max_time`. `run`
    /// must check the [`TimeLimit`] of its keyspace, which `time_limit` returns.
    pub fn run_path<K>(
        &self,
        context: RequestContext,
        path: Bytes,
        max_time: Duration,
        keyspace: &mut K,
        time_limit: impl Fn(&mut K) -> &mut TimeLimit,
        run: impl FnOnce(&mut K) -> Result<Reply, CommandError>,
    ) -> Result<Reply, CommandError> {
        let progress = Arc::default();
        let running = self.start_script(context, Source::Path(path), &progress)?;
        let own_limit = running.short_limit.unwrap_or(max_time).min(max_time);
        time_limit(keyspace).path = Some(PathLimit::new(own_limit, Arc::clone(&progress)));
        let result = run(keyspace);
        time_limit(keyspace).path = None;
        result.map_err(|error| match error {
            CommandError::Limit(_) => running.abort(error, progress.used(), max_time),
            error => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use resp::Command;
    use resp::commands::lookup;

    use super::*;

    #[test]
    fn only_paths_are_examined_and_not_keys_or_values() {
        for (line, expected) in [
            ("JSON.GET * $.a[0] .b[1:2]", None),
            ("JSON.GET k $.a $..b", Some("$..b")),
            ("JSON.SET k $[?@] 1", Some("$[?@]")),
            ("JSON.SET k $ [1,2]", None),
            ("JSON.MSET k $ [1,2] * $[0,1] 1", Some("$[0,1]")),
            ("JSON.MGET k * $.*", Some("$.*")),
            ("JSON.DEBUG MEMORY * $.*", Some("$.*")),
            ("JSON.STRAPPEND k \"*\"", None),
            ("JSON.CLEAR k", None),
            ("SET k *", None),
        ] {
            let command = &Command::new(&Vec::from_iter(line.split(' ')));
            let call = Call { command, spec: lookup(command.name()).unwrap(), keys: &[] };
            assert_eq!(call.searching_path(), expected.map(Bytes::from), "{line}");
        }
    }
}
