//! The end-to-end test `acl::dry_run` compares the decisions with those of Redis.

use super::*;
use crate::commands::{Rights, Role, lookup};

fn check(rules: &str, line: &str) -> Result<(), String> {
    let rights = Rights::with_rules(Rules::parse(rules).expect(rules));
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
        ("(+get ~a)", RuleError::Selector),
        ("~* ~a", RuleError::PatternAfterAll),
        ("&* &a", RuleError::PatternAfterAll),
        ("db=16", RuleError::Databases),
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
    for (rules, is_admin) in [
        ("~* &* +@all -debug -shutdown", true),
        ("~* +@all", false),
        ("%R~* &* +@all", false),
        ("~* &* +@all -config|set", false),
        ("~* &* db=1 +@all", false),
    ] {
        let rights = Rights::with_rules(Rules::parse(rules).expect(rules));
        assert_eq!(rights.role() == Role::Admin, is_admin, "{rules}");
        assert_eq!(rights.script_rules().is_none(), is_admin, "{rules}");
    }
}

#[test]
fn key_patterns_limit_the_events_of_a_user_with_all_channels() {
    for (rules, gets_foreign) in
        [("~shop:* &*", false), ("&*", true), ("~shop:* &__key*", true), ("%R~* &*", true)]
    {
        let rights = Rights::with_rules(Rules::parse(rules).expect(rules));
        assert!(rights.receives(b"__keyspace@0__:shop:1", b"set"), "{rules}");
        assert!(rights.receives(b"news", b"billing:1"), "{rules}");
        assert_eq!(rights.receives(b"__keyspace@0__:billing:1", b"set"), gets_foreign, "{rules}");
        assert_eq!(rights.receives(b"__keyevent@0__:set", b"billing:1"), gets_foreign, "{rules}");
    }
}
