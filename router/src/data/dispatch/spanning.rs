//! Shell. Prepares a client's requests for the transaction service, and receives their results.

use resp::redis::ErrorKind;
use runner::{Body, Request};

use crate::commands::request::ClientRequest;
use crate::data::client::{PipelineEntry, RequestOutcome, Routing};
use crate::data::transactions::Completion;
use crate::data::upstream::Destination;
use crate::data::worker::Worker;

/// Passes the result of a submitted request to its client. Returns true if the caller must flush
/// the client.
pub(crate) fn deliver(to: &Destination, completion: Completion) -> bool {
    let outcome = match completion {
        // A nominee passes on its own failures as replies.
        Completion::Ran(error) | Completion::Failed(error)
            if ErrorKind::of_frame(&error) == Some(ErrorKind::OutcomeUnknown) =>
        {
            RequestOutcome::Unknown(error)
        }
        Completion::Ran(reply) | Completion::Failed(reply) => RequestOutcome::Reply(reply.into()),
        Completion::TooLarge(error) => RequestOutcome::TooLarge(error),
        Completion::Returned => RequestOutcome::Returned,
    };
    let needs_flush = to.client.complete(to.sequence, to.part, outcome);
    to.client.state.borrow_mut().accounting().charge_replies();
    needs_flush
}

/// The command as the transaction service takes it, if a transaction can run it.
pub(super) fn request_of(
    entry: &PipelineEntry,
    routing: &Routing,
    worker: &Worker,
) -> Option<Request> {
    let body = match entry.request()? {
        ClientRequest::Command(command) => Body::Command(command),
        ClientRequest::Transaction(transaction) => Body::Exec(transaction),
    };
    let request = worker.transactions.request(entry.context, routing.key_hash(0), body);
    Some(request.with_catalog(|| worker.thread.scripts.functions.catalog()))
}
