//! Shell. Imports keys from an RDB file or from a running Redis.
