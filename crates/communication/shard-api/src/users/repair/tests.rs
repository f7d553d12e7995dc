use super::*;

const PREVIOUS: &str = "admin admin old\nleaver write old\nuser shop on >old ~* +@all\n\
    role reader ~a +get\nuser member on >old role=reader\n";

/// The resulting lines, without the first comment.
fn repair(new: impl AsRef<[u8]>, previous: &str) -> String {
    let repair = |previous: &[u8]| Users::repair(new.as_ref(), previous, NoPassword::Refused);
    let file = repair(previous.as_bytes());
    assert!(Users::parse(&file).is_ok());
    assert_eq!(repair(&file), file);
    String::from_utf8(file).expect("text").trim_start_matches("#\n").to_owned()
}

/// The resulting lines of users, separated by `; `.
fn users_after(new: impl AsRef<[u8]>) -> String {
    let file = repair(new, PREVIOUS);
    Vec::from_iter(file.lines().filter(|line| !line.starts_with("role "))).join("; ")
}

#[test]
fn valid_lines_apply_and_only_the_users_of_invalid_ones_stay() {
    const SHOP: &str = "user shop on >old ~* +@all";
    for (new, expected) in [
        ("admin read new\nuser joiner on >x ~leaver:* +@raed", "admin read new"),
        ("user joiner on +@raed", ""),
        ("joiner admin", ""),
        ("user shop on >new ~* +@all -flushal", SHOP),
        ("usr shop on >new", SHOP),
        ("user \"Shop\" on new", SHOP),
        ("usr admin on >new", "admin admin old"),
        ("leaver:new", "leaver write old"),
        ("leaver read new admin read new", "admin admin old; leaver write old"),
        ("leaver read new\nleaver raed newer", "leaver read new"),
        ("leaver read new\nuser joiner on leaver", "leaver read new"),
        ("leaver admin new\nleaver read newer", "leaver write old"),
        ("joiner admin new\njoiner read newer", ""),
    ] {
        assert_eq!(users_after(new), expected, "{new}");
    }
}

#[test]
fn an_invalid_line_that_says_off_turns_its_user_off() {
    for new in ["user shop off +@raed", "user shop on >old ~* +@all\nuser shop off"] {
        assert_eq!(users_after(new), "user shop off", "{new}");
    }
}

#[test]
fn a_role_stays_for_the_lines_that_depend_on_it() {
    assert_eq!(
        repair("role reader ~b +gte\nuser member on >new role=reader", PREVIOUS),
        "role reader ~a +get\nuser member on >new role=reader\n"
    );
    assert_eq!(
        repair("role reader ~b +get\nuser member on new role=reader", PREVIOUS),
        "role reader ~b +get\nuser member on >old role=reader\n"
    );
    assert_eq!(
        repair("user member on >new role=reader\nuser joiner on >x role=reader", PREVIOUS),
        "role reader ~a +get\nuser member on >old role=reader\n"
    );
}

#[test]
fn something_that_is_no_users_file_changes_nothing() {
    let large = "a read b\n".repeat(MAX_USERS_FILE_BYTES);
    for new in [&b"YWRtaW4gYWRtaW4gb2xk"[..], b"a\0 \0r\0", b"\xff\xfea\0b", large.as_bytes()] {
        assert_eq!(repair(new, PREVIOUS), PREVIOUS);
    }
    assert_eq!(repair("?", "ann read a\nbob write 1,2 b"), "ann read a\n");
}

#[test]
fn a_line_in_another_encoding_is_invalid_by_itself() {
    let new = b"# caf\xe9\r\nuser shop on >s\xe9same\r\nleaver read s\xe9same\r\ncy read c";
    assert_eq!(users_after(new), "cy read c; leaver write old; user shop on >old ~* +@all");
}

#[test]
fn a_valid_file_stays_as_it_is_and_the_result_fits() {
    assert_eq!(repair("# staff\r\nann read a", PREVIOUS), "# staff\r\nann read a");
    let users = |prefix: &str, role: &str| {
        let password = "p".repeat(500);
        String::from_iter((0..500).map(|it| format!("{prefix}{it} {role} {password}\n")))
    };
    let mistakes = String::from_iter((0..500).map(|it| format!("b{it}\n")));
    let file = repair(users("c", "read") + &mistakes, &users("b", "write"));
    assert!(file.matches(" read ").count() == 500 && file.contains("\nb0 write"));
}
