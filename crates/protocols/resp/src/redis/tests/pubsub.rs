use super::command;
use crate::Protocol;
use crate::commands::lookup;
use crate::redis::pubsub::{MAX_CHANNEL_BYTES, MAX_PATTERN_BYTES, MAX_SUBSCRIPTION_BYTES};
use crate::redis::{Awaited, Blocking, Namespace, Subscriptions, TopicKind};

fn execute(subscriptions: &mut Subscriptions, line: &str) -> Result<String, String> {
    let command = crate::Command::new(&line.split(' ').collect::<Vec<_>>());
    let id = lookup(command.name()).unwrap().id;
    let change = subscriptions.execute(id, &command, Protocol::Resp3, Namespace::SHARED)?;
    let reply = String::from_utf8_lossy(&change.reply);
    Ok(reply.lines().filter(|line| !line.starts_with(['$', '>'])).collect::<Vec<_>>().join(" "))
}

#[test]
fn confirmations_count_shard_channels_separately() {
    let mut subscriptions = Subscriptions::default();
    for (line, expected) in [
        ("UNSUBSCRIBE", "unsubscribe _ :0"),
        ("SUBSCRIBE a a b", "subscribe a :1 subscribe a :1 subscribe b :2"),
        ("PSUBSCRIBE a", "psubscribe a :3"),
        ("SSUBSCRIBE a", "ssubscribe a :1"),
        ("UNSUBSCRIBE", "unsubscribe a :2 unsubscribe b :1"),
        ("PUNSUBSCRIBE x a", "punsubscribe x :1 punsubscribe a :0"),
        ("SUNSUBSCRIBE", "sunsubscribe a :0"),
    ] {
        assert_eq!(execute(&mut subscriptions, line).as_deref(), Ok(expected), "{line}");
    }
    assert_eq!(subscriptions.n_bytes(), 0);
}

#[test]
fn a_command_over_a_limit_subscribes_to_nothing() {
    let mut subscriptions = Subscriptions::default();
    let (channel, pattern) = ("c".repeat(MAX_CHANNEL_BYTES), "p".repeat(MAX_PATTERN_BYTES));
    let too_many = format!(" {channel}").repeat(MAX_SUBSCRIPTION_BYTES / MAX_CHANNEL_BYTES);
    for line in [
        format!("SUBSCRIBE a {channel}c"),
        format!("PSUBSCRIBE a {pattern}p"),
        format!("SUBSCRIBE{too_many}"),
    ] {
        assert!(execute(&mut subscriptions, &line).is_err_and(|error| error.contains("limit")));
        assert_eq!(subscriptions.n_bytes(), 0);
    }
    assert_eq!(TopicKind::Channel.check_length(channel.as_bytes()), Ok(()));
    assert_eq!(TopicKind::Pattern.check_length(pattern.as_bytes()), Ok(()));
}

#[test]
fn blocking_commands_are_recognized_with_their_timeouts() {
    for (line, expected) in [
        ("BLPOP a b 0", Some((Awaited::ListElement, None))),
        ("BZMPOP 1.5 1 a MIN", Some((Awaited::SortedSetMember, Some(1_500)))),
        ("XREAD COUNT 1 block 20 STREAMS a $", Some((Awaited::StreamEntry, Some(20)))),
        (
            "XREADGROUP GROUP block streams NOACK BLOCK 0 STREAMS a >",
            Some((Awaited::GroupEntry("block".into()), None)),
        ),
        ("XREAD STREAMS block 5", None),
        ("BLPOP a -1", None),
        ("LPOP a 1", None),
    ] {
        let command = command(line);
        let found = Blocking::of(lookup(command.name()).unwrap().id, &command);
        let found = found.map(|it| (it.awaited, it.timeout.map(|timeout| timeout.as_millis())));
        assert_eq!(found, expected, "{line}");
    }
}
