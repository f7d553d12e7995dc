//! Shell. One benchmark client: sends requests, reads replies and reconnects after a failure.
//!
//! An open loop (`--rate`) sends on a fixed schedule. A closed loop waits for its replies first.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use shard_api::Secret;
use shell::clock::{Clock, SystemClock};

use crate::connection::Connection;
use crate::pacer::Pacer;
use crate::plan::Plan;
use crate::progress::{Phase, Progress};
use crate::schedule::PhasePlan;
use crate::tally::Tally;
use crate::values::ValuePool;
use crate::workload::Workload;

const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// The error kind for open-loop requests that could not be sent before the deadline.
const NOT_SENT: &str = "not-sent";

/// The state that all clients of a run share.
pub(crate) struct Run {
    pub(crate) plan: Plan,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) password: Option<Secret>,
    pub(crate) clock: SystemClock,
    pub(crate) progress: Arc<Progress>,
    pub(crate) pool: Arc<ValuePool>,
    /// Uniquely identifies the run.
    pub(crate) id: u64,
}

impl Run {
    async fn connect(&self) -> io::Result<Connection> {
        Connection::open(&self.plan, &self.addresses, self.password.as_ref()).await
    }
}

pub(crate) struct Client {
    index: u32,
    run: Arc<Run>,
    workload: Workload,
    connection: Connection,
    out: BytesMut,
    /// The start of the current phase, from which all times are measured.
    phase_start: Duration,
}

impl Client {
    /// Connects the client with the given index.
    pub(crate) async fn connect(run: &Arc<Run>, index: u32) -> io::Result<Self> {
        let workload = Workload::new(&run.plan, index, Arc::clone(&run.pool), run.id);
        let connection = run.connect().await?;
        let (run, out, phase_start) = (Arc::clone(run), BytesMut::new(), Duration::ZERO);
        Ok(Self { index, run, workload, connection, out, phase_start })
    }

    /// Runs this client's share of a phase that starts at the given time.
    ///
    /// # Errors
    /// Fails if the target stays unreachable for longer than the connect timeout.
    pub(crate) async fn run_phase(
        &mut self,
        phase: Phase,
        phase_start: Duration,
        tally: &RefCell<Tally>,
    ) -> io::Result<()> {
        self.phase_start = phase_start;
        tokio::time::sleep(phase_start.saturating_sub(self.run.clock.monotonic())).await;
        let phase_plan =
            PhasePlan::new(&self.run.plan, phase, self.index, self.workload.n_preload_keys());
        let pacer = phase_plan.schedule.map(|schedule| {
            let first = schedule.scheduled_at(0).saturating_sub(self.now());
            Pacer::new(first, schedule.period())
        });
        let mut pacer = pacer.transpose()?;
        let mut sent = 0;
        loop {
            let now = self.now();
            let n_due = phase_plan.n_due(now, sent, self.workload.in_flight());
            for number in sent..n_due {
                match phase_plan.schedule {
                    _ if phase == Phase::Preloading => {
                        self.workload.push_preload(&mut self.out, number);
                    }
                    Some(schedule) => {
                        self.workload.push(&mut self.out, schedule.scheduled_at(number));
                    }
                    None => self.workload.push(&mut self.out, now),
                }
            }
            sent = n_due;
            let in_flight = self.workload.in_flight();
            if phase_plan.is_over(now, sent, in_flight) {
                break;
            }
            let pacer = pacer.as_mut().filter(|_| phase_plan.may_send(sent, in_flight));
            if let Err(error) = self.exchange(pacer, tally).await {
                self.reconnect(error, phase_plan.end, tally).await?;
            }
        }
        // Requests that were not sent or got no reply before the deadline count as errors.
        let (now, mut tally) = (self.now(), tally.borrow_mut());
        self.workload.fail_in_flight(now, &mut tally);
        if phase_plan.schedule.is_some() && sent < phase_plan.requests {
            tally.record_error(NOT_SENT, phase_plan.requests - sent, now);
        }
        Ok(())
    }

    /// Flushes buffered requests, then waits for a reply or for the next scheduled send. `pacer` is
    /// set only in an open loop that is allowed to send more.
    #[inline]
    async fn exchange(
        &mut self,
        pacer: Option<&mut Pacer>,
        tally: &RefCell<Tally>,
    ) -> io::Result<()> {
        if !self.out.is_empty() {
            self.flush(tally).await?;
        }
        let next_tick = async {
            match pacer {
                Some(pacer) => pacer.tick().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            filled = self.connection.fill() => filled?,
            ticked = next_tick => return ticked,
        }
        self.process_replies(tally)
    }

    #[inline]
    async fn flush(&mut self, tally: &RefCell<Tally>) -> io::Result<()> {
        // An open loop measures from the scheduled time, even if the request is sent late.
        let mut start = Duration::ZERO;
        if self.run.plan.rate.is_none() {
            start = self.now();
            self.workload.mark_sent(start);
        }
        tally.borrow_mut().record_send(start, self.out.len());
        let mut sent = 0;
        while !self.connection.write(&self.out, &mut sent).await? {
            self.process_replies(tally)?;
        }
        self.out.clear();
        Ok(())
    }

    /// Processes all replies received so far.
    #[inline]
    fn process_replies(&mut self, tally: &RefCell<Tally>) -> io::Result<()> {
        let (now, mut tally) = (self.now(), tally.borrow_mut());
        let mut replies = 0;
        while let Some(reply) = self.connection.next_reply()? {
            self.workload.on_reply(&reply, now, &mut tally).map_err(io::Error::other)?;
            replies += 1;
        }
        self.run.progress.add(replies);
        Ok(())
    }

    /// Counts the in-flight requests as errors and tries to reconnect until `end`.
    async fn reconnect(
        &mut self,
        mut error: io::Error,
        end: Duration,
        tally: &RefCell<Tally>,
    ) -> io::Result<()> {
        let lost_at = self.now();
        self.out.clear();
        self.run.progress.add(self.workload.in_flight());
        self.workload.fail_in_flight(lost_at, &mut tally.borrow_mut());
        while self.now() <= end {
            if self.now().saturating_sub(lost_at) > self.run.plan.connect_timeout
                || error.kind() == io::ErrorKind::PermissionDenied
            {
                return Err(error);
            }
            match self.run.connect().await {
                Ok(connection) => {
                    self.connection = connection;
                    break;
                }
                Err(another) => error = another,
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        Ok(())
    }

    /// Time since the start of the phase.
    #[inline]
    fn now(&self) -> Duration {
        self.run.clock.monotonic().saturating_sub(self.phase_start)
    }
}
