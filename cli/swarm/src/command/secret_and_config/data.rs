//! Reads the value of a secret or config from a file or standard input, or generates a random value. The value is never
//! displayed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, stdin};
use std::str::FromStr;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::random::{Random, SystemRandom};

use crate::exit::CommandFailure;

/// Maximum number of bytes that are read from a file or standard input. This is one byte more than a config can have,
/// so that the daemon rejects longer values with its own error message.
const VALUE_BYTES_READ_MAX: u64 = 1_024_000;
/// Maximum length of a generated value, in characters.
const LENGTH_MAX: u32 = 4_096;

#[derive(Clone, Debug, clap::Args)]
pub struct DataArgs {
    /// File with the content, or - for STDIN
    #[arg(value_name = "FILE|-", conflicts_with = "generate")]
    pub file: Option<String>,

    /// Generate a random value without displaying it
    #[arg(long, help_heading = "Generating")]
    pub generate: bool,

    /// Number of characters to generate
    #[arg(long, value_name = "N", requires = "generate", default_value_t = 32, help_heading = "Generating")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(LENGTH_MAX)))]
    pub length: u32,

    /// Characters to choose from: alnum, hex, digits, letters, symbols, or chars:CHARACTERS
    #[arg(long, requires = "generate", default_value = "alnum", help_heading = "Generating")]
    pub alphabet: Alphabet,
}

impl DataArgs {
    /// Returns the value in base64, as the API expects it, or `None` if the options specify neither a file nor
    /// `--generate`.
    pub fn read(&self) -> anyhow::Result<Option<Sensitive>> {
        let value = match self.file.as_deref() {
            None if self.generate => self.alphabet.generate(self.length, &mut SystemRandom),
            None => return Ok(None),
            Some("-") => read(&mut stdin().lock()).context("cannot read the value from STDIN")?,
            Some(path) => {
                let file = File::open(path).with_context(|| format!("cannot open {path}"))?;
                read(&mut &file).with_context(|| format!("cannot read {path}"))?
            }
        };
        Ok(Some(Sensitive::new(STANDARD.encode(value.reveal()))))
    }
}

/// Returns the error for a command that requires a value but was called without one.
pub fn missing_value() -> anyhow::Error {
    CommandFailure::usage("no value given: pass a file, - for standard input, or --generate").into()
}

fn read(source: &mut dyn Read) -> std::io::Result<SensitiveBytes> {
    let mut value = Vec::with_capacity(VALUE_BYTES_READ_MAX as usize);
    source.take(VALUE_BYTES_READ_MAX).read_to_end(&mut value)?;
    Ok(SensitiveBytes::new(value))
}

/// Set of characters for generated values: at least two printable ASCII characters, without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alphabet(Vec<u8>);

impl FromStr for Alphabet {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let of = |keep: fn(&u8) -> bool| (b'!'..=b'~').filter(keep).collect();
        let characters: Vec<u8> = match text {
            "alnum" => of(u8::is_ascii_alphanumeric),
            "hex" => b"0123456789abcdef".into(),
            "digits" => of(u8::is_ascii_digit),
            "letters" => of(u8::is_ascii_alphabetic),
            "symbols" => of(u8::is_ascii_graphic),
            _ => match text.strip_prefix("chars:") {
                Some(own) if own.bytes().all(|byte| (b' '..=b'~').contains(&byte)) => {
                    own.bytes().collect::<BTreeSet<u8>>().into_iter().collect()
                }
                Some(_) => anyhow::bail!("only printable ASCII characters are supported"),
                None => anyhow::bail!("use alnum, hex, digits, letters, symbols, or chars:CHARACTERS"),
            },
        };
        if characters.len() < 2 {
            anyhow::bail!("at least two different characters are required");
        }
        Ok(Self(characters))
    }
}

impl Alphabet {
    /// Generates a random value of `length` characters. All characters of the alphabet are equally likely.
    pub fn generate(&self, length: u32, random: &mut dyn Random) -> SensitiveBytes {
        let length = length as usize;
        // Random bytes from this limit upwards are discarded. They would make the first characters of the alphabet more
        // likely, because 256 is usually not a multiple of the alphabet's size.
        let fair = 256 - 256 % self.0.len();
        let mut value = Vec::with_capacity(length);
        while value.len() < length {
            let mut byte = [0];
            random.fill(&mut byte);
            let number = usize::from(byte[0]);
            if number < fair {
                value.push(self.0[number % self.0.len()]);
            }
        }
        SensitiveBytes::new(value)
    }
}

#[cfg(test)]
mod tests {
    use model::random::SeededRandom;

    use super::*;

    #[test]
    fn alphabets_are_parsed() {
        #[rustfmt::skip]
        let cases = [
            ("alnum",       Ok(62)), ("hex", Ok(16)), ("digits", Ok(10)), ("letters", Ok(52)), ("symbols", Ok(94)),
            ("chars:aab",   Ok(2)),
            ("chars:aaa",   Err("at least two different characters are required")),
            ("chars:",      Err("at least two different characters are required")),
            ("chars:aä",    Err("only printable ASCII characters are supported")),
            ("base64",      Err("use alnum, hex, digits, letters, symbols, or chars:CHARACTERS")),
        ];
        for (text, expected) in cases {
            let found = text.parse::<Alphabet>().map(|alphabet| alphabet.0.len());
            assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(String::from), "{text}");
        }
    }

    #[test]
    fn generated_characters_are_uniformly_distributed() {
        let alphabet: Alphabet = "chars:abc".parse().expect("valid alphabet");
        let mut random = SeededRandom::new(1, "values");
        let value = alphabet.generate(30_000, &mut random);
        assert_eq!(value.length(), 30_000);
        for character in b"abc" {
            let count = value.reveal().iter().filter(|byte| *byte == character).count();
            assert!((9_500..10_500).contains(&count), "{count}");
        }
        assert!(alphabet.generate(32, &mut random) != alphabet.generate(32, &mut random));
    }

    #[test]
    fn read_stops_at_the_size_limit() {
        let value = read(&mut std::io::repeat(b'x')).expect("read the value");
        assert_eq!(value.length() as u64, VALUE_BYTES_READ_MAX);
    }
}
