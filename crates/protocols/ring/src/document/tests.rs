use super::*;
use crate::MIGRATION_PARTS;

const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
const OTHER: &str = "00000000000000000000000000000fff";
/// One frozen document per format version. Every later release must be able to read them.
const FIXTURES: [(u32, &str); 17] = [
    (1, include_str!("../../fixtures/ring-document-1.json")),
    (2, include_str!("../../fixtures/ring-document-2.json")),
    (3, include_str!("../../fixtures/ring-document-3.json")),
    (4, include_str!("../../fixtures/ring-document-4.json")),
    (5, include_str!("../../fixtures/ring-document-5.json")),
    (6, include_str!("../../fixtures/ring-document-6.json")),
    (7, include_str!("../../fixtures/ring-document-7.json")),
    (8, include_str!("../../fixtures/ring-document-8.json")),
    (9, include_str!("../../fixtures/ring-document-9.json")),
    (10, include_str!("../../fixtures/ring-document-10.json")),
    (11, include_str!("../../fixtures/ring-document-11.json")),
    (12, include_str!("../../fixtures/ring-document-12.json")),
    (13, include_str!("../../fixtures/ring-document-13.json")),
    (14, include_str!("../../fixtures/ring-document-14.json")),
    (15, include_str!("../../fixtures/ring-document-15.json")),
    (16, include_str!("../../fixtures/ring-document-16.json")),
    (17, include_str!("../../fixtures/ring-document-17.json")),
];

fn incarnation(number: usize) -> String {
    format!("{number:032x}")
}

fn sample(shards: usize) -> RingDocument {
    let members: Vec<(String, String)> =
        (0..shards).map(|number| (format!("kv-{number}"), incarnation(number))).collect();
    let members = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
    RingDocument::bootstrap(CLUSTER, Placement::Balanced, 10, members).unwrap()
}

fn check_invalid(change: impl FnOnce(&mut RingDocument), part_of_error: &str) {
    let mut document = sample(3).bootstrapped();
    change(&mut document);
    let error = document.validate().unwrap_err().to_string();
    assert!(error.contains(part_of_error), "{error}");
    assert!(RingDocument::from_json(document.to_json().as_bytes()).is_err());
    assert!(document.with_member_added("kv-9", CLUSTER).is_err());
}

#[test]
fn fixtures_round_trip_unchanged() {
    for (format, fixture) in FIXTURES {
        let document = RingDocument::from_json(fixture.as_bytes()).unwrap();
        let tag_migration = (format == 3).then_some(TagMigration { done: 17, moving: true });
        let mut expected = RingDocument { format, tag_migration, ..sample(3) };
        if matches!(format, 5 | 7 | 9 | 11 | 13) {
            expected.colocated_databases = DatabaseSet::from_iter([2, 15]);
            expected.closed_databases = DatabaseSet::from_iter([3]);
        }
        expected.restoring = format >= 15;
        if format == 13 {
            expected.members[0].salts.clear();
            expected.members[0].tokens = vec![0x2a, 0xab_cdef];
        }
        let expected = expected
            .bootstrapped()
            .with_member_removed("kv-1")
            .unwrap()
            .with_dead("kv-2", &incarnation(2), Some(OTHER))
            .unwrap();
        assert_eq!(document, RingDocument { term: 7, ..expected });
        assert_eq!(document.to_json(), fixture);
    }
}

#[test]
fn no_upgrade_gives_a_cluster_standalone_databases() {
    for (_, fixture) in FIXTURES {
        let document = RingDocument::from_json(fixture.as_bytes()).unwrap();
        assert!(!document.upgraded_to(ClusterVersion::NEWEST).unwrap().has_standalone_databases());
    }
    let fixture = include_str!("../../fixtures/ring-document-15-new.json");
    let new = RingDocument::from_json(fixture.as_bytes()).unwrap();
    assert_eq!(new.to_json(), fixture);
    assert!(new.with_member_added("kv-3", OTHER).unwrap().has_standalone_databases());
}

