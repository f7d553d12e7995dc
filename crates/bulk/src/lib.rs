//! Shell. Reads and writes the contents of a cluster in bulk, through a router.
