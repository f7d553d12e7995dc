//! The wire format and the stored format.

use bytes::Bytes;
use commands::{Change, Entry, Growth, Value};
use proptest::prelude::*;
use proptest::sample::select;
use resp::Command;
use resp::redis::OwnDatabases;
use ring::{ClusterVersion, DatabaseSet, Point};
use router_protocol::RequestContext;
use store::{Kind, RecordKey};

use super::{key, point, puts};
use crate::*;

fn list<S: Strategy>(item: S) -> impl Strategy<Value = Vec<S::Value>> {
    prop::collection::vec(item, 0..3)
}

fn bytes() -> impl Strategy<Value = Bytes> {
    (any::<u8>(), 0..300_usize).prop_map(|(byte, length)| vec![byte; length].into())
}

fn any_point() -> impl Strategy<Value = Point> {
    any::<u128>().prop_map(Point)
}

fn any_key() -> impl Strategy<Value = RecordKey> {
    (any_point(), bytes()).prop_map(|(point, name)| RecordKey::with_point(point, &name))
}

fn growth() -> impl Strategy<Value = Growth> {
    select(vec![Growth::None, Growth::Incidental, Growth::Data])
}

fn command() -> impl Strategy<Value = Command> {
    prop::collection::vec(bytes(), 1..4).prop_map(|args| Command::new(&args))
}

fn pubsub() -> impl Strategy<Value = PubSubCommand> {
    let fields = any::<(u8, u32, u64, Option<(u16, bool)>, [bool; 4])>();
    (fields, command()).prop_map(|((database, user, client, own, flags), command)| {
        let [is_no_touch, is_no_loop, is_tracked, is_bulk] = flags;
        let databases = own.map(|(bits, has_private_channels)| OwnDatabases {
            set: DatabaseSet::from_bits(bits),
            has_private_channels,
        });
        let context = RequestContext {
            database,
            user,
            client,
            databases,
            is_no_touch,
            is_no_loop,
            is_tracked,
            is_bulk,
            has_script_rules: user % 2 == 0,
            role: None,
        };
        PubSubCommand { context, command }
    })
}

fn entry() -> impl Strategy<Value = Entry> {
    (select(Kind::ALL.to_vec()), bytes(), any::<Option<u64>>(), any::<u64>())
        .prop_map(|(kind, value, expiry_ms, version)| Entry { kind, value, expiry_ms, version })
}

fn write() -> impl Strategy<Value = Write> {
    let change = select(vec![Change::Deliveries, Change::Groups, Change::Content]);
    let put = (entry(), change).prop_map(|(Entry { kind, value, expiry_ms, .. }, change)| {
        Write::Put { value: Value { kind, bytes: value }, expiry_ms, change }
    });
    prop_oneof![put, any::<Option<u64>>().prop_map(Write::SetExpiry), Just(Write::Remove)]
}

fn fetched() -> impl Strategy<Value = Fetched> {
    prop_oneof![
        select(vec![Fetched::Unread, Fetched::Missing]),
        entry().prop_map(|entry| Fetched::Header(entry.header())),
        entry().prop_map(Fetched::Whole),
        bytes().prop_map(Fetched::Damaged),
    ]
}

fn payload(request: &Request) -> Bytes {
    let command =
        Command::parse(&request.encode(TransactionId(7), ClusterVersion::NEWEST)).unwrap();
    assert!(command.name_is("RINGKV.TXN"));
    command.arg_bytes(1).unwrap()
}

fn check_request(request: Request) {
    let payload = payload(&request);
    assert_eq!(Request::decode(&payload), Some((TransactionId(7), request)));
    assert_eq!(Request::decode(&payload.slice(..payload.len() - 1)), None);
    assert_eq!(Request::decode(&[&payload[..], &[0]].concat().into()), None);
}