#[test]
fn every_format_maps_to_a_version_and_a_mode_and_back() {
    let versions = FIXTURES.map(|(_, fixture)| {
        let document = RingDocument::from_json(fixture.as_bytes()).unwrap();
        let mut encoded = document.clone();
        encoded.encode_format(document.version(), document.mode());
        assert_eq!(encoded, document);
        document.version().number()
    });
    assert_eq!(versions, [2, 2, 2, 2, 5, 5, 7, 7, 9, 9, 11, 11, 13, 13, 15, 16, 17]);
}

#[test]
fn slots_are_split_only_without_hash_tags() {
    let new = sample(3);
    for (format, splits) in [(1, true), (2, false)] {
        let document = RingDocument { format, ..new.clone() };
        let tokens = document.members.iter().flat_map(|member| document.tokens(member));
        assert_eq!(tokens.filter(|token| *token != token.slot_start()).count() > 0, splits);
    }
}

#[test]
fn hash_tag_migration_proceeds_part_by_part() {
    let new = sample(3).bootstrapped();
    assert_eq!(new.with_hash_tags().unwrap(), new);
    let old = RingDocument { format: 1, ..new.clone() };
    let mut document = old.with_hash_tags().unwrap();
    let mut n_documents = 1;
    while document.format != 2 {
        assert_eq!((document.hash_tags() == HashTags::On, document.format), (false, 3));
        assert_eq!(document.upgraded_to(ClusterVersion::NEWEST).unwrap(), document);
        document = document.with_tags_migrated().unwrap();
        n_documents += 1;
    }
    let upgraded = document.upgraded_to(ClusterVersion::NEWEST).unwrap();
    assert_eq!(upgraded, RingDocument { epoch: document.epoch + 1, ..new });
    assert_eq!(upgraded.upgraded_to(ClusterVersion::V0_3).unwrap(), upgraded);
    assert_eq!(n_documents, u32::from(MIGRATION_PARTS) + 3);
}

#[test]
fn finishing_a_restore_changes_only_the_mode() {
    let plain = sample(3).bootstrapped();
    assert_eq!(plain.restored().unwrap(), plain);
    let restoring = RingDocument { restoring: true, ..plain.clone() };
    assert_eq!(restoring.hash_tags(), HashTags::On);
    assert!(restoring.with_member_added("kv-3", OTHER).unwrap().is_restoring());
    assert!(restoring.with_hash_tags().unwrap().is_restoring());
    for (format, restored) in [(4, 2), (6, 5), (8, 7), (10, 9), (12, 11), (14, 13)] {
        let older = RingDocument { format, ..plain.clone() };
        assert_eq!(older.restored().unwrap().format, restored);
        assert!(older.upgraded_to(ClusterVersion::NEWEST).unwrap().is_restoring());
    }
    assert_eq!(restoring.restored().unwrap(), RingDocument { epoch: plain.epoch + 1, ..plain });
}

fn assignment_of(document: &RingDocument) -> crate::RangeMap<String> {
    crate::Ring::from_document(document).unwrap().assignment()
}

#[test]
fn chosen_tokens_give_any_slot_to_any_member() {
    let hashed = sample(3).bootstrapped();
    let mut assignment = assignment_of(&hashed);
    for (point, owner) in [(Point::MIN, "kv-1"), (Point::MAX, "kv-2"), (Point::of(b"tag"), "kv-0")]
    {
        assignment.insert(point.slot(), owner.to_owned());
    }
    let chosen = hashed.with_assignment(&assignment).unwrap();
    assert!(chosen.has_chosen_tokens() && !hashed.has_chosen_tokens());
    let stored = RingDocument::from_json(chosen.to_json().as_bytes()).unwrap();
    assert_eq!(assignment_of(&stored), assignment);

    let removed = chosen.with_member_removed("kv-1").unwrap();
    let moves = crate::diff(&assignment, &assignment_of(&removed));
    assert!(!moves.is_empty() && moves.iter().all(|one| one.source == "kv-1"));
    let added = chosen.with_member_added("kv-3", OTHER).unwrap();
    let moves = crate::diff(&assignment, &assignment_of(&added));
    assert!(!moves.is_empty() && moves.iter().all(|one| one.target == "kv-3"));
}

