//! Collects the output of `docker build`. A terminal shows its last lines while the build runs.

use std::collections::VecDeque;
use std::io::Write;

use futures_util::{Stream, StreamExt, stream};
use model::foreign_text::clean;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;

const SHOWN_LINES: usize = 6;
const KEPT_LINES_MAX: usize = 2000;

/// Reads both outputs of the process until they end, and returns their last lines. Leaves nothing on the terminal.
pub async fn follow(process: &mut Child) -> VecDeque<String> {
    let width = terminal_size::terminal_size_of(std::io::stderr()).map(|(width, _)| usize::from(width.0));
    let mut both = std::pin::pin!(stream::select(lines(process.stdout.take()), lines(process.stderr.take())));
    let mut kept = VecDeque::new();
    let mut shown = 0;
    while let Some(line) = both.next().await {
        kept.push_back(line);
        kept.drain(..kept.len().saturating_sub(KEPT_LINES_MAX));
        if let Some(width) = width {
            let last = kept.iter().skip(kept.len().saturating_sub(SHOWN_LINES));
            let last: Vec<_> = last.map(|line| clean(line, width.saturating_sub(2)) + "\n").collect();
            replace_lines(std::mem::replace(&mut shown, last.len()), &last.concat());
        }
    }
    replace_lines(shown, "");
    kept
}

fn lines(output: Option<impl AsyncRead + Unpin>) -> impl Stream<Item = String> {
    stream::unfold(output.map(|output| BufReader::new(output).split(b'\n')), async |mut reader| {
        let line = reader.as_mut()?.next_segment().await.ok()??;
        let text = String::from_utf8_lossy(&line);
        // Docker's old builder colours the errors of commands, and repeats progress lines, also in a pipe.
        let last = text.trim_end().rsplit('\r').next().unwrap_or_default();
        Some((last.replace("\x1b[91m", "").replace("\x1b[0m", ""), reader))
    })
}

fn replace_lines(count: usize, text: &str) {
    let _ = write!(std::io::stderr(), "{}{text}", "\x1b[A\x1b[2K".repeat(count)); // the build continues without a terminal
}
