//! Decodes the keys that a terminal in raw mode sends.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopKey {
    /// A single character: a letter, a digit, or a control character such as Tab.
    Letter(char),
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
}

/// Control sequences of keys. Terminals send different sequences for the same key.
const SEQUENCES: [(&[u8], TopKey); 14] = [
    (b"\x1b[A", TopKey::Up),
    (b"\x1bOA", TopKey::Up),
    (b"\x1b[B", TopKey::Down),
    (b"\x1bOB", TopKey::Down),
    (b"\x1b[5~", TopKey::PageUp),
    (b"\x1b[6~", TopKey::PageDown),
    (b"\x1b[H", TopKey::Home),
    (b"\x1bOH", TopKey::Home),
    (b"\x1b[1~", TopKey::Home),
    (b"\x1b[7~", TopKey::Home),
    (b"\x1b[F", TopKey::End),
    (b"\x1bOF", TopKey::End),
    (b"\x1b[4~", TopKey::End),
    (b"\x1b[8~", TopKey::End),
];

/// Returns the keys in the input. Unknown control sequences are skipped, so that their letters have no effect.
pub fn decode(mut input: &[u8]) -> Vec<TopKey> {
    let mut keys = Vec::new();
    while let Some(first) = input.first() {
        let known = SEQUENCES.iter().find(|(sequence, _)| input.starts_with(sequence));
        let length = match known {
            Some((sequence, key)) => {
                keys.push(*key);
                sequence.len()
            }
            None if *first == b'\x1b' && input.len() > 1 => unknown_length(input),
            None => {
                keys.push(TopKey::Letter(char::from(*first)));
                1
            }
        };
        input = &input[length..];
    }
    keys
}

/// Returns the length of an unknown control sequence. `ESC [` starts a sequence that ends with a letter or `~`. Other
/// sequences have two bytes, or three if the second one is `O`.
fn unknown_length(input: &[u8]) -> usize {
    match input[1] {
        b'[' => {
            input[2..].iter().position(|byte| (0x40..=0x7e).contains(byte)).map_or(input.len(), |at| at + 3)
        }
        b'O' => input.len().min(3),
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_are_decoded() {
        use TopKey::{Down, End, Letter, PageDown, Up};
        #[rustfmt::skip]
        let cases: [(&[u8], &[TopKey]); 8] = [
            (b"",                   &[]),
            (b"P\t\x03",            &[Letter('P'), Letter('\t'), Letter('\x03')]),
            (b"\x1b[A\x1bOBq",      &[Up, Down, Letter('q')]),
            (b"\x1b[6~\x1b[F",      &[PageDown, End]),
            (b"\x1b",               &[Letter('\x1b')]),
            (b"\x1b[1;5Cq",         &[Letter('q')]), // Ctrl-Right
            (b"\x1bOPq\x1bqR",      &[Letter('q'), Letter('R')]), // F1, and Alt-Q
            (b"\x1b[20",            &[]),
        ];
        for (input, expected) in cases {
            assert_eq!(decode(input), expected, "{}", input.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn no_input_panics(input in prop::collection::vec(prop_oneof![Just(0x1b), Just(b'['), Just(b'O'), any::<u8>()], 0..12)) {
            prop_assert!(decode(&input).len() <= input.len());
        }
    }
}
