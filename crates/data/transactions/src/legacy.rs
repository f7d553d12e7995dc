//! Pure. The encoding of release 0.5.0, which is sent until a cluster is finalized at version 0.6.
//!
//! Of a [`RequestContext`], it has only the databases of a confined user, as an
//! [annotation](annotate) inside each script and pub/sub command, and the database of a forwarded
//! request. It has no costs.

use std::slice;
use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use router_protocol::RequestContext;
use router_protocol::legacy::{annotate, strip_annotations};

use crate::codec::{Codec, Sink};
use crate::forwarding::{Executed, Forwarded};
use crate::message::PubSubCommand;

/// The tag of a finished run whose replies have no costs.
pub(crate) const DONE_TAG: u8 = 1;

fn write_annotated(command: &Command, context: &RequestContext, out: &mut impl Sink) {
    annotate(command, context.databases).as_ref().unwrap_or(command).write(out);
}

pub(crate) fn write_pubsub(it: &PubSubCommand, out: &mut impl Sink) {
    write_annotated(&it.command, &it.context, out);
}

pub(crate) fn read_pubsub(input: &mut Bytes) -> Option<PubSubCommand> {
    let mut command = Command::read(input)?;
    let databases = strip_annotations(slice::from_mut(&mut command));
    let context = RequestContext { databases, ..RequestContext::anonymous(0) };
    Some(PubSubCommand { context, command })
}

pub(crate) fn write_request(request: &Forwarded, out: &mut impl Sink) {
    let Forwarded { context, form, commands, undeclared, spans_shards } = request;
    context.database.write(out);
    form.write(out);
    commands.len().write(out);
    commands.iter().for_each(|command| write_annotated(command, context, out));
    undeclared.write(out);
    spans_shards.write(out);
}

pub(crate) fn read_request(input: &mut Bytes) -> Option<Forwarded> {
    let (database, form) = Codec::read(input)?;
    let mut commands = Vec::<Command>::read(input)?;
    let (undeclared, spans_shards) = Codec::read(input)?;
    let databases = strip_annotations(&mut commands);
    let context = RequestContext { databases, ..RequestContext::anonymous(database) };
    Some(Forwarded { context, form, commands, undeclared, spans_shards })
}

pub(crate) fn write_replies(executed: &[Executed], out: &mut impl Sink) {
    (DONE_TAG, executed.len()).write(out);
    executed.iter().for_each(|it| it.reply.write(out));
}

/// Reads what follows the [`DONE_TAG`].
pub(crate) fn read_replies(input: &mut Bytes) -> Option<Vec<Executed>> {
    let replies = Vec::<Bytes>::read(input)?.into_iter();
    Some(replies.map(|reply| Executed { reply, cost: Duration::ZERO }).collect())
}
