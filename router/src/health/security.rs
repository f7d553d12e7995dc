//! Pure. Problems with the router's own certificates, users and limits.

use serde::Serialize;

use super::{Facts, Kind, Problem, named};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// A certificate is reported in the last fifth of its lifetime, but no earlier than this before it
/// expires. The alert RingkvCertificateExpiring uses the same rule.
const MAX_NOTICE_MS: u64 = 90 * DAY_MS;

/// A certificate that the router has loaded.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Certificate {
    /// `clients` or `internal`.
    pub(crate) scope: &'static str,
    /// `leaf` or `ca`.
    pub(crate) certificate: &'static str,
    #[serde(skip)]
    pub(crate) starts_ms: u64,
    pub(crate) expires_ms: u64,
}

/// The state of the files that the router reloads while it runs.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) has_tls_reload_failed: bool,
    pub(crate) has_users_reload_failed: bool,
    pub(crate) are_users_missing: bool,
    /// The names in the limits on connections under which nobody can log in.
    pub(crate) unknown_limited_users: Vec<String>,
}

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems: Vec<_> =
        ["clients", "internal"].into_iter().filter_map(|scope| expiry(facts, scope)).collect();
    let cluster = facts.kubernetes.as_ref();
    let logs = cluster.and_then(|it| facts.kubectl(&format!("logs deployment/{}-router", it.name)));
    let failed_reload = |summary: &str| {
        let remedy = "Fix the error that the router's log describes. Do not restart the router \
                      until then, because it may fail to start.";
        Problem::new(Kind::ReloadFailed, summary, remedy).with_command(logs.clone())
    };
    if facts.credentials.has_tls_reload_failed {
        let summary =
            "The router cannot load its TLS configuration, and is using the previous version.";
        problems.push(failed_reload(summary).with_topic("tls-alerts"));
    }
    if facts.credentials.has_users_reload_failed {
        let summary = "The users file is invalid or unreadable, so some users may still have their \
                       previous passwords and rights.";
        problems.push(failed_reload(summary).with_topic(Problem::USERS_FILE_TOPIC));
    }
    if facts.credentials.are_users_missing {
        let summary = "The users file is empty, so its users cannot log in.";
        let remedy = "Restore the file. If only the single password should work, put a comment \
                      into the file.";
        problems.push(Problem::new(Kind::ReloadFailed, summary, remedy));
    }
    problems.extend(ignored_limits(facts));
    problems
}

fn ignored_limits(facts: &Facts<'_>) -> Option<Problem> {
    let users = named("user", facts.credentials.unknown_limited_users.iter().map(String::as_str))?;
    // The summary is shown without a login, and a mistyped name resembles a real one.
    let summary = "A limit on connections names a user who does not exist.";
    let setting = facts.either("--max-user-clients", "spec.limits.users");
    let remedy =
        format!("Correct or remove the {users} in {setting}, or add them to the users file.");
    Some(Problem::new(Kind::LimitIgnored, summary, remedy))
}

/// Reports the scope's first certificate to expire, since a leaf and its CA often expire together.
fn expiry(facts: &Facts<'_>, scope: &str) -> Option<Problem> {
    let left_ms = |it: &Certificate| it.expires_ms.saturating_sub(facts.now_ms);
    let is_due = |it: &&Certificate| {
        left_ms(it) <= MAX_NOTICE_MS.min(it.expires_ms.saturating_sub(it.starts_ms) / 5)
    };
    let due = facts.credentials.certificates.iter().filter(|it| it.scope == scope).filter(is_due);
    let first = due.min_by_key(|it| it.expires_ms)?;
    let is_reported = facts.kubernetes.as_ref().is_some_and(|cluster| cluster.reports_client_ca);
    let name = match (first.scope, first.certificate) {
        ("clients", "ca") if is_reported && left_ms(first) > 0 => return None,
        ("clients", "ca") => "The CA certificate for client connections",
        ("clients", _) => "The certificate for client connections",
        (_, "ca") => "The cluster's internal CA certificate",
        _ => "The cluster's internal certificate",
    };
    let kind =
        if left_ms(first) == 0 { Kind::CertificateExpired } else { Kind::CertificateExpiring };
    let when = match left_ms(first) {
        0 => "has expired".to_owned(),
        ms if ms < 2 * HOUR_MS => "expires within two hours".to_owned(),
        ms if ms < 2 * DAY_MS => format!("expires in {} hours", ms / HOUR_MS),
        ms => format!("expires in {} days", ms / DAY_MS),
    };
    let local_remedy = match first.scope {
        "clients" => "Replace the files in the TLS directory. They are reloaded without a restart.",
        _ => "Restart `ringkv local`, which issues a new one.",
    };
    let remedy = facts.either(
        local_remedy,
        "If the operator issues it, check that the operator is running and the cluster is not \
         paused. Otherwise, renew the certificate in your Secret.",
    );
    let problem = Problem::new(kind, format!("{name} {when}."), remedy);
    Some(problem.with_command(facts.describe()).with_topic("tls-alerts"))
}
