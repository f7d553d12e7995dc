//! Shell. Creates, verifies, prunes and restores backups.
