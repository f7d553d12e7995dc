//! Pure. The stream commands.

use resp::commands::Id;

use super::{CommandResult, Context, not_a_command};

pub(super) fn run(id: Id, _: &mut Context<'_>) -> CommandResult {
    Err(not_a_command(id))
}
