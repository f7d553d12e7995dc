//! Integration tests that run a real router between clients and fake shards on loopback.

#![allow(clippy::panic, reason = "tests fail by panicking")]

mod access;
mod client;
mod fake;
mod world;

mod admin_api;
mod api_server;
mod console;
mod drain;
mod handoffs;
mod http;
mod keys;
mod kubernetes;
mod local;
mod loss;
mod pipeline;
mod pressure;
mod restoring;
mod tls;
mod transactions;
mod walks;
