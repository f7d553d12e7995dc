//! Pure. The names under which a cluster keeps its standalone databases (ADR 50).

/// The setting that lists the databases in which CLUSTER is refused.
pub const STANDALONE_DATABASES: &str = "standalone-databases";
/// The key in the marker database that holds that list as JSON, once it has been changed. Its
/// prefix lets it survive FLUSHALL.
pub const STANDALONE_KEY: &str = "ringkv:lineage:standalone";
