//! End-to-end tests against real `ringkv` processes, with one module per scenario.

mod backup;
mod bad_input;
mod bench;
mod cancel;
mod clients;
mod colocation;
mod command_line;
mod crashes;
mod data_directories;
mod data_loss;
mod full_disk;
mod full_log;
mod hash_tags;
mod import;
mod key_counts;
mod paused_router;
mod pressure;
mod renames;
mod replication;
mod rescale;
mod restart;
mod scripts;
mod self_test;
mod storm;
mod tls;
