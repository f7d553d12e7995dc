//! Pure. Translates to a [`Header`] the encodings that wrap or modify a command. A router of
//! release 0.5.0 uses them for the requests that it queues before a connection's handshake.
//!
//! | Encoding | Carries |
//! |---|---|
//! | `RINGKV.SCRIPTS <point and positions of scripts> <request>` | `has_digests` and `point` |
//! | `RINGKV.IN <database>[@<origin>[@T]] <request>` | `database`, `origin()` and `is_no_touch` |
//! | `@J` after those three, of which `T` may then be empty | `has_documents` |
//! | `RINGKV.ALONE`, in place of `RINGKV.IN` | `is_alone` |
//! | An [annotation](annotate) in each script and pub/sub command | `databases` |

use resp::Command;
use resp::commands::{Id, Kind, lookup};
use resp::redis::{OwnDatabases, parse_integer};
use ring::{DatabaseSet, Point};

use crate::{Header, RequestContext, exec, parse_exec, parse_number};

/// How many arguments a wrapper adds.
const WRAPPER_ARGUMENTS: usize = 2;
/// The position of an annotation that follows the message of a PUBLISH or SPUBLISH.
const AFTER_MESSAGE: usize = 3;
/// Ends the annotation of a user with private channels.
const PRIVATE_CHANNELS: &str = "P";

/// A request that has been translated.
#[derive(Debug)]
pub struct Translated {
    /// Its context.
    pub header: Header,
    /// The command without wrappers and annotations.
    pub command: Command,
    /// The positions of the arguments that [`crate::digests::restore`] needs.
    pub scripts: Vec<usize>,
}

/// Translates a request. Returns `None` if the command has no context, or is malformed.
pub fn decode(command: &Command) -> Option<Translated> {
    let mut request = if command.name_is("RINGKV.SCRIPTS") {
        unwrap_scripts(command)?
    } else {
        let header = Header::new(RequestContext::anonymous(0));
        Translated { header, command: command.clone(), scripts: Vec::new() }
    };
    let unwrapped = unwrap(&request.command);
    let is_wrapped = unwrapped.is_some() || request.header.has_digests;
    if let Some((header, command)) = unwrapped {
        let Header { point, has_digests, .. } = request.header;
        request.header = Header { point, has_digests, ..header };
        request.command = command;
        for position in &mut request.scripts {
            *position = position.checked_sub(WRAPPER_ARGUMENTS)?;
        }
    }
    let databases = strip_request(&mut request.command);
    request.header.context.databases = databases;
    (is_wrapped || databases.is_some()).then_some(request)
}

fn unwrap_scripts(wrapper: &Command) -> Option<Translated> {
    let (point, positions) = wrapper.arg(1)?.split_first_chunk()?;
    let (positions @ [_, ..], []) = positions.as_chunks::<4>() else { return None };
    let point = Point(u128::from_be_bytes(*point));
    positions.is_sorted_by(|position, next| position < next).then_some(Translated {
        header: Header { point, has_digests: true, ..Header::new(RequestContext::anonymous(0)) },
        command: wrapper.slice(WRAPPER_ARGUMENTS..wrapper.len())?,
        scripts: positions.iter().map(|bytes| u32::from_be_bytes(*bytes) as usize).collect(),
    })
}

