use super::*;

/// All times are in milliseconds. The last input arrives at `input`, and ends at 1,000.
fn gives_up(waited: u64, input: u64, pauses: bool) -> bool {
    let start = Instant::now();
    let at = |millis| start + Duration::from_millis(millis);
    let mut patience = Patience::default();
    patience.listen(at(0));
    patience.stop_listening();
    patience.listen(at(input));
    if pauses {
        patience.stop_listening();
    }
    patience.listen(at(1_000));
    patience.on_end_of_input(at(1_000));
    patience.stop_listening();
    let waited = Duration::from_millis(waited);
    assert_eq!(patience.gives_up_after(waited), patience.has_given_up());
    patience.has_given_up()
}

#[test]
fn only_a_client_that_was_silent_during_the_wait_has_given_up() {
    assert!(gives_up(150, 850, false));
    assert!(!gives_up(1_000, 851, false), "it has closed right after sending");
    assert!(!gives_up(149, 0, false), "it has closed for another reason");
    assert!(!gives_up(1_000, 0, true), "its input may have ended long ago");
}
