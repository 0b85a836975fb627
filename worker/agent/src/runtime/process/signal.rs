//! Parses names and numbers of stop signals.

use std::str::FromStr;

use anyhow::anyhow;
use nix::sys::signal::Signal;

/// Parses a signal such as `SIGTERM`, `TERM`, `term` or `15`. An empty text means SIGTERM.
pub fn parse(text: &str) -> anyhow::Result<Signal> {
    if text.is_empty() {
        return Ok(Signal::SIGTERM);
    }
    let unknown = || anyhow!("invalid stop signal '{text}'");
    if let Ok(number) = text.parse::<i32>() {
        return Signal::try_from(number).map_err(|_| unknown());
    }
    let name = text.to_ascii_uppercase();
    let name = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
    Signal::from_str(&name).map_err(|_| unknown())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_names_and_numbers_are_parsed() {
        #[rustfmt::skip]
        let cases = [
            ("",        Some(Signal::SIGTERM)),
            ("SIGINT",  Some(Signal::SIGINT)),
            ("quit",    Some(Signal::SIGQUIT)),
            ("9",       Some(Signal::SIGKILL)),
            ("0",       None),
            ("-1",      None),
            ("99",      None),
            ("SIGRTMIN+3", None),
            ("SIGWISH", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text).ok(), expected, "{text}");
        }
    }
}
