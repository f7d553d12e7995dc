use resp::commands::RuleError;

use super::*;

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn role_with(users: &Users, name: &str, password: &str) -> Option<Role> {
    users
        .authenticate(name.as_bytes(), password.as_bytes(), Origin::File)
        .map(|user| user.rights.role())
}

#[test]
fn a_user_is_authenticated_by_either_of_their_own_passwords() {
    let users = Users::parse(b"ann read a#1\nbob write old new\n").expect("users");
    for (name, password, expected) in [
        ("ann", "a#1", Some(Role::Read)),
        ("bob", "old", Some(Role::Write)),
        ("bob", "new", Some(Role::Write)),
        ("bob", "a#1", None),
        ("bob", "oldold", None),
        ("bob", "", None),
        ("Ann", "a#1", None),
        ("default", "a#1", None),
    ] {
        assert_eq!(role_with(&users, name, password), expected, "{name} {password}");
    }
    assert!(!format!("{users:?}").contains("old"));
    assert_eq!(role_with(&Users::default(), "", ""), None);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let lines = ["# staff", "", "  ann\tREAD  sésame ", " # bob", "bob\u{a0}admin b"];
    for end in ["\n", "\r\n", "\r", "\n\u{feff}"] {
        let marked = format!("{BOM}{}", lines.join(end));
        for file in [utf16(&marked), marked.into(), lines.join(end).into()] {
            let users = Users::parse(&file).expect("users");
            assert_eq!(role_with(&users, "ann", "sésame"), Some(Role::Read), "{file:?}");
            assert_eq!((users.count(), role_with(&users, "bob", "b")), (2, Some(Role::Admin)));
        }
    }
    assert_eq!(Users::parse(b"ann read s\xe9same"), Err(TextError::Invalid.into()));
    assert_eq!(Users::parse(&utf16("ann read a")), Err(TextError::Nul.into()));
    for (empty, is_blank) in [("", true), ("\u{feff}\r\n", true), ("# nobody", false)] {
        let users = Users::parse(empty.as_bytes()).expect("users");
        assert_eq!((users.count(), users.is_blank()), (0, is_blank));
    }
}

