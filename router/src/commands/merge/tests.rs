use resp::commands;

use super::*;

struct Case {
    gather: Gather,
}

impl Case {
    fn new(command: &str) -> Self {
        let command = Command::new(&command.split(' ').collect::<Vec<_>>());
        let spec = commands::lookup(command.name()).expect("a known command");
        Self { gather: Gather::new(spec, command, KeyHash::default()) }
    }

    /// Sends these keys as one part. Returns the part's number and its command line.
    fn send(&mut self, keys: &[KeyIndex]) -> (u32, String) {
        let unsent = self.gather.take_unsent();
        self.gather.put_back(unsent.into_iter().filter(|key| !keys.contains(key)));
        let frame = self.gather.frame(keys);
        let Ok(Value::Array(Some(args))) = Value::parse(&frame) else { panic!("{frame:?}") };
        let args: Vec<_> = args.iter().filter_map(Value::as_bytes).map(text).collect();
        (self.gather.record_sent(keys.to_vec()), args.join(" "))
    }

    fn on_reply(&mut self, part: u32, reply: &'static str) {
        assert!(!self.gather.is_done());
        self.gather.on_reply(part, &Bytes::from_static(reply.as_bytes()).into());
    }

    fn finish(self) -> Value {
        assert!(self.gather.is_done());
        let mut session = Session::new(1, String::new(), String::new(), 0);
        self.gather.finish(&mut session)
    }
}