proptest! {
    #[test]
    fn locks_survive_a_round_trip(
        (ticket, started_micros, nonce, max_bytes) in any::<(Option<u64>, u64, u64, usize)>(),
        mode in select(vec![LockMode::Soft, LockMode::Shared, LockMode::Exclusive]),
        keys in list((any_key(), select(vec![Extent::Nothing, Extent::Header, Extent::Whole]))),
        watched in list(any_key()),
        pages in list(any_key()),
        queries in list(pubsub()),
        shared in list(any_point()),
    ) {
        let ticket = ticket.map(Ticket);
        let priority = Priority { started_micros, nonce };
        let options = LockOptions::default();
        let lock =
            Lock { ticket, priority, mode, keys, watched, pages, queries, max_bytes, options };
        check_request(Request::Lock(lock.clone()));
        let candidate = Candidate { worker: WorkerId(1), since_micros: Some(2), is_willing: true };
        let options = LockOptions { shared, candidate: Some(candidate), ..LockOptions::default() };
        check_request(Request::Lock(Lock { options: options.clone(), ..lock.clone() }));
        let options = LockOptions { is_no_touch: true, ..options };
        let request = Request::Lock(Lock { options, ..lock });
        prop_assert_eq!(Request::decode(&payload(&request)), Some((TransactionId(7), request)));
    }

    #[test]
    fn steps_and_records_survive_a_round_trip(
        ticket in any::<u64>().prop_map(Ticket),
        home in any_point(),
        writes in list((any_key(), write())),
        growth in growth(),
        slots in list(any_point()),
        messages in list(pubsub()),
        origins in list((any_point(), any::<u64>())).prop_map(Origins),
        outcome in select(vec![Outcome::Committed, Outcome::Aborted]),
    ) {
        let intent = Stored::Intent { home, writes: writes.clone() };
        for stored in [intent, Stored::Decision(slots.clone())] {
            prop_assert_eq!(Stored::decode(&stored.encode()), Some(stored));
        }
        check_request(Request::Prepare { ticket, home, writes: writes.clone(), growth });
        check_request(Request::Finish { outcome, slots: slots.clone(), origins: origins.clone() });
        check_request(Request::Commit { ticket, home, writes, growth, slots, messages, origins });
        let filter = Filter { database: 3, options: vec!["TYPE".into()], only_counts: true };
        check_request(Request::List(List { filter, ranges: vec![home.slot()], max_keys: 300 }));
        check_request(Request::Forget { home });
        check_request(Request::Resolve { home });
    }

    #[test]
    fn responses_survive_a_round_trip(
        ticket in any::<u64>().prop_map(Ticket),
        now_micros in any::<u64>(),
        max_growth in growth(),
        records in list(fetched()),
        versions in list(any::<i64>()),
        pages in list(fetched()),
        answers in list(bytes()),
        slots in list(any_point()),
    ) {
        let notified_classes = resp::redis::EventClasses((now_micros % 3) as u16);
        let grant = Grant {
            ticket, now_micros, max_growth, records, versions, pages, answers, notified_classes,
        };
        let next = slots.first().copied();
        for response in [
            Response::Listed(Listed { keys: vec![key(1)], n_examined: 300, next }),
            Response::Granted(grant),
            Response::Queued(slots.first().copied()),
            Response::Revoked,
            Response::Done,
            Response::Discarded,
            Response::Decided(slots),
            Response::Undecided,
        ] {
            prop_assert_eq!(Response::decode(&response.encode()), Some(response));
        }
    }
}

#[test]
fn the_stored_format_is_stable() {
    let slot: &[u8] = b"\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    let name: &[u8] = &[b"\x13", slot, b"key"].concat();
    let mut writes = puts(&[1]);
    writes.extend([(key(1), Write::SetExpiry(Some(9))), (key(1), Write::Remove)]);
    let intent = [
        [b"\x01", slot, b"\x03"].concat(),
        [name, b"\0\0\x05value\0\x02"].concat(),
        [name, b"\x01\x01\0\0\0\0\0\0\0\x09"].concat(),
        [name, b"\x02"].concat(),
    ];
    assert_eq!(write_bytes(&writes[0]), intent[1].len());
    assert_eq!(Stored::Intent { home: point(1), writes }.encode(), intent.concat());
    assert_eq!(Stored::Decision(vec![point(1)]).encode(), [b"\x02\x01", slot].concat());
}

#[test]
fn decoding_does_not_copy_values() {
    let encoded = Stored::Intent { home: point(1), writes: puts(&[1]) }.encode();
    let decoded = Stored::decode(&encoded).unwrap();
    let [(_, Write::Put { value, .. })] = decoded.writes() else { panic!("{decoded:?}") };
    assert!(encoded.as_ptr_range().contains(&value.bytes.as_ptr()));
}

#[test]
fn excessive_lengths_are_rejected() {
    let list = [codec::encode(&(MAX_ITEMS + 1)).to_vec(), vec![0; MAX_ITEMS + 1]].concat();
    assert!(codec::decode::<Vec<u8>>(&list.into()).is_none());
    assert_eq!(codec::decode::<Bytes>(&codec::encode(&usize::MAX)), None);
    assert_eq!(codec::decode::<usize>(&[vec![0xff; 9], vec![2]].concat().into()), None);
}