/// Unwraps a RINGKV.IN or RINGKV.ALONE. Returns `None` for any other command, and if the one inside
/// is not allowed there.
pub fn unwrap(wrapper: &Command) -> Option<(Header, Command)> {
    let is_alone = wrapper.name_is("RINGKV.ALONE");
    let context = wrapper.arg(1).filter(|_| is_alone || wrapper.name_is("RINGKV.IN"))?;
    let mut parts = context.split(|byte| *byte == b'@');
    let database = u8::try_from(parse_integer(parts.next()?)?).ok()?;
    let client = parts.next().and_then(parse_number).unwrap_or(0);
    let is_no_touch = parts.next() == Some(b"T");
    let has_documents = parts.next() == Some(b"J");
    let command = wrapper.slice(WRAPPER_ARGUMENTS..wrapper.len())?;
    let spec = lookup(command.name())?;
    let is_allowed = matches!(spec.kind, Kind::Read | Kind::Write | Kind::Internal)
        && !matches!(spec.id, Id::RingkvIn | Id::RingkvAlone);
    let anonymous = RequestContext::anonymous(database);
    let context = RequestContext { client, is_no_loop: client != 0, is_no_touch, ..anonymous };
    let header = Header { is_alone, has_documents, ..Header::new(context) };
    is_allowed.then_some((header, command))
}

fn strip_request(request: &mut Command) -> Option<OwnDatabases> {
    if !request.name_is("RINGKV.EXEC") {
        return strip_annotations(std::slice::from_mut(request));
    }
    let mut transaction = parse_exec(request)?;
    let databases = strip_annotations(&mut transaction.commands)?;
    *request = exec(&transaction);
    Some(databases)
}

/// Appends `@` and the databases of a confined user to a script's number of keys, or to the
/// subcommand of PUBSUB. A message to a private channel gets them as a further argument, which
/// routers accept from no client. Returns `None` if the command can be sent as it is.
///
/// An annotation that the client has sent gets a second one, which makes the argument invalid.
/// Before cluster version 0.6, the steps of a transaction and forwarded requests carry annotations
/// too.
pub fn annotate(command: &Command, databases: Option<OwnDatabases>) -> Option<Command> {
    let position = annotation_position(command)?;
    if position == AFTER_MESSAGE {
        let annotation = annotation_of(databases.filter(|own| own.has_private_channels)?);
        return Some(Command::new(&Vec::from_iter(command.args().chain([annotation.as_bytes()]))));
    }
    let word = command.arg(position)?;
    let databases = databases.or_else(|| split_annotation(word).map(|(_, forged)| forged))?;
    Some(replace(command, position, &[word, annotation_of(databases).as_bytes()].concat()))
}

/// Removes the valid annotations from the commands of one request, and returns their databases.
pub fn strip_annotations(commands: &mut [Command]) -> Option<OwnDatabases> {
    let mut confined_to = None;
    for command in commands {
        if let Some(position) = annotation_position(command)
            && let Some((word, databases)) = command.arg(position).and_then(split_annotation)
        {
            *command = if position == AFTER_MESSAGE {
                Command::new(&Vec::from_iter(command.args().take(position)))
            } else {
                replace(command, position, word)
            };
            confined_to = Some(databases);
        }
    }
    confined_to
}

fn annotation_position(command: &Command) -> Option<usize> {
    let spec = lookup(command.name())?;
    match spec.id {
        Id::PubSub => Some(1),
        Id::Publish | Id::SPublish => Some(AFTER_MESSAGE),
        _ => spec.is_script().then_some(2),
    }
}

fn annotation_of(OwnDatabases { set, has_private_channels }: OwnDatabases) -> String {
    let suffix = if has_private_channels { PRIVATE_CHANNELS } else { "" };
    format!("@{set}{suffix}")
}

fn split_annotation(word: &[u8]) -> Option<(&[u8], OwnDatabases)> {
    let mut parts = word.splitn(2, |byte| *byte == b'@');
    let (word, annotation) = parts.next().zip(parts.next())?;
    let private = annotation.strip_suffix(PRIVATE_CHANNELS.as_bytes());
    let set = DatabaseSet::parse(private.unwrap_or(annotation)).filter(|set| !set.is_empty())?;
    Some((word, OwnDatabases { set, has_private_channels: private.is_some() }))
}

fn replace(command: &Command, position: usize, word: &[u8]) -> Command {
    let words = command.args().enumerate().map(|(at, old)| if at == position { word } else { old });
    Command::new(&Vec::from_iter(words))
}

#[cfg(test)]
mod tests;
