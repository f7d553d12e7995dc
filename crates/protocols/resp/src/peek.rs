//! Pure. Previews the commands in a buffer without consuming them.

use crate::number::{NumberLine, read_line};

/// Reads the command at the start of `input` into `args`, and advances `input` past it. Returns
/// `None` for an incomplete or inline command, and for one with more arguments than `args` holds.
///
/// The result is only a hint: [`CommandDecoder`](crate::CommandDecoder) may reject the command.
#[inline]
pub fn peek_command<'a, 'b>(
    input: &mut &'a [u8],
    args: &'b mut [&'a [u8]],
) -> Option<&'b [&'a [u8]]> {
    let args = args.get_mut(..take_length(input, b'*')?)?;
    for arg in &mut *args {
        let length = take_length(input, b'$')?;
        *arg = input.split_off(..length)?;
        *input = input.strip_prefix(b"\r\n")?;
    }
    Some(args)
}

#[inline]
fn take_length(input: &mut &[u8], marker: u8) -> Option<usize> {
    let line = input.strip_prefix(&[marker])?;
    let NumberLine::Number { value, size } = read_line(line) else { return None };
    *input = line.get(size..)?;
    value.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::Command;

    fn peeked(mut input: &[u8]) -> Option<Command> {
        peek_command(&mut input, &mut [&[][..]; 3]).map(Command::new)
    }

    proptest! {
        #[test]
        fn only_whole_and_valid_frames_are_previewed(
            args in vec(vec(any::<u8>(), 0..12), 0..5),
            position: Index,
            byte: u8,
        ) {
            let command = Command::new(&args);
            let mut frame = command.raw().to_vec();
            prop_assert_eq!(peeked(&frame), (args.len() <= 3).then_some(command));
            prop_assert_eq!(peeked(frame.split_at(position.index(frame.len())).0), None);
            *position.get_mut(&mut frame) = byte;
            prop_assert!(peeked(&frame).is_none_or(|it| frame.starts_with(it.raw())));
        }
    }
}
