//! Pure. What the console and `GET /status` show about a cluster.

pub(crate) mod databases;
pub(crate) mod history;
pub(crate) mod ring_layout;
pub(crate) mod statistics;
