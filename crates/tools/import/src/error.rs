//! Pure. The ways in which an import fails.

use std::io;
use std::path::PathBuf;

use crate::summary::Unsupported;
use crate::wire::Reply;

/// Why an import, a check or a cut-over failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster is unavailable, or refused a request.
    #[error(transparent)]
    Target(#[from] bulk::Error),
    /// None of these patterns matches a key of the source.
    #[error(
        "the source has no key for {0}; `ringkv import SOURCE --check` lists its prefixes, and an \
         application without keys needs no import"
    )]
    NothingSelected(bulk::KeyPatterns),
    /// A pattern is too expensive for one of the keys.
    #[error(transparent)]
    SlowPattern(#[from] bulk::SlowPattern),
    /// Clients have written to this database of the cluster before the import has.
    #[error(
        "database {0} of the cluster is not empty, and this import did not write its keys; move \
         them and run this command again, or import into a new cluster"
    )]
    DatabaseInUse(u32),
    /// The import has failed after it had closed databases.
    #[error(
        "{cause}; these databases stay closed to clients: {databases}; resume with the same \
         command, or give up with `ringkv import --abandon`"
    )]
    StillClosed {
        /// Why it failed.
        cause: Box<Self>,
        /// The closed databases.
        databases: ring::DatabaseSet,
    },
    /// The import of this server has finished, so clients may have written to the cluster since.
    #[error(
        "the import of {0} has finished, and another would overwrite newer data; to start over, \
         use a new cluster, or pass --overwrite once the imported databases are empty"
    )]
    AlreadyFinished(String),
    /// Resuming would replace or delete a key that a client may have written. Describes that key.
    #[error(
        "the cluster is not empty, and {0}, so one side has changed since the last run; nothing \
         was written; if clients have written to the cluster, keep their keys with `ringkv import \
         --abandon`, and otherwise pass --overwrite to replace or delete every key that differs"
    )]
    WouldOverwrite(String),
    /// A followed server differs from the cluster, as described.
    #[error(
        "the import has not finished, and goes on, because {0}; stop the clients that write to the \
         cluster and restart the importer, or cut over anyway with --allow-differences"
    )]
    CutoverDiffers(String),
    /// The cluster has another function library with this name.
    #[error(
        "the cluster has a different function library named {0}, which all databases share; pass \
         --replace-libraries, or rename one of the two"
    )]
    LibraryDiffers(String),
    /// Two libraries define one function.
    #[error(
        "the function {function} is both in the source's library {library} and in the cluster's \
         library {other}; rename it, or remove one library with FUNCTION DELETE"
    )]
    FunctionTaken {
        /// The function's name.
        function: String,
        /// The name of the source's library.
        library: String,
        /// The name of the cluster's library.
        other: String,
    },
    /// The server at this address has lost its data, of which the cluster may have the only copy.
    #[error(
        "the source at {0} has restarted without most of its keys; the import has stopped, so that \
         the cluster keeps its copy; save that with `ringkv export` before you import again"
    )]
    SourceLostKeys(String),
    /// The source's INFO does not show which databases have keys.
    #[error(
        "the source's INFO does not list its databases as Redis does, so keys could be missed; \
         copy its data into a Redis or an RDB file, and import that"
    )]
    UnknownKeyspace,
    /// The cluster's marker shows no unfinished import.
    #[error("the cluster has no unfinished import, so there is nothing to abandon")]
    NothingToAbandon,
    /// Another importer renews its heartbeat.
    #[error("another importer is running against this cluster; stop it, or let it finish")]
    AnotherImporter,
    /// The marker or the heartbeat is no longer this importer's.
    #[error(
        "another importer has taken over, or the cluster was flushed; run this command again \
         unless another importer is running"
    )]
    Superseded,
    /// The source has something that does not fit, and there is no skip file.
    #[error(
        "cannot import {0}; list everything that does not fit with --check, or leave it out with \
         --skip-unsupported FILE"
    )]
    Unsupported(Unsupported),
    /// The thread that loads the source's function libraries has failed.
    #[error("cannot check the source's function libraries: {0}; run this command again")]
    Compilation(shell::blocking::Interrupted),
    /// The skip file cannot be written.
    #[error("cannot write {}: {cause}; give --skip-unsupported another path", path.display())]
    SkipFile {
        /// The skip file.
        path: PathBuf,
        /// Why writing failed.
        cause: io::Error,
    },
    /// The RDB file cannot be read, or is invalid.
    #[error("cannot import {}: {cause}", path.display())]
    File {
        /// The RDB file.
        path: PathBuf,
        /// What is wrong with it.
        cause: String,
    },
    /// A server of the source does not respond, or cannot serve for now.
    #[error("the source at {address} is unavailable: {cause}; check its address and its state")]
    SourceUnavailable {
        /// The server's address.
        address: String,
        /// The connection error or the server's error reply.
        cause: String,
    },
    /// The source's password is missing or wrong.
    #[error(
        "authentication with the source at {address} failed; check --source-password-file, and \
         the user name in the URL"
    )]
    SourceUnauthorized {
        /// The server's address.
        address: String,
    },
    /// A TLS handshake with a server of the source failed.
    #[error(
        "TLS with the source at {address} failed: {cause}{}",
        bulk::tls_remedy(.cause, "--source-").map(|it| format!(" ({it})")).unwrap_or_default()
    )]
    SourceTls {
        /// The server's address.
        address: String,
        /// What is wrong with the certificate or the protocol.
        cause: net::ConnectError,
    },
    /// The source does not speak RESP.
    #[error(
        "{address} does not reply as Redis does; check the port, and use rediss:// if it has TLS"
    )]
    NotRedis {
        /// The server's address.
        address: String,
    },
    /// The source speaks RESP, but cannot be imported. Holds what it is, and the remedy.
    #[error("the source is {0}")]
    Unsuitable(&'static str),
    /// The source refused a command, or its reply has the wrong form.
    #[error(
        "{command} failed at the source: {cause}; check that its user may run this command, or \
         import an RDB file"
    )]
    Command {
        /// The command's name.
        command: &'static str,
        /// The error reply, or a description of the reply.
        cause: String,
    },
    /// The source does not let the importer read its replication stream.
    #[error(
        "the source refused replication: {cause}; allow PSYNC and REPLCONF, or stop the writers \
         and import without --follow"
    )]
    PsyncRefused {
        /// The error reply.
        cause: String,
    },
    /// Keys move between the source's servers, which only a following import can track.
    #[error("the source is migrating slots; run this command again afterwards, or use --follow")]
    SlotMigration,
    /// A cut-over was requested, but no importer follows a source.
    #[error(
        "no importer is running with --follow{}; start `ringkv import redis://HOST:PORT --follow`",
        .0.as_ref().map(|note| format!(" (the last one reported: {note})")).unwrap_or_default()
    )]
    NoImporter(Option<String>),
    /// The last import, whose source this names, copied a part of a server and has finished.
    #[error(
        "no importer is running, and the last import, that of {0}, had already finished; if you \
         meant another one, check why its importer has not started"
    )]
    FinishedEarlier(String),
    /// The cut-over did not happen in time. Holds the importer's last report.
    #[error(
        "the import has not finished, and goes on ({0}); stop all writers, let the importer catch \
         up, and run this command again, with a higher --timeout-seconds for a large cluster"
    )]
    FinishTimeout(String),
    /// The server at this address is not one whose writes the importer copies.
    #[error(
        "{0} is not a primary of the source that the importer follows, so nothing was paused; give \
         --pause-source that source or, if it is a replica, its primary"
    )]
    NotTheSource(String),
    /// A partial import needs an explicit time for which the source stays paused.
    #[error(
        "the import covers only a part of the source, but a pause stops all its writers, so \
         nothing was paused; stop only this application's writers and leave out --pause-source, or \
         say with --pause-seconds how long the others may wait after the cut-over"
    )]
    PauseStopsOthers,
    /// The source has answered CLIENT PAUSE or CLIENT UNPAUSE with this error.
    #[error(
        "the source refuses to pause or unpause its clients: {}; that needs Redis 6.2 or later, \
         and the permissions +client|pause +client|unpause",
        .0.escape_debug()
    )]
    PauseRefused(String),
    /// Sentinel takes a paused server for a failed one.
    #[error(
        "Sentinel monitors the source, and could answer a pause with a failover, so nothing was \
         paused; stop the writers yourself and leave out --pause-source, or stop the Sentinels"
    )]
    PauseUnderSentinel,
    /// A failover to one of the source's replicas would end the pause, for this reason.
    #[error(
        "the import has not finished, and goes on, because a pause must include every replica: \
         {0}; if the source has failed over, follow its new primary, and otherwise give the user \
         access to the replicas, or stop the writers yourself and leave out --pause-source"
    )]
    PauseIncomplete(String),
    /// The pause has ended before it was renewed.
    #[error(
        "the import has not finished, and goes on, because the pause of the source could not be \
         renewed in time; run this command again"
    )]
    PauseLapsed,
    /// The cluster did not confirm the last step of a cut-over.
    #[error(
        "the import may or may not have finished; keep the writers stopped, and run this command \
         again ({0})"
    )]
    FinishUnknown(bulk::Error),
}

impl Error {
    pub(crate) fn out_of_sync(address: String) -> Self {
        let cause = "it is a replica that is out of sync with its primary (if the primary is gone, \
                     promote it with REPLICAOF NO ONE)";
        Self::SourceUnavailable { address, cause: cause.to_owned() }
    }

    pub(crate) fn unexpected(command: &'static str, reply: &Reply) -> Self {
        let cause = match reply {
            Reply::Error(message) => message.clone(),
            Reply::Oversized => "the reply is too large".to_owned(),
            _ => "unexpected reply".to_owned(),
        };
        Self::Command { command, cause }
    }
}
