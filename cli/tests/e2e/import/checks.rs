//! What a check finds besides keys that do not fit.

use anyhow::{Result, ensure};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;
use serde_json::json;

use super::{import_of, run, target};

#[test]
fn missing_commands_cause_warnings_but_no_failure() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        run(&mut source, "HSET a b c; SWAPDB 1 2; SWAPDB 1 2; MEMORY PURGE").await?;
        let warnings = import_of(&server).url(&cluster).json().await?["warnings"].to_string();
        ensure!(warnings.contains("SWAPDB, which the source has run 2 times"), "{warnings}");

        // The statistics now include the importer's own commands.
        let check = import_of(&server).arg("--check");
        assert_eq!(
            check.json().await?["missing_commands"],
            json!({"memory|purge": 1, "swapdb": 2})
        );
        let output = check.output().await?;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("MEMORY PURGE"), "{output:?}");
        ensure!(output.stdout.starts_with(b"the data fits"), "{output:?}");
        run(&mut source, "CONFIG RESETSTAT").await?;
        ensure!(check.output().await?.stdout.starts_with(b"everything fits"));
        Ok(())
    })
}
