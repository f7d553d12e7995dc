//! Shell. A simulated client of the users workload. It creates a stored user, logs in on every
//! router, and revokes the user. Meanwhile, it keeps using another one that stays valid.

use std::time::Duration;

use futures_util::future::join_all;
use judge::client_error::ErrorKind;
use resp::Value;
use tokio::time::sleep;

use super::connection::Connection;
use super::database::DatabaseClient;
use super::session::Outcome;
use super::{RESP_PORT, below};
use crate::collection::words;
use crate::coverage::Situation;
use crate::shared::{Phase, Shared};
use crate::violation::require;

const PASSWORD: &str = "a-password-that-only-the-simulation-uses";
/// The longest time between a user's logins and its revocation.
const MAX_LIFETIME_MS: usize = 4_000;
const MAX_THINK_MS: usize = 400;
/// An outage of this length must log nobody out.
const SHORT_OUTAGE: Duration = Duration::from_secs(5);
/// A command that a router runs by itself, even if it is cut off, and one that needs a shard.
const COMMANDS: [[&str; 2]; 2] = [["ECHO", "text"], ["GET", "absent"]];

/// Runs the workload. Fails if it finds a violation.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    tokio::try_join!(revoke_users(shared, number), keep_user(shared, number))?;
    Ok(())
}

async fn revoke_users(shared: &Shared, number: usize) -> anyhow::Result<()> {
    while shared.phase.get() == Phase::Workload {
        let user = create_user(shared, number).await?;
        let routers = 0..shared.plan.routers;
        let logins = routers.clone().map(|router| log_in(shared, router, &user));
        let connections = join_all(logins).await;
        sleep(Duration::from_millis(below(MAX_LIFETIME_MS) as u64)).await;
        let revocation = match below(3) {
            0 => format!("ACL DELUSER {user}"),
            1 => format!("ACL SETUSER {user} off"),
            _ => format!("ACL SETUSER {user} -@all"),
        };
        while !administer(shared, number, &revocation).await? {}
        if connections.iter().all(Option::is_some) {
            shared.coverage.count(Situation::UserRevoked);
            if shared.router_outage.borrow().as_ref().is_some_and(|it| it.contains(&now())) {
                shared.coverage.count(Situation::RevokedDuringRouterOutage);
            }
        }
        let attempts = routers.zip(connections).map(async |(router, open)| {
            let through_new = async { is_served(log_in(shared, router, &user).await).await };
            tokio::join!(is_served(open), through_new)
        });
        for (router, (on_open, on_new)) in join_all(attempts).await.into_iter().enumerate() {
            require!(
                !on_open && !on_new,
                RevokedEverywhere,
                "router-{router} has run a command after {revocation}, on {} connection",
                if on_open { "an open" } else { "a new" }
            );
        }
    }
    Ok(())
}

/// Whether any command succeeds on this connection.
async fn is_served(connection: Option<Connection>) -> bool {
    let Some(mut connection) = connection else { return false };
    for command in COMMANDS {
        match connection.call(&command).await {
            Ok(Value::Error(_)) => {}
            outcome => return outcome.is_ok(),
        }
    }
    false
}

/// Uses a valid user through one router.
async fn keep_user(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let (user, router) = (create_user(shared, number).await?, number % shared.plan.routers);
    let mut connection = None;
    let mut n_failovers = 0;
    while shared.phase.get() == Phase::Workload {
        think().await;
        let Some(open) = &mut connection else {
            connection = log_in(shared, router, &user).await;
            n_failovers = shared.coverage.count_of(Situation::Failover);
            continue;
        };
        let failure = match open.call(&COMMANDS[below(COMMANDS.len())]).await {
            Ok(Value::Error(error)) => {
                let error = String::from_utf8_lossy(&error).into_owned();
                let kind = ErrorKind::from_reply(&error);
                if kind.is_refusal() || kind == ErrorKind::OutcomeUnknown {
                    continue;
                }
                error
            }
            Ok(_) => {
                let n_now = shared.coverage.count_of(Situation::Failover);
                if std::mem::replace(&mut n_failovers, n_now) < n_now {
                    shared.coverage.count(Situation::LoginOutlastedFailover);
                }
                continue;
            }
            Err(error) => error.to_string(),
        };
        connection = None;
        // Until the long outage, the only faults are short failovers.
        let outage = shared.router_outage.borrow().clone();
        require!(
            outage.is_some_and(|it| now() > it.start + SHORT_OUTAGE),
            NoNeedlessLogout,
            "router-{router} has logged {user} out: {failure}"
        );
    }
    Ok(())
}

/// Returns the name of a new user who may do anything. Each attempt has a name of its own, because
/// one that has timed out could take effect after the revocation.
async fn create_user(shared: &Shared, number: usize) -> anyhow::Result<String> {
    loop {
        let user = format!("user-{}", shared.history.borrow_mut().new_value());
        let creation = format!("ACL SETUSER {user} on >{PASSWORD} ~* +@all");
        if administer(shared, number, &creation).await? {
            return Ok(user);
        }
    }
}

/// Sends a command through a random router. Returns whether it was acknowledged.
async fn administer(shared: &Shared, number: usize, command: &str) -> anyhow::Result<bool> {
    think().await;
    let outcome = DatabaseClient::new(shared, number, 0).call(&[words(command)]).await?;
    let is_acknowledged = matches!(outcome, Outcome::Done(_));
    shared.log(&format!("client-{number} {command} is acknowledged: {is_acknowledged}"));
    Ok(is_acknowledged)
}

async fn log_in(shared: &Shared, router: usize, user: &str) -> Option<Connection> {
    let address = format!("router-{router}:{RESP_PORT}");
    let mut connection = Connection::open(shared, &address).await.ok()?;
    let reply = connection.call(&["AUTH", user, PASSWORD]).await;
    shared.log(&format!("AUTH {user} on router-{router}: {reply:?}"));
    matches!(reply, Ok(Value::Simple(_))).then_some(connection)
}

async fn think() {
    sleep(Duration::from_millis(below(MAX_THINK_MS) as u64)).await;
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
