//! Pure. Parses the location of backups: a directory, or a prefix in a bucket.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::error::Error;

/// An object storage service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, or a compatible service.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Provider {
    const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

/// Where backups are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory on this machine.
    Directory(PathBuf),
    /// A prefix in a bucket.
    Bucket {
        /// The service that hosts the bucket.
        provider: Provider,
        /// The name of the bucket, or of the container on Azure.
        bucket: String,
        /// Has no slash at either end, and may be empty.
        prefix: String,
    },
}

impl Location {
    /// Parses a command line argument.
    ///
    /// # Errors
    /// The URL is invalid. The message does not repeat it, because it may contain credentials.
    pub fn parse(argument: &Path) -> Result<Self, Error> {
        let invalid = |reason: &str| Error::Usage(format!("invalid location: {reason}"));
        let expected =
            || invalid("expected a directory, s3://BUCKET, gs://BUCKET or az://CONTAINER");
        let text = argument.to_string_lossy();
        // With a single slash, a mistyped URL would silently become a local directory.
        let url = text.split_once(":/").filter(|(scheme, _)| !scheme.contains('/'));
        let Some((scheme, rest)) = url else {
            return if text.is_empty() {
                Err(expected())
            } else {
                Ok(Self::Directory(argument.into()))
            };
        };
        let mut providers = [Provider::S3, Provider::Google, Provider::Azure].into_iter();
        let provider = providers.find(|provider| scheme.eq_ignore_ascii_case(provider.scheme()));
        let (provider, rest) = provider.zip(rest.strip_prefix('/')).ok_or_else(expected)?;
        if rest.contains(['@', '?', '#']) {
            return Err(invalid("pass credentials and options in environment variables"));
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !ring::is_valid_name(bucket) {
            return Err(invalid("a bucket name has only letters, digits, `-`, `_` and `.`"));
        }
        let parts: Vec<&str> = prefix.split('/').filter(|part| !part.is_empty()).collect();
        if parts.iter().any(|part| matches!(*part, "." | "..") || part.contains(char::is_control)) {
            return Err(invalid("the path must not contain `.`, `..` or control characters"));
        }
        Ok(Self::Bucket { provider, bucket: bucket.to_owned(), prefix: parts.join("/") })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket { provider, bucket, prefix } => {
                let slash = if prefix.is_empty() { "" } else { "/" };
                write!(f, "{}://{bucket}{slash}{prefix}", provider.scheme())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized_and_anything_else_is_a_directory() {
        for (given, shown) in
            [("s3://b", "s3://b"), ("GS://b//x/y/", "gs://b/x/y"), ("az://c/", "az://c")]
        {
            let location = Location::parse(Path::new(given)).unwrap();
            assert!(matches!(location, Location::Bucket { .. }), "{given}");
            assert_eq!(location.to_string(), shown);
        }
        for given in ["backups", "/mnt/a:/b", "./s3://b", "12:30"] {
            assert_eq!(
                Location::parse(Path::new(given)).unwrap(),
                Location::Directory(given.into())
            );
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_being_repeated() {
        let urls =
            ["s3://id:hunter2@b", "s3://id:hunter2/x@b", "az://c?sig=hunter2", "ftp://hunter2"];
        for given in urls.into_iter().chain(["", "s3://", "s3:/b", "s3://h:9000/b", "s3://b/../c"])
        {
            let error = Location::parse(Path::new(given)).unwrap_err().to_string();
            assert!(error.starts_with("invalid location") && !error.contains("hunter2"), "{error}");
        }
    }
}
