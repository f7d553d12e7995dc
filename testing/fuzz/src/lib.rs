//! Pure. Fuzz targets: functions that take arbitrary bytes and panic if a property is violated.
//! Each has a corpus in `corpus/`, which the tests replay and `cargo xtask fuzz` uses as its seed.

mod administration;
mod certificates;
mod codec;
mod collections;
mod documents;
mod feeds;
mod json_documents;
mod keyspace;
mod rdb_input;
mod receipts;
mod renames;
mod replication;
mod scripts;
mod transaction_steps;
mod users;

/// The name of a fuzz target, which also names its corpus directory, and its entry point.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets.
pub const TARGETS: [Target; 34] = [
    ("administration", administration::requests),
    ("backup_manifest", backup::fuzz_manifest),
    ("certificate_file", certificates::file),
    ("collection_head", keyspace::head),
    ("collection_pages", collections::pages),
    ("command_decode", codec::command_decode),
    ("command_split", codec::command_split),
    ("compressed", engine::fuzzing::compressed),
    ("copies_frame", kvnode::fuzzing::replication_frame),
    ("copies_message", replication::message),
    ("decisions_file", kvnode::fuzzing::decisions),
    ("dump", rdb_input::payload),
    ("feed_frames", feeds::frames),
    ("handoff_frames", kvnode::fuzzing::frames),
    ("hyperloglog", keyspace::hyperloglog),
    ("import_source", import::fuzzing::replies),
    ("json_document", json_documents::path_and_document),
    ("kvcluster", operator::fuzzing::cluster),
    ("rdb_file", rdb_input::file),
    ("receipts", receipts::slots),
    ("record", store::fuzzing::record),
    ("refusal", router::fuzzing::refusal),
    ("rename", renames::round_trip),
    ("reply_decode", codec::reply_decode),
    ("restore", keyspace::restore),
    ("restore_point", backup::archive::fuzz_point),
    ("ring_document", documents::ring),
    ("router_http", router::fuzzing::http),
    ("router_table", router::fuzzing::table),
    ("script_data", scripts::data),
    ("transaction", scripts::transaction),
    ("transaction_steps", transaction_steps::round_trip),
    ("users_file", users::file),
    ("value_roundtrip", codec::value_roundtrip),
];

#[cfg(test)]
mod tests;
