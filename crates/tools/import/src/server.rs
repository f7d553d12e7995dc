//! Shell. Checks or imports a running server.

use std::collections::BTreeMap;

use bulk::load::{Admission, Kind};
use bulk::{Cluster, Progress};
use bytes::Bytes;

use crate::adopt::Adoption;
use crate::claim::Claim;
use crate::connection::Settings;
use crate::error::Error;
use crate::live::Importer;
use crate::options::Options;
use crate::read::{self, Fetched, Found, Probe};
use crate::selection::Unmatched;
use crate::source::Source;
use crate::summary::{Checked, Summary, Unsupported};
use crate::survey::Prefixes;
use crate::unsupported::SkipList;
use crate::url::SourceUrl;

/// Scans a server, or the cluster that it belongs to, and lists what does not fit. Compares its
/// settings with those of `cluster`, or else of a new one.
///
/// # Errors
/// The source is unavailable or refuses a command, its settings or libraries conflict with those of
/// the cluster, or the skip file cannot be written.
pub async fn check_server(
    cluster: Option<&Cluster>,
    url: &SourceUrl,
    options: &Options,
    progress: &Progress,
) -> Result<Checked, Error> {
    let mut source = connect(url, options).await?;
    let list = options.skip_file.as_deref().map(SkipList::create).transpose()?;
    let (mut list, status) = (list.unwrap_or_default(), source.status.clone());
    let missing_commands = warn_of_missing_commands(&mut source, progress).await?;
    progress.set_phase("checking", options.load.only.is_all().then(|| status.n_keys()));
    let (behavior, libraries) = (source.behavior().await?, source.function_libraries().await?);
    let adoption = Adoption { behavior, libraries: &libraries.supported()?, options };
    let (survey, mut prefixes) = (adoption.survey(cluster, progress).await?, Prefixes::default());
    for item in libraries.unsupported {
        list.report(item)?;
    }
    let (mut unmatched, mut n_keys) = (Unmatched::new(&options.load.only), 0);
    for server in &status.servers {
        for &database in server.info.keys.keys() {
            let mut next = Some(Bytes::from("0"));
            while let Some(cursor) = next {
                let keys;
                (keys, next) = source.scan(&server.address, database, cursor).await?;
                progress.advance(keys.len() as u64);
                progress.add(keys.len() as u64, 0);
                n_keys += keys.len() as u64;
                keys.iter().for_each(|key| unmatched.add(key));
                check_keys(&mut source, database, keys, &mut list, &mut prefixes).await?;
            }
        }
    }
    unmatched.report(progress)?;
    source.refresh().await?;
    Ok(Checked {
        evicted: source.n_evicted,
        missing_commands,
        plan: prefixes.complete(survey),
        ..list.into_checked(if options.load.only.is_all() { status.n_keys() } else { n_keys })?
    })
}

/// Returns the calls of each command that the source has run, and that ringkv lacks.
async fn warn_of_missing_commands(
    source: &mut Source,
    progress: &Progress,
) -> Result<BTreeMap<String, u64>, Error> {
    let usage = source.usage().await?;
    usage.warnings().for_each(|warning| progress.warn(warning));
    Ok(usage.missing)
}

async fn check_keys(
    source: &mut Source,
    database: u32,
    keys: Vec<Bytes>,
    list: &mut SkipList,
    prefixes: &mut Prefixes,
) -> Result<(), Error> {
    let mut groups = read::probe(source, database, keys).await?;
    for group in &mut groups {
        // The length of a string already shows that it fits.
        group.retain(|(key, probe)| {
            let Probe::String(n_bytes) = probe else { return true };
            prefixes.add(database, key, *n_bytes);
            false
        });
    }
    while !groups.is_empty() {
        for Fetched { key, found, .. } in read::fetch(source, database, &mut groups, 0).await? {
            match found.read_to_end(source).await? {
                (Found::Missing, _) => {}
                (Found::Unsupported(reason), _) => {
                    list.report(Unsupported { database: Some(database), key, reason })?;
                }
                (_, n_bytes) => prefixes.add(database, &key, n_bytes),
            }
        }
    }
    Ok(())
}

/// Makes the cluster equal to a server, or to the Redis Cluster that the server belongs to. With
/// [`Options::follow`], keeps it so until a [`Finish`](crate::Finish).
///
/// # Errors
/// The cluster has other keys, something does not fit, either side stays unavailable, or the two
/// differ at the end. Unless the import has finished before, it can be run again.
pub async fn import_server(
    cluster: &Cluster,
    url: &SourceUrl,
    options: &Options,
    progress: &Progress,
) -> Result<Summary, Error> {
    let mut source = connect(url, options).await?;
    warn_of_missing_commands(&mut source, progress).await?;
    let has_keys = |database| source.status.sum(|info| info.keys.get(&database).copied()) > 0;
    options.warn_of_empty_databases(has_keys, progress);
    let kind = if options.follow { Kind::FollowedServer } else { Kind::Server };
    let claim = Claim::acquire(cluster, &url.address, kind, options, progress).await?;
    if claim.load.admission == Admission::AlreadyFinished {
        claim.load.open().await?;
        return Err(Error::AlreadyFinished(url.address.clone()));
    }
    let work = async {
        // A resumed import must also copy the deletion of its last key.
        if claim.databases().is_empty() {
            require_matches(&mut source, progress).await?;
        }
        let list = options.skip_file.as_deref().map(SkipList::create).transpose()?;
        let list = list.unwrap_or_else(SkipList::strict);
        let mut importer = Importer::new(source, &claim, list, options);
        claim.load.run(&mut importer).await?;
        Ok(importer.summary)
    };
    claim.hold(Box::pin(work)).await
}

/// Scans the source until each pattern has matched a key.
async fn require_matches(source: &mut Source, progress: &Progress) -> Result<(), Error> {
    let mut unmatched = Unmatched::new(&source.settings.only);
    for server in source.status.servers.clone() {
        for &database in server.info.keys.keys() {
            let mut next = Some(Bytes::from("0"));
            while let Some(cursor) = next.filter(|_| !unmatched.is_empty()) {
                let keys;
                (keys, next) = source.scan(&server.address, database, cursor).await?;
                keys.iter().for_each(|key| unmatched.add(key));
            }
        }
    }
    unmatched.report(progress)
}

pub(crate) async fn connect(url: &SourceUrl, options: &Options) -> Result<Source, Error> {
    let (user, password) = (url.user.clone(), options.password.clone());
    let settings = Settings {
        user,
        password,
        tls: options.tls.clone(),
        limits: options.limits,
        databases: options.load.databases.clone(),
        only: options.load.only.clone(),
    };
    Source::connect(&url.address, settings).await
}
