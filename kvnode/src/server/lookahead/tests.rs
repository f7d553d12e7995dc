use resp::Command;

use super::*;

#[test]
fn the_number_and_the_size_of_the_commands_are_limited() {
    for (n_bytes, n_expected) in [(1, MAX_LOOKAHEAD_COMMANDS), (MAX_LOOKAHEAD_BYTES / 2, 2)] {
        let mut lookahead = Lookahead::default();
        while lookahead.has_room() {
            let input = Ok(Decoded::Command(Command::new(&[vec![0; n_bytes]])));
            lookahead.push(Queued { input, prefetch_task: None, deadline: Instant::now() });
        }
        assert_eq!(std::iter::from_fn(|| lookahead.pop()).count(), n_expected);
        assert_eq!(lookahead.n_bytes(), 0);
    }
}
