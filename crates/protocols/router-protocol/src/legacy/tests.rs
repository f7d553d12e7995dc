use super::*;

const SET: DatabaseSet = DatabaseSet::from_bits(0b110);
const OWN: Option<OwnDatabases> = Some(OwnDatabases { set: SET, has_private_channels: false });
const PRIVATE: Option<OwnDatabases> = Some(OwnDatabases { set: SET, has_private_channels: true });

fn header_of(database: u8, databases: Option<OwnDatabases>) -> Header {
    Header::new(RequestContext { databases, ..RequestContext::anonymous(database) })
}

fn command(line: &str) -> Command {
    Command::new(&Vec::from_iter(line.split(' ')))
}

#[test]
fn each_field_is_decoded_as_release_0_5_encodes_it() {
    let plain = header_of(0, None);
    let confined = header_of(1, OWN);
    let no_touch = Header::new(RequestContext { is_no_touch: true, ..header_of(3, None).context });
    let no_loop = Header::new(RequestContext { client: 77, is_no_loop: true, ..plain.context });
    for (header, line, expected) in [
        (header_of(3, None), "GET k", "RINGKV.IN 3 GET k"),
        (no_loop, "DEL k", "RINGKV.IN 0@77 DEL k"),
        (no_touch, "GET k", "RINGKV.IN 3@0@T GET k"),
        (Header { has_documents: true, ..plain }, "JSON.GET k", "RINGKV.IN 0@0@@J JSON.GET k"),
        (Header { is_alone: true, ..plain }, "DEL a b", "RINGKV.ALONE 0 DEL a b"),
        (confined, "EVAL s 1 k", "RINGKV.IN 1 EVAL s 1@1,2 k"),
        (header_of(0, OWN), "PUBSUB CHANNELS", "PUBSUB CHANNELS@1,2"),
        (
            confined,
            "RINGKV.EXEC 1 k 5 2 GET k 3 FCALL f 0",
            "RINGKV.IN 1 RINGKV.EXEC 1 k 5 2 GET k 3 FCALL f 0@1,2",
        ),
    ] {
        let decoded = decode(&command(expected)).unwrap();
        assert_eq!(decoded.header, header, "{expected}");
        assert!(decoded.command.args().eq(command(line).args()), "{decoded:?}");
    }
    assert!(decode(&command("EVAL s 1 k@1")).is_none());
}

#[test]
fn private_channels_are_annotated_in_every_command_that_can_use_them() {
    let header = header_of(0, PRIVATE);
    for (line, expected) in [
        ("PUBLISH c @3P", "PUBLISH c @3P @1,2P"),
        ("PUBSUB NUMPAT", "PUBSUB NUMPAT@1,2P"),
        ("EVAL s 0", "EVAL s 0@1,2P"),
        ("RINGKV.EXEC 1 k 5 3 SPUBLISH c m", "RINGKV.EXEC 1 k 5 4 SPUBLISH c m @1,2P"),
    ] {
        let decoded = decode(&command(expected)).unwrap();
        assert_eq!(decoded.header, header, "{expected}");
        assert!(decoded.command.args().eq(command(line).args()), "{decoded:?}");
    }
    assert!(annotate(&command("PUBLISH c m"), OWN).is_none());
    assert!(decode(&command("PUBLISH c@3P @3P")).is_none());
}

#[test]
fn the_positions_of_scripts_count_the_inner_wrapper() {
    let line = format!("EVAL {} 0", "a".repeat(size_of::<resp::redis::Sha>()));
    for (database, position) in [(0, 1_u32), (3, 3)] {
        let plain = header_of(database, OWN);
        let header = Header { point: Point(9), has_digests: true, ..plain };
        let context = [&9_u128.to_be_bytes()[..], &position.to_be_bytes()].concat();
        let inner = if database == 0 { "" } else { "RINGKV.IN 3 " };
        let inner = command(&format!("{inner}{line}@1,2"));
        let outer = [&b"RINGKV.SCRIPTS"[..], &context];
        let wrapper = Command::new(&Vec::from_iter(outer.into_iter().chain(inner.args())));
        let decoded = decode(&wrapper).unwrap();
        assert_eq!((decoded.header, decoded.scripts), (header, vec![1]));
        assert_eq!(decoded.command, command(&line));
    }
}

#[test]
fn an_annotation_that_a_client_has_sent_is_never_valid() {
    let confined = [(OWN, "0@"), (OWN, "0@3"), (OWN, "0@3,"), (PRIVATE, "0@3,")];
    for (databases, count) in confined.into_iter().chain([(None, "0@3"), (None, "0@3P")]) {
        let mut annotated = [annotate(&command(&format!("FCALL f {count}")), databases).unwrap()];
        assert_eq!(strip_annotations(&mut annotated), None, "{count}");
        assert_eq!(parse_integer(annotated[0].arg(2).unwrap()), None, "{count}");
    }
}

#[test]
fn a_malformed_wrapper_is_not_translated() {
    for context in [&[][..], &[0; 16], &[0; 21], &[0; 24]] {
        assert!(decode(&Command::new(&[b"RINGKV.SCRIPTS", context, b"PING"])).is_none());
    }
    for line in ["RINGKV.IN 1 PING", "RINGKV.IN x GET k", "RINGKV.IN 1 RINGKV.IN 1 GET k"] {
        assert!(decode(&command(line)).is_none(), "{line}");
    }
}
