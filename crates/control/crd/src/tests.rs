//! Pure. Checks which manifests the CRD accepts and rejects, without an API server. The end-to-end
//! tests submit the same manifests to a real one.

mod accessors;
mod constraints;
mod manifests;
mod rules;
mod types;
mod updates;
