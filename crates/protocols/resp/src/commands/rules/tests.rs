//! The end-to-end test `acl::dry_run` compares the decisions with those of Redis.

use super::*;
use crate::commands::{Rights, Role, lookup};

fn rights(rules: &str) -> Rights {
    Rights::with_rules(Rules::parse(rules).expect(rules))
}

fn check(rules: &str, line: &str) -> Result<(), String> {
    let rights = rights(rules);
    let command = Command::new(&Vec::from_iter(line.split(' ')));
    let spec = lookup(command.name()).expect(line);
    rights.check(spec, &command, 1).map_err(|denial| rights.error_for(spec, denial))
}

#[test]
fn a_denial_names_the_command_the_key_or_the_channel() {
    let shop = "~shop:* %R~catalog:* %W~log:? &shop.* +@all -@dangerous +sort";
    for (rules, line, expected) in [
        (shop, "KEYS *", "run the 'keys' command"),
        (shop, "CONFIG SET a b", "run the 'config|set' command"),
        (shop, "MGET shop:1 billing:1", "access the 'billing:1' key"),
        (shop, "SET catalog:1 a", "access the 'catalog:1' key"),
        (shop, "SET log:1 a GET", "access the 'log:1' key"),
        (shop, "COPY log:1 shop:1", "access the 'log:1' key"),
        (shop, "EVAL script 1 catalog:1", "access the 'catalog:1' key"),
        (shop, "SORT shop:1 GET billing:*", "read all keys, as SORT needs for BY and GET"),
        (shop, "PUBLISH billing.a shop.a", "access the 'billing.a' channel"),
        (shop, "PSUBSCRIBE shop.a*", "access the 'shop.a*' channel"),
        (shop, "RINGKV.LOAD shop:1 a b c d", "run the 'ringkv.load' command"),
        ("+select|1", "SELECT 2", "run the 'select' command"),
        ("+select|1 -@fast", "SELECT 1", "run the 'select' command"),
        ("~* db=1 +@all", "ACL SETUSER a", "command; it needs the role admin for all databases"),
        ("~* db=1 +@all", "SLOWLOG GET", "command; it needs the role admin for all databases"),
        ("~* db=1 +@all", "FLUSHALL", "command; it needs the role admin for all databases"),
        ("~* db=2 +@all", "GET k", "its databases (2), for example in the URL"),
    ] {
        let error = check(rules, line).expect_err(line);
        assert!(
            error.starts_with("NOPERM this user has no") && error.ends_with(expected),
            "{error}"
        );
    }
    for (rules, line) in [
        (shop, "COPY catalog:1 log:1"),
        (shop, "EXISTS log:1 catalog:1"),
        (shop, "SORT shop:1 BY nosort GET #"),
        (shop, "PSUBSCRIBE shop.*"),
        (shop, "UNSUBSCRIBE billing.a"),
        ("%R~a %W~a +getset", "GETSET a b"),
        ("+select|1", "SELECT 1"),
        ("-@all", "AUTH a b"),
        ("~* db=1 +@all", "FLUSHDB"),
    ] {
        assert_eq!(check(rules, line), Ok(()), "{line}");
    }
}

#[test]
fn rules_are_printed_so_that_they_parse_again() {
    for (rules, printed) in [
        ("", "resetchannels -@all"),
        ("~a allkeys &a allchannels -get allcommands", "~* &* +@all"),
        ("%w~a %R~b %r~a &c +GET -get +@HASH", "~a %R~b resetchannels &c -@all -get +@hash"),
        ("db=16,3,300", "resetchannels db=3 -@all"),
        ("-cluster|meet +cluster +debug|sleep -debug", "resetchannels -@all +cluster -debug"),
        ("(~a) clearselectors ( +get ~b ) &*", "&* -@all (~b resetchannels -@all +get)"),
        ("&* () (&* db=1 ~f(x))", "&* -@all (resetchannels -@all) (~f(x[)] &* db=1 -@all)"),
        ("~a %R~* %W~* db=2,1", "~* resetchannels db=1,2 -@all"),
        (
            "resetdbs +config|get +config -config|set",
            "resetchannels resetdbs -@all +config -config|set",
        ),
        (
            "+@all -debug -@search -ft.search -client|pause +debug|sleep",
            "resetchannels +@all -debug -@search -ft.search -client|pause +debug|sleep",
        ),
    ] {
        let parsed = Rules::parse(rules).expect(rules);
        assert_eq!(parsed.to_string(), printed);
        assert_eq!(Rules::parse(printed), Ok(parsed));
    }
}

