//! Shell. A machine that runs a real host and its replicas. It plays the part of the operating
//! system: it starts, re-executes, freezes and kills their processes.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

use anyhow::Context as _;
use kvnode::simulated::{Exit, Launch, ReplicaProbe, launches, run_host};
use kvnode::{Config, ReplicaConfig};
use shell::simulation::Process;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_local};

type Configure = Box<dyn Fn(&mut Config, &mut ReplicaConfig)>;

/// Outlives the crashes of its turmoil host.
pub(crate) struct Machine {
    config: Config,
    address: IpAddr,
    host: RefCell<Option<Process>>,
    replicas: RefCell<Vec<Rc<ReplicaProbe>>>,
    configure: RefCell<Configure>,
    stop: Notify,
}

impl Machine {
    /// `config` is that of the host, and the basis for those of its replicas.
    pub(crate) fn new(config: Config, address: IpAddr) -> Rc<Self> {
        Rc::new(Self {
            config,
            address,
            host: RefCell::default(),
            replicas: RefCell::default(),
            configure: RefCell::new(Box::new(|_, _| ())),
            stop: Notify::new(),
        })
    }

    /// Adjusts the settings of each replica that the host starts from now on.
    pub(crate) fn configure_replicas(
        &self,
        configure: impl Fn(&mut Config, &mut ReplicaConfig) + 'static,
    ) {
        *self.configure.borrow_mut() = Box::new(configure);
    }

    /// Runs until the simulation crashes the turmoil host, or a process fails.
    pub(crate) async fn run(self: Rc<Self>) -> turmoil::Result {
        let mut launches = launches(&self.config.name);
        let mut host = spawn_local(Rc::clone(&self).keep_host_running());
        let mut replicas = JoinSet::new();
        loop {
            tokio::select! {
                Some(launch) = launches.recv() => {
                    replicas.spawn_local(Rc::clone(&self).run_replica(launch));
                }
                Some(ended) = replicas.join_next() => ended?.map_err(|it| format!("{it:#}"))?,
                failed = &mut host => match failed?? {},
            }
        }
    }

    /// The replicas whose processes are alive.
    pub(crate) fn replicas(&self) -> Vec<Rc<ReplicaProbe>> {
        let mut replicas = self.replicas.borrow_mut();
        replicas.retain(|replica| replica.is_alive());
        replicas.clone()
    }

    /// Kills all processes. Call it just before crashing the turmoil host.
    pub(crate) fn kill(&self) {
        self.signal_all(Process::kill, ReplicaProbe::kill);
    }

    pub(crate) fn freeze(&self) {
        self.signal_all(Process::freeze, ReplicaProbe::freeze);
    }

    pub(crate) fn thaw(&self) {
        self.signal_all(Process::thaw, ReplicaProbe::thaw);
    }

    /// Shuts the host down gracefully and starts it again, as a rolling update does.
    pub(crate) fn stop(&self) {
        self.stop.notify_waiters();
    }

    fn signal_all(&self, to_host: fn(&Process), to_replica: fn(&ReplicaProbe)) {
        self.host.borrow().iter().for_each(to_host);
        self.replicas().iter().for_each(|replica| to_replica(replica));
    }

    async fn keep_host_running(self: Rc<Self>) -> anyhow::Result<!> {
        loop {
            let process = Process::new(&self.config.name, self.address);
            self.host.replace(Some(process.clone()));
            process.clone().adopt(Box::pin(run_host(&self.config, self.stop.notified()))).await?;
            process.kill();
            process.exited().await;
        }
    }

    async fn run_replica(self: Rc<Self>, launch: Launch) -> anyhow::Result<()> {
        let Launch { mut config, mut replication, stop, kill, exited } = launch;
        self.configure.borrow()(&mut config, &mut replication);
        loop {
            let replica =
                ReplicaProbe::start(&config, replication.clone(), self.address, stop.clone());
            self.replicas.borrow_mut().push(Rc::clone(&replica));
            let exit = tokio::select! {
                exit = replica.wait() => exit,
                () = kill.cancelled() => {
                    replica.kill();
                    replica.wait().await
                }
            };
            let exit = exit.with_context(|| format!("{} on {}", replica.shard, replica.host))?;
            if exit != Some(Exit::Restart) {
                let _ = exited.send(exit);
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use shell::clock::since_boot;
    use shell::simulation::set_clock_drift;
    use tokio::sync::mpsc::error::TryRecvError;
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_spawned_task_drifts_freezes_and_dies_with_its_process() -> turmoil::Result {
        let mut sim = turmoil::Builder::new().build();
        let process = Process::new("replica", sim.lookup("machine"));
        set_clock_drift(process.machine(), 500_000, Duration::ZERO);
        sim.client("machine", async move {
            let (sender, mut readings) = unbounded_channel();
            let report = async move {
                while sender.send(since_boot().as_secs()).is_ok() {
                    sleep(SECOND).await;
                }
            };
            process.clone().adopt(Box::pin(async { drop(shell::task::spawn(report)) })).await;
            assert_eq!(readings.recv().await, Some(0));

            process.freeze();
            sleep(4 * SECOND).await;
            assert_eq!(readings.try_recv(), Err(TryRecvError::Empty));
            process.thaw();
            assert_eq!(readings.recv().await, Some(6));

            process.freeze();
            process.kill();
            process.thaw();
            process.exited().await;
            assert_eq!(readings.try_recv(), Err(TryRecvError::Disconnected));
            Ok(())
        });
        sim.run()
    }
}