#[test]
fn the_parts_of_a_transaction_merge_into_one_reply() {
    let commands = ["SET a 1", "MGET a b", "DEL a b", "PING"].map(|line| {
        let command = Command::new(&line.split(' ').collect::<Vec<_>>());
        (commands::lookup(command.name()).expect("a known command"), command)
    });
    let mut case = Case { gather: Gather::of_transaction(&commands, KeyHash::default()) };
    assert_eq!(case.gather.point(5), Point::of(b"b"), "PING goes with the key before it");
    let (first, args) = case.send(&[0, 1, 3]);
    assert_eq!(args, "RINGKV.EXEC 0 3 SET a 1 2 MGET a 2 DEL a");
    let (second, args) = case.send(&[2, 4, 5]);
    assert_eq!(args, "RINGKV.EXEC 0 2 MGET b 2 DEL b 1 PING");
    case.on_reply(second, "*3\r\n*1\r\n$-1\r\n:0\r\n+PONG\r\n");
    case.on_reply(first, "*3\r\n+OK\r\n*1\r\n$1\r\n1\r\n:1\r\n");
    let values = Value::Array(Some(vec![Value::Bulk(Some("1".into())), Value::Bulk(None)]));
    let expected = vec![ok(), values, Value::Integer(1), Value::Simple("PONG".into())];
    assert_eq!(case.finish(), Value::Array(Some(expected)));
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn ok() -> Value {
    Value::Simple("OK".into())
}

fn error(text: &'static str) -> Value {
    Value::Error(text.into())
}

#[test]
fn elements_come_in_the_order_of_the_keys() {
    let mut case = Case::new("MGET a b c d");
    let (first, args) = case.send(&[0, 2]);
    assert_eq!(args, "MGET a c");
    let (second, args) = case.send(&[1, 3]);
    assert_eq!(args, "MGET b d");
    assert!(case.gather.unsent().is_empty());
    case.on_reply(second, "*2\r\n$1\r\nB\r\n$-1\r\n");
    case.on_reply(first, "*2\r\n$1\r\nA\r\n$1\r\nC\r\n");
    let bulk = |text: &'static str| Value::Bulk(Some(text.into()));
    let expected = vec![bulk("A"), bulk("B"), bulk("C"), Value::Bulk(None)];
    assert_eq!(case.finish(), Value::Array(Some(expected)));
}

#[test]
fn a_refused_part_is_split_again() {
    let mut case = Case::new("mset a 1 b 2 c 3");
    let (all, args) = case.send(&[0, 1, 2]);
    assert_eq!(args, "mset a 1 b 2 c 3");
    case.gather.requeue(all);
    assert_eq!(case.gather.unsent(), [0, 1, 2]);
    let (first, args) = case.send(&[1]);
    assert_eq!(args, "mset b 2");
    let (second, _) = case.send(&[0, 2]);
    case.on_reply(first, "+OK\r\n");
    case.gather.requeue(second);
    let (second, args) = case.send(&[0, 2]);
    assert_eq!(args, "mset a 1 c 3");
    case.on_reply(second, "+OK\r\n");
    assert_eq!(case.finish(), ok());
}

#[test]
fn integer_replies_are_summed() {
    let mut case = Case::new("DEL a b c");
    let (first, _) = case.send(&[0]);
    let (second, _) = case.send(&[1, 2]);
    case.on_reply(first, ":1\r\n");
    case.on_reply(second, ":2\r\n");
    assert_eq!(case.finish(), Value::Integer(3));
}

#[test]
fn a_partial_failure_reports_how_much_was_applied() {
    let parts = |command: &str, first: &'static str, second: &'static str| {
        let mut case = Case::new(command);
        let (a, _) = case.send(&[0]);
        let (b, _) = case.send(&[1]);
        case.on_reply(a, first);
        case.on_reply(b, second);
        case.finish()
    };
    for (command, first, second, expected) in [
        (
            "MSET a 1 b 2",
            "+OK\r\n",
            "-ERR disk full\r\n",
            "ERR disk full (MSET was applied to 1 of its 2 keys; the error concerns the rest)",
        ),
        ("MSET a 1 b 2", "-ERR one\r\n", "-ERR two\r\n", "ERR one"),
        ("MSET a 1 b 2", "-ERR one\r\n", "-ERR outcome unknown\r\n", "ERR outcome unknown"),
        ("EXISTS a b", ":1\r\n", "-ERR two\r\n", "ERR two"),
        ("EXISTS a b", ":1\r\n", "+OK\r\n", "ERR a shard sent an unexpected reply"),
        ("MGET a b", "*2\r\n:1\r\n:2\r\n", "*1\r\n:1\r\n", "ERR a shard sent an unexpected reply"),
    ] {
        assert_eq!(parts(command, first, second), error(expected));
    }
}

#[test]
fn keys_that_were_never_sent_get_the_error() {
    let mut case = Case::new("UNLINK a b");
    let (part, _) = case.send(&[1]);
    case.gather.fail_unsent("TRYAGAIN later".into());
    case.on_reply(part, ":1\r\n");
    let note = "(UNLINK was applied to 1 of its 2 keys; the error concerns the rest)";
    assert_eq!(case.finish(), Value::Error(format!("TRYAGAIN later {note}").into()));
}

fn of_two_sets() -> Gather {
    let set = |key| (resp::commands::lookup(b"SET").unwrap(), Command::new(&["SET", key, "v"]));
    Gather::of_transaction(&[set("a"), set("b")], KeyHash::default())
}

/// Sends each key as a separate part, delivers these replies, and returns the resulting error.
fn error_after(mut gather: Gather, replies: [Bytes; 2]) -> String {
    for (key, reply) in gather.take_unsent().into_iter().zip(replies) {
        let part = gather.record_sent(vec![key]);
        gather.on_reply(part, &reply.into());
    }
    let mut session = Session::new(1, String::new(), String::new(), 0);
    let Value::Error(text) = gather.finish(&mut session) else { panic!("no error") };
    String::from_utf8_lossy(&text).into_owned()
}

#[test]
fn execabort_is_returned_only_if_no_shard_applied_its_part() {
    let aborted = || Bytes::from("-EXECABORT Transaction discarded because of: why\r\n");
    assert!(error_after(of_two_sets(), [aborted(), aborted()]).starts_with("EXECABORT "));
    let partial = error_after(of_two_sets(), ["*1\r\n+OK\r\n".into(), aborted()]);
    assert!(partial.starts_with("ERR one shard's part was discarded because"), "{partial}");
}