#[test]
fn an_error_names_the_line_without_quoting_it() {
    let (name, password) = ("n".repeat(MAX_NAME_BYTES), "p".repeat(MAX_SECRET_BYTES));
    assert!(Users::parse(format!("{name} read {password}").as_bytes()).is_ok());
    let passwords = String::from_iter((0..65).map(|number| format!(">{number} ")));
    for (line, expected) in [
        ("bob hunter2", LineError::Fields),
        ("bob read hunter2 # a comment", LineError::Fields),
        ("bob:hunter2 read x", LineError::Name),
        (&format!("{name}n read hunter2"), LineError::Name),
        ("bob hunter2 read", LineError::Role),
        ("bob hunter2:1 read", LineError::Role),
        ("bob admin:1 hunter2", LineError::ConfinedAdmin),
        ("bob monitor:1 hunter2", LineError::ConfinedAdmin),
        ("user", LineError::Fields),
        ("user bob on hunter2", AccountError::Rule(RuleError::Syntax).into()),
        ("user bob on (+get >hunter2)", AccountError::Rule(RuleError::Syntax).into()),
        ("user bob on >hunter2 (+get", AccountError::Rule(RuleError::Unmatched).into()),
        ("user bob on role=hunter2", AccountError::Role(AclRoleError::Unknown).into()),
        ("role staff on >hunter2", AccountError::Rule(RuleError::Syntax).into()),
        ("bob read role=staff hunter2", LineError::AclRule),
        ("user bob on >hunter2 # a comment", AccountError::Hash.into()),
        ("user bob on #hunter2", AccountError::Hash.into()),
        ("user bob on <hunter2", AccountError::NoSuchPassword.into()),
        ("user bob on >hunter2 nopass +keys", AccountError::NoPassword.into()),
        (&format!("user bob {passwords}"), AccountError::TooManyPasswords.into()),
        ("user ann on >hunter2", LineError::Duplicate),
        ("bob write:hunter2 x", LineError::Databases),
        ("bob write: hunter2", LineError::Databases),
        ("bob write:1, hunter2", LineError::Databases),
        ("bob write:16 hunter2", LineError::Databases),
        ("bob write:01 hunter2", LineError::Databases),
        ("bob write:1,1 hunter2", LineError::Databases),
        ("bob write:1-3 hunter2", LineError::Databases),
        ("bob write:1, 2 hunter2", LineError::Databases),
        ("bob write:1 ,2 hunter2", LineError::DetachedRole),
        ("bob write:1 2 hunter2", LineError::DetachedRole),
        ("bob write:1 4-5 hunter2", LineError::DetachedRole),
        ("bob write:1 read:2 hunter2", LineError::DetachedRole),
        ("bob write 1,2 hunter2", LineError::DetachedRole),
        ("bob write hunter2 1,2", LineError::DetachedRole),
        ("bob write 2", LineError::DetachedRole),
        ("bob read write hunter2", LineError::DetachedRole),
        ("bob read = hunter2", LineError::Punctuation),
        ("bob read hunter2 ~shop:*", LineError::AclRule),
        ("bob read >hunter2", LineError::AclRule),
        ("bob read hunter2 #comment", LineError::Quoted),
        ("bob read \"hunter2 two\"", LineError::Quoted),
        ("bob read hunter2\x01", LineError::Password),
        ("bob read hunter2\u{fffd}", LineError::Password),
        (&format!("bob read hunter2 {password}p"), LineError::Password),
        ("ann write hunter2", LineError::Duplicate),
    ] {
        let error = Users::parse(format!("ann read a\r\n\r\n{line}").as_bytes());
        let error = error.expect_err(line);
        assert_eq!(error, UsersError::Lines(vec![(3, expected)]), "{line}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn the_size_of_the_file_is_limited() {
    assert!(Users::parse(&vec![b'#'; MAX_USERS_FILE_BYTES]).is_ok());
    assert_eq!(Users::parse(&vec![b'#'; MAX_USERS_FILE_BYTES + 1]), Err(UsersError::TooLarge));
}

#[test]
fn a_role_may_name_databases() {
    let users = Users::parse(b"ann write a\nbob WRITE:3,1 b\ncy read:0 c").expect("users");
    for (name, rights, first) in
        [("ann", "write", None), ("bob", "write:1,3", Some(3)), ("cy", "read:0", Some(0))]
    {
        assert_eq!(users.get(name).expect(name).rights().to_string(), rights);
        assert_eq!(users.first_database(name), first);
    }
    assert_eq!(users.first_confined_line(), Some(2));
}

#[test]
fn all_invalid_lines_are_named_within_limits() {
    let error = Users::parse(b"a\nann read a\nbob raed hunter2").expect_err("an error").to_string();
    assert!(error.starts_with("line 1: expected") && error.contains(". Also line 3: the second"));
    let error = Users::parse("a\n".repeat(5_000).as_bytes()).expect_err("an error").to_string();
    assert_eq!(error.matches("expected").count(), MAX_EXPLAINED_LINES);
    assert!(
        error.contains("Also line 11, 12,") && error.ends_with("110, and 4890 more"),
        "{error}"
    );
}

#[test]
fn the_roles_of_valkey_become_selectors() {
    let file = "user ann on >a role=gone clearselectors role=read,ann\n\
        role read %R~* resetchannels -@all +@read (~f:* db=1 +set)\n\
        role ann ~f(x) &* -@all +del\n\
        user bob on >b role=read resetroles\n\
        role write s3cret\n";
    let users = Users::parse(file.as_bytes()).expect("users");
    let rules = |name| users.get(name).expect(name).rights().to_string();
    assert_eq!(
        rules("ann"),
        "resetchannels -@all (%R~* resetchannels -@all +@read) (~f:* resetchannels db=1 -@all \
         +set) (~f(x[)] &* -@all +del)"
    );
    assert_eq!([rules("bob"), rules("role")], ["resetchannels -@all", "write"]);
    assert_eq!(users.count(), 3);
    let duplicate = Err(UsersError::Lines(vec![(2, LineError::Duplicate)]));
    assert_eq!(Users::parse(b"role a +get\nrole a +set"), duplicate);
}

#[test]
fn lines_that_the_previous_release_refuses_are_found() {
    for (line, is_new) in [
        ("user a on >(b ~* db=1,2 +@all -debug clearselectors", false),
        ("user a off nopass ~* +@all", false),
        ("a read (b", false),
        ("role a +get", true),
        ("user a resetroles", true),
        ("user a (+get)", true),
        ("user a -BACKUP +@all", true),
        ("user a db=1,16", true),
        ("user a on nopass +ping", true),
    ] {
        let users = Users::parse(line.as_bytes()).expect(line);
        assert_eq!(users.first_line_unknown_to_previous().is_some(), is_new, "{line}");
    }
}

#[test]
fn an_acl_file_of_redis_is_accepted_as_it_is() {
    let file = "user default off nopass sanitize-payload ~* &* +@all\n\
        USER admin on #2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881 \
        ~* &* +@all\n\
        user app:prod on >old >new <old db=2,3 ~app:* +@read\n\
        user gone off >x\n\
        user write s3cret\n";
    let users = Users::parse(file.as_bytes()).expect("users");
    for (name, password, expected) in [
        ("default", "x", None),
        ("admin", "x", Some(Role::Admin)),
        ("app:prod", "new", Some(Role::Write)),
        ("app:prod", "old", None),
        ("gone", "x", None),
        ("user", "s3cret", Some(Role::Write)),
    ] {
        assert_eq!(role_with(&users, name, password), expected, "{name} {password}");
    }
    assert_eq!(Vec::from_iter(users.logins().map(|(name, _)| name)), ["app:prod", "user"]);
    assert_eq!((users.first_acl_line(), users.first_database("app:prod")), (Some(1), Some(2)));
}

#[test]
fn nopass_needs_the_consent_of_the_owner() {
    let file = b"user default on nopass ~* +@read";
    assert_eq!(
        Users::parse(file),
        Err(UsersError::Lines(vec![(1, AccountError::NoPassword.into())]))
    );
    let users = Users::parse_with(file, NoPassword::Allowed).expect("users");
    assert_eq!(role_with(&users, "default", "anything"), Some(Role::Write));
    let users = Users::parse(b"user health on nopass -@all +ping").expect("users");
    assert_eq!(role_with(&users, "health", "anything"), Some(Role::Write));
    assert!(Users::parse(b"user health on nopass role=all\nrole all ~* +get").is_err());
}