#[test]
fn a_rule_that_would_not_hold_is_refused() {
    let unknown = |rule: &str| RuleError::UnknownName(Some(rule.to_owned()));
    let many = String::from_iter((0..MAX_RULES_BYTES / 100).map(|it| format!("~{it:0100} ")));
    for (rules, expected) in [
        ("+@all -flushal", unknown("-flushal")),
        ("+@all -@dangeruos", unknown("-@dangeruos")),
        ("+@all -config|sett", unknown("-config|sett")),
        ("+ringkv.exec", unknown("+ringkv.exec")),
        ("+Zx9fQ2", RuleError::UnknownName(None)),
        ("+@all -select|1", RuleError::ForbiddenArgument),
        ("(+get ~a", RuleError::Unmatched),
        ("+get)", RuleError::UnknownName(None)),
        ("(+get (~a))", RuleError::Syntax),
        ("(clearselectors)", RuleError::Syntax),
        ("(+select|1))", RuleError::Syntax),
        ("(+@all -flushal)", unknown("-flushal")),
        ("(~* ~a)", RuleError::PatternAfterAll),
        (&"() ".repeat(MAX_RULES_BYTES / 20), RuleError::TooLong),
        ("~* ~a", RuleError::PatternAfterAll),
        ("&* &a", RuleError::PatternAfterAll),
        ("db=1,-1", RuleError::Databases),
        ("db=", RuleError::Databases),
        ("%X~a", RuleError::Syntax),
        ("~a\0", RuleError::Syntax),
        ("secret", RuleError::Syntax),
        (&many, RuleError::TooLong),
    ] {
        assert_eq!(Rules::parse(rules), Err(expected), "{rules}");
    }
}

#[test]
fn only_rules_without_any_limit_make_an_admin() {
    for (rules, is_admin, is_unrestricted) in [
        ("~* &* +@all", true, true),
        ("~* &* +@all -debug +debug -cluster|meet +cluster", true, true),
        ("+ping (~* &* +@all)", true, true),
        ("~* &* +@all -bgsave", false, true),
        ("~* &* +@all -cluster|meet", false, true),
        ("~* &* +@all -@search", false, true),
        ("~* +@all", false, false),
        ("~* +@all (&* +@all)", false, false),
        ("%R~* &* +@all", false, false),
        ("~* &* +@all -config|set", false, false),
        ("~* &* db=1 +@all", false, false),
    ] {
        let rights = rights(rules);
        assert_eq!(rights.role() == Role::Admin, is_admin, "{rules}");
        assert_eq!(rights.is_unrestricted(), is_unrestricted, "{rules}");
        assert_eq!(rights.script_rules().is_none(), is_unrestricted, "{rules}");
    }
}

#[test]
fn one_selector_must_allow_the_whole_command() {
    let split = "%R~* +@read (%W~a* +set +mset) (~b* +mset +sort) (&x +subscribe) (&y +subscribe)";
    let by_database = "(~a db=1 +@all) (~b db=2 +@all)";
    for (rules, line, denied) in [
        (split, "GET z", None),
        (split, "SET a 1", None),
        (split, "SUBSCRIBE y", None),
        (split, "SORT_RO b BY w*", None),
        (split, "SET b 1", Some("'b' key")),
        (split, "SET a 1 GET", Some("'a' key")),
        (split, "MSET b 1 a 1", Some("'a' key")),
        (split, "DEL a", Some("'del' command")),
        (split, "SUBSCRIBE y x", Some("'x' channel")),
        (split, "SORT b BY w*", Some("read all keys")),
        (by_database, "GET a", None),
        (by_database, "SELECT 2", None),
        (by_database, "FUNCTION LOAD code", None),
        (by_database, "GET b", Some("database 1")),
        (by_database, "MOVE a 2", Some("database 2")),
        (by_database, "SELECT 3", Some("database 3")),
        (by_database, "FLUSHALL", Some("'flushall' command")),
        ("db=1 +@all (+ping)", "FUNCTION LOAD code", Some("'function|load' command")),
        ("+ping (db=1 +@all)", "FUNCTION KILL", Some("'function|kill' command")),
        ("+function (db=1 +@all)", "FUNCTION LOAD code", None),
    ] {
        match (check(rules, line), denied) {
            (Err(error), Some(part)) => assert!(error.contains(part), "{rules}: {line}: {error}"),
            (outcome, _) => assert_eq!((outcome, denied), (Ok(()), None), "{rules}: {line}"),
        }
    }
}

