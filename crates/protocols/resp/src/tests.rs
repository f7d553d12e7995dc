//! Tests for the decoders and encoders.

mod chunked;
mod command;
mod number;
mod reply;
mod value;
