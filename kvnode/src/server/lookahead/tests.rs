use resp::Command;

use super::*;

#[test]
fn the_number_and_the_size_of_the_commands_are_limited() {
    for (n_bytes, n_expected) in [(1, INITIAL_LOOKAHEAD_COMMANDS), (MAX_LOOKAHEAD_BYTES / 2, 2)] {
        let mut lookahead = Lookahead::default();
        while lookahead.has_room() {
            let input = Ok(Decoded::Command(Command::new(&[vec![0; n_bytes]])));
            lookahead.push(Queued {
                input,
                header: None,
                number: 0,
                prefetch_task: None,
                deadline: Instant::now(),
            });
        }
        assert_eq!(std::iter::from_fn(|| lookahead.pop()).count(), n_expected);
        assert_eq!(lookahead.n_bytes(), 0);
    }
}

#[test]
fn the_more_a_cold_command_reads_the_fewer_are_read_ahead() {
    for (n_bytes, limit) in [
        (1, MAX_LOOKAHEAD_COMMANDS),
        (MAX_PREFETCH_BYTES / 10, 10),
        (2 * MAX_PREFETCH_BYTES, MIN_LOOKAHEAD_COMMANDS),
    ] {
        let mut lookahead = Lookahead::default();
        lookahead.observe_miss().spend(n_bytes);
        assert_eq!(lookahead.max_commands(), limit);
        let input = Ok(Decoded::Command(Command::new(&["PING"])));
        lookahead.push(Queued {
            input,
            header: None,
            number: 0,
            prefetch_task: None,
            deadline: Instant::now(),
        });
        lookahead.observe_miss();
        assert_eq!(lookahead.max_commands(), limit, "the limit holds until the next size is known");
    }
}
