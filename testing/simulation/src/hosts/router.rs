//! Shell. Runs the real router on a simulated host.

use std::rc::Rc;

use router::{Config, PipelineOrder, Source};
use shard_api::{NoPassword, UsersFile};
use shell::simulation::Process;
use tokio::task::LocalSet;

use super::{HTTP_PORT, RESP_PORT, any, directory, discovery};
use crate::plan::{Host, Workload};
use crate::shared::Shared;

/// Runs the router until the simulation crashes the host.
pub(crate) async fn run(shared: Rc<Shared>, number: usize) -> turmoil::Result {
    let name = Host::Router(number).name();
    let url = if shared.plan.is_replicated { discovery::start(&shared)? } else { directory::URL };
    let source = Source::Coordinator(url.to_owned());
    let mut config = Config::new(any(RESP_PORT), any(HTTP_PORT), source);
    config.threads = shared.plan.workers[number];
    if shared.plan.orders_per_key {
        config.options.pipeline_order = PipelineOrder::PerKey;
    }
    if shared.workload == Workload::Users {
        // Stored users need a users file. With this one, the other clients need not log in.
        let path = shared.new_dir(&name)?.join("users");
        std::fs::write(&path, "user default on nopass ~* &* +@all")?;
        config.users = Some(UsersFile::open(path, NoPassword::Allowed)?);
    }
    shared.log(&format!("{name} starts with {} workers", config.threads));
    let process = Process::new(&name, turmoil::lookup(name.as_str()));
    shared.routers.borrow_mut().insert(number, process.clone());
    // The tasks of a `LocalSet` run only while it is polled, so they all freeze with the process.
    process.adopt(Box::pin(LocalSet::new().run_until(router::simulated::run(config)))).await?;
    Err(format!("{name} exited unexpectedly").into())
}