#[test]
fn a_database_takes_the_right_to_select_it() {
    for (rules, databases, reads_all) in [
        ("~* +@all", 0xffff, true),
        ("~* +get (+select)", 0xffff, true),
        ("~* +@read +@write", 0b1, false),
        ("~* +@all -select +select|2", 0b101, false),
        ("~* db=1,2 +@all -select +select|2 +select|3", 0b100, false),
        ("~* db=1 +get", 0, false),
        ("~* +get (db=3 +select)", 0b1001, false),
        ("~* +ping (~* db=1 +@all) (~other db=2 +@all)", 0b10, false),
    ] {
        let (rights, get) = (rights(rules), Command::new(&["GET", "k"]));
        let has_key = |it: &u8| rights.rules().allows_key(*it, b"k", KeyPermission::Any);
        let seen = DatabaseSet::ALL.iter().filter(|it| rights.allows(*it)).filter(has_key);
        assert_eq!(seen.collect::<DatabaseSet>().bits(), databases, "{rules}");
        assert_eq!(rights.reads_all_keys(), reads_all, "{rules}");
        let anywhere = rights.rules().check_anywhere(lookup(b"get").expect("GET"), &get);
        assert_eq!(anywhere.is_ok(), databases != 0, "{rules}");
    }
}

#[test]
fn a_selector_with_databases_shows_nothing_of_the_others() {
    let member = rights("(~* &* db=1 +@all) (~b &* db=2 +@all)");
    assert_eq!(member.databases(), Some(DatabaseSet::from_bits(0b110)));
    let mixed = rights("+ping (~* &* db=1 +@all) (~b &* db=2 +@all)");
    assert!(!mixed.is_confined());
    for rights in [member, mixed] {
        assert!(!rights.may_monitor() && !rights.sees_other_users() && !rights.reads_all_keys());
        for (event, is_received) in
            [("0__:b", false), ("1__:a", true), ("2__:a", false), ("2__:b", true)]
        {
            let channel = format!("__keyspace@{event}");
            assert_eq!(rights.receives(channel.as_bytes(), b"set"), is_received, "{event}");
        }
    }
    let watcher = rights("db=1 +@all (+monitor +client|list)");
    assert!(watcher.may_monitor() && watcher.sees_other_users());
}

#[test]
fn only_a_user_who_can_learn_and_change_nothing_has_no_access() {
    let has_access = |rules: &str| Rules::parse(rules).expect(rules).have_access();
    for rules in [
        "",
        "+ping",
        "+@connection -@dangerous -client|tracking +@transaction +acl|whoami +cluster|info",
        "+@string +@hash +publish +subscribe (+select|1)",
    ] {
        assert!(!has_access(rules), "{rules}");
    }
    let rules = "%W~a &a (~a) (+keys) +flushall +flushdb +keys +keys|* +scan +randomkey +dbsize \
        +monitor +eval +eval_ro|x +evalsha +fcall_ro +script|load +script|kill +function|list \
        +info +slowlog|get +client|list +client|kill +client|tracking +pubsub|channels \
        +config|get +acl|log +@admin +@read +@write";
    for rule in rules.split(' ') {
        assert!(has_access(rule), "{rule}");
    }
}

#[test]
fn the_previous_release_gets_the_root_without_recent_names() {
    let text =
        "~a +@all -debug -backup -bless|set -@pathhash -acl|setrole -search.x -get (~* +get)";
    let rules = Rules::parse(text).expect("rules");
    assert_eq!(rules.for_previous_release(), "~a resetchannels +@all -debug -get");
}

#[test]
fn key_patterns_limit_the_events_of_a_user_with_all_channels() {
    for (rules, gets_foreign) in [
        ("~shop:* &*", false),
        ("&*", true),
        ("~shop:* &__key*", true),
        ("%R~* &*", true),
        ("~shop:* +@all (&* +@pubsub)", false),
    ] {
        let rights = rights(rules);
        assert!(rights.receives(b"__keyspace@0__:shop:1", b"set"), "{rules}");
        assert!(rights.receives(b"news", b"billing:1"), "{rules}");
        assert_eq!(rights.receives(b"__keyspace@0__:billing:1", b"set"), gets_foreign, "{rules}");
        assert_eq!(rights.receives(b"__keyevent@0__:set", b"billing:1"), gets_foreign, "{rules}");
    }
}
