//! Integration tests that run a router between clients and real shards on loopback.

#![allow(clippy::panic, reason = "tests fail by panicking")]

mod admin_api;
mod api_server;
mod proxy;
mod servers;
mod storage;
mod world;

mod abandoning;
mod access;
mod batches;
mod browser;
mod client_limits;
mod console;
mod contention;
mod contexts;
mod databases;
mod diagnostics;
mod discovery;
mod drain;
mod functions;
mod handoffs;
mod health;
mod http;
mod keys;
mod kubernetes;
mod local;
mod long_http_requests;
mod long_requests;
mod loss;
mod lost_commands;
mod marked_reads;
mod memory;
mod moves;
mod pipeline;
mod pressure;
mod publishing;
mod quotas;
mod receipts;
mod refusals;
mod restoring;
mod scripts;
mod size_limits;
mod spanning;
mod stored_users;
mod strict_order;
mod terms;
mod tls;
mod tracking;
mod transactions;
mod units;
mod walks;
