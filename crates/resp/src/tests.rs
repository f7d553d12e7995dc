//! Tests for the decoders and encoders.

mod command;
mod number;
mod pieces;
mod reply;
mod value;