#[test]
fn invalid_chosen_tokens_are_rejected() {
    let hashed = sample(3).bootstrapped();
    let point = Point::of(b"key");
    let split_slot = crate::RingRange::new(point, point).unwrap();
    for (range, owner) in [(split_slot, "kv-0"), (point.slot(), "kv-9")] {
        let mut assignment = assignment_of(&hashed);
        assignment.insert(point.slot(), "kv-1".to_owned());
        assignment.insert(range, owner.to_owned());
        assert_eq!(hashed.with_assignment(&assignment), Err(DocumentError::Assignment));
    }
    let choose = |document: &mut RingDocument, count| {
        document.members[0].salts.clear();
        document.members[0].tokens = vec![1; count];
    };
    check_invalid(|document| choose(document, MAX_CHOSEN_TOKENS + 1), "at most 65536 chosen");
    let older = |document: &mut RingDocument| {
        choose(document, 1);
        document.format = 11;
    };
    check_invalid(older, "format 11 cannot have chosen tokens");
    for tokens in ["00002", "+0002a", "00002g"] {
        let json = FIXTURES[12].1.replace("00002aabcdef", tokens);
        assert!(RingDocument::from_json(json.as_bytes()).is_err(), "{tokens}");
    }
}

#[test]
fn a_newer_format_is_reported_as_unknown() {
    let error = RingDocument::from_json(br#"{"format": 18, "all": "different"}"#).unwrap_err();
    assert_eq!(error, DocumentError::UnknownFormat(18));
    let error = RingDocument::from_json(b"{").unwrap_err();
    assert!(matches!(error, DocumentError::Unreadable(_)));
}

#[test]
fn invalid_documents_are_rejected() {
    check_invalid(|document| document.format = 18, "format 18");
    // Release 0.3.0 would ignore the field, and serve a partly restored cluster.
    check_invalid(|ring| (ring.format, ring.restoring) = (13, true), "the field `restoring`");
    let two = DatabaseSet::from_iter([2]);
    check_invalid(|it| (it.format, it.colocated_databases) = (2, two), "cannot have colocated");
    check_invalid(|it| (it.format, it.closed_databases) = (4, two), "cannot have colocated");
    check_invalid(|document| document.format = 3, "format 3 cannot have");
    let migration = Some(TagMigration::default());
    check_invalid(|document| document.tag_migration = migration, "format 17 cannot have");
    let beyond = Some(TagMigration { done: MIGRATION_PARTS, moving: true });
    check_invalid(|document| (document.format, document.tag_migration) = (3, beyond), "done: 256");
    check_invalid(|document| document.cluster = "me".into(), "cluster");
    check_invalid(|document| document.epoch = 0, "epoch");
    // The limit guarantees that the epoch of a valid document can be incremented without overflow.
    check_invalid(|document| document.epoch = MAX_EPOCH + 1, "epoch");
    check_invalid(|document| document.term = MAX_EPOCH + 1, "term");
    check_invalid(|document| document.virtual_nodes = 0, "virtual nodes");
    check_invalid(|document| document.virtual_nodes = MAX_VIRTUAL_NODES + 1, "virtual nodes");
    check_invalid(|document| document.members.clear(), "1 to 256 shards");
    check_invalid(|document| document.members[0].name = "kv-1".into(), "kv-1 is already in");
    check_invalid(|document| document.members[0].name = String::new(), "name");
    check_invalid(|document| document.members[0].name = "a b".into(), "shard name `a b`");
    check_invalid(|document| document.members[0].name = "x".repeat(254), "253 letters");
    check_invalid(|document| document.members[0].incarnation = "ABC".into(), "incarnation");
    check_invalid(|document| document.members[0].salts.clear(), "10 salts, each below 8; it has 0");
    check_invalid(|document| document.members[0].salts[0] = CANDIDATES, "salts");
    check_invalid(|document| document.placement = Placement::Classic, "salts");
    let dead = DeadShard { name: "kv-1".into(), incarnation: incarnation(1), settled: false };
    check_invalid(|document| document.dead.push(dead), "declared lost");
}

#[test]
fn the_member_limit_is_enforced() {
    let members: Vec<String> = (0..=MAX_MEMBERS).map(|number| format!("kv-{number}")).collect();
    let some = |count: usize| {
        let members = members.iter().take(count).map(|name| (&**name, CLUSTER));
        RingDocument::bootstrap(CLUSTER, Placement::Classic, 1, members)
    };
    let full = some(MAX_MEMBERS).unwrap().bootstrapped();
    assert_eq!(some(MAX_MEMBERS + 1), Err(DocumentError::MemberCount(MAX_MEMBERS + 1)));
    assert_eq!(
        full.with_member_added("one-more", CLUSTER),
        Err(DocumentError::MemberCount(MAX_MEMBERS + 1))
    );
    assert_eq!(some(0), Err(DocumentError::MemberCount(0)));
}

#[test]
fn adding_and_removing_members_advances_the_epoch() {
    let document = sample(2);
    assert_eq!((document.epoch, document.phase), (1, Phase::Bootstrapping));
    assert_eq!(document.with_member_added("kv-2", CLUSTER), Err(DocumentError::Bootstrapping));
    let document = document.bootstrapped();
    let grown = document.with_member_added("kv-2", &incarnation(2)).unwrap();
    assert_eq!(grown.epoch, document.epoch + 1);
    assert_eq!(grown.members[..2], document.members[..]);
    assert_eq!(
        grown.with_member_added("kv-2", CLUSTER),
        Err(DocumentError::AlreadyMember("kv-2".into()))
    );
    assert_eq!(grown.with_member_removed("kv-7"), Err(DocumentError::NotAMember("kv-7".into())));
    let one = grown.with_member_removed("kv-0").unwrap().with_member_removed("kv-2").unwrap();
    assert_eq!(one.with_member_removed("kv-1"), Err(DocumentError::LastMember));
}

#[test]
fn a_lost_volume_never_serves_again() {
    let document = sample(3).bootstrapped();
    let replaced = document.with_dead("kv-1", &incarnation(1), Some(OTHER)).unwrap();
    assert!(replaced.is_dead("kv-1", &incarnation(1)));
    let member = replaced.member("kv-1").unwrap();
    assert_eq!((&*member.incarnation, &member.salts), (OTHER, &document.members[1].salts));

    let gone = document.with_dead("kv-1", &incarnation(1), None).unwrap();
    assert!(gone.member("kv-1").is_none());
    assert!(matches!(
        gone.with_member_added("kv-1", &incarnation(1)),
        Err(DocumentError::Dead { .. })
    ));
    assert!(gone.with_member_added("kv-1", OTHER).is_ok());
}

#[test]
fn a_shard_that_is_still_leaving_rejoins_with_its_old_tokens() {
    let members: Vec<String> = (0..5).map(|number| format!("kv-{number}")).collect();
    let members = members.iter().map(|name| (&**name, CLUSTER));
    let before =
        RingDocument::bootstrap(CLUSTER, Placement::Balanced, 100, members).unwrap().bootstrapped();
    let left = before.with_member_removed("kv-1").unwrap();
    assert_eq!(left.leaving, [before.members[1].clone()]);

    let back = left.with_member_added("kv-1", CLUSTER).unwrap();
    assert_eq!(back.members.last(), Some(&before.members[1]));
    assert!(back.leaving.is_empty());

    let recreated = left.with_member_added("kv-1", OTHER).unwrap();
    assert_ne!(recreated.members[4].salts, before.members[1].salts);
    assert_eq!(recreated.leaving, left.leaving);

    let retired = left.with_leaver_retired("kv-1", CLUSTER).unwrap();
    assert!(retired.leaving.is_empty());
    assert!(retired.with_leaver_retired("kv-1", CLUSTER).is_err());
    assert!(left.with_dead("kv-1", CLUSTER, None).unwrap().leaving.is_empty());
}

#[test]
fn a_dead_shard_stays_dead_after_its_ranges_are_reassigned() {
    let dead = sample(3).bootstrapped().with_dead("kv-1", &incarnation(1), None).unwrap();
    assert!(!dead.dead[0].settled);
    let settled = dead.with_dead_settled().unwrap();
    assert!(settled.dead[0].settled && settled.is_dead("kv-1", &incarnation(1)));
}
