//! Reads passphrases and keys: from the terminal without displaying them, from a pipe, or from a file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::Path;

use model::object::sensitive::Sensitive;
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// Maximum length of a line with a key or passphrase, in bytes.
const LINE_BYTES_MAX: u64 = 32 << 10;

/// Reads a line from standard input. On a terminal, displays `question` first and hides the input. The question goes to
/// standard error, because standard output is reserved for the command's result.
pub fn read_secret(question: &str) -> io::Result<Sensitive> {
    read_hidden(question, LocalFlags::ECHO)
}

/// Like `read_secret`, but without line editing, with which a terminal may only accept 1024 bytes.
pub fn read_long_secret(question: &str) -> io::Result<Sensitive> {
    let line = read_hidden(question, LocalFlags::ECHO | LocalFlags::ICANON)?;
    if io::stdin().is_terminal() {
        writeln!(io::stderr())?;
    }
    Ok(line)
}

fn read_hidden(question: &str, disabled: LocalFlags) -> io::Result<Sensitive> {
    let stdin = io::stdin();
    let is_terminal = stdin.is_terminal();
    if is_terminal {
        let mut stderr = io::stderr();
        write!(stderr, "{question}").and_then(|()| stderr.flush())?;
    }
    let shown = if is_terminal { Some(HiddenInput::begin(disabled)?) } else { None };
    let line = read_line(&mut stdin.lock());
    drop(shown);
    let line = line?;
    // The input is a pipe or a file, so `question` was not displayed. Add it to the error message.
    if !is_terminal && line.reveal().is_empty() {
        return Err(io::Error::other(format!("{question}standard input is empty")));
    }
    Ok(line)
}

/// Displays `question` on the terminal, and reads a line that the user types.
pub fn read_text(question: &str) -> io::Result<String> {
    let mut stderr = io::stderr();
    write!(stderr, "{question}").and_then(|()| stderr.flush())?;
    Ok(read_line(&mut io::stdin().lock())?.reveal().trim().to_owned())
}

/// Asks on the terminal whether the command may continue.
pub fn confirm() -> io::Result<bool> {
    Ok(matches!(read_text("Continue? [y/N] ")?.to_lowercase().as_str(), "y" | "yes"))
}

/// Reads the first line of `file`, which contains a key or passphrase.
pub fn first_line(file: &Path) -> io::Result<Sensitive> {
    read_line(&mut BufReader::new(File::open(file)?))
}

/// Reads the first line of `input`, without the line break.
fn read_line(input: &mut impl BufRead) -> io::Result<Sensitive> {
    // Allocates the maximum length at once. A growing buffer would leave copies of the secret in memory.
    let mut line = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX as usize + 1));
    input.take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("the line is longer than {LINE_BYTES_MAX} bytes")));
    }
    let text = std::str::from_utf8(&line).map_err(|_| io::Error::other("the line is not valid UTF-8"))?;
    Ok(Sensitive::new(text.trim_end_matches(['\n', '\r']).into()))
}

/// Hides what the user types on the terminal. Contains the previous terminal settings and restores them when dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin(disabled: LocalFlags) -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_flags.remove(disabled);
        hidden.local_flags.insert(LocalFlags::ECHONL);
        tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &hidden)?;
        Ok(Self(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0); // an error means that the terminal is closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_returns_only_the_first_line() {
        let huge = "x".repeat(LINE_BYTES_MAX as usize + 1);
        #[rustfmt::skip]
        let cases: [(&[u8], Option<&str>); 6] = [
            (b"key\n", Some("key")), (b"key\r\nmore\n", Some("key")), (b"key", Some("key")), (b"", Some("")),
            (b"\xff\n", None), (huge.as_bytes(), None),
        ];
        for (input, expected) in cases {
            let line = read_line(&mut &input[..]).ok();
            assert_eq!(line.as_ref().map(Sensitive::reveal), expected);
        }
    }
}
