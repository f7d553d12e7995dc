//! Pure. The barrier that makes the snapshots of all shards one instant.
