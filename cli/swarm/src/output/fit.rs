//! Tables that fit into a terminal: long cells are truncated, or the last column is wrapped.
//!
//! Pure. Not here: the width of the terminal, and whether there is one (`table::show`).

use model::object::id::{ID_LENGTH, SHORT_ID_LENGTH};

use super::table::{self, align};

/// Spaces between two columns of a truncated table.
const PADDING: usize = 2;
/// Minimum width of the columns after the first one. The first column identifies the row, so it is narrowed only after
/// the other columns have reached this width.
const DETAIL_WIDTH_MIN: usize = 8;
/// Minimum width of the wrapped last column, even if the table then exceeds the terminal.
const WRAPPED_WIDTH_MIN: usize = 20;

/// Lays out a table, and truncates it if a line is longer than `width`.
///
/// IDs become short, and columns without content are left out. If that is not enough, the longest cells are cut.
pub fn truncate(text: &str, width: usize) -> String {
    let aligned = align(text);
    if aligned.lines().all(|line| line.trim_end().chars().count() <= width) {
        return aligned;
    }
    let mut rows: Vec<Vec<String>> =
        text.split('\n').map(|line| line.split('\t').map(shorten_ids).collect()).collect();
    remove_empty_columns(&mut rows);
    let widths = share(&rows, width);
    let lines = rows.iter().enumerate().map(|(index, row)| {
        let cut = if index == 0 { cut_title } else { cut };
        layout(row, &widths, cut)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Lays out a table, and wraps the texts in its last column so that the table fits into `width`.
pub fn wrap(text: &str, width: usize) -> String {
    let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    let last = columns(&rows).saturating_sub(1);
    let before: usize = (0..last).map(|column| table::padded(widest(&rows, column))).sum();
    let room = width.saturating_sub(before).max(WRAPPED_WIDTH_MIN);
    let mut wrapped = String::with_capacity(text.len() * 2);
    for row in &rows {
        let (cells, long) = row.split_at(last.min(row.len()));
        for (index, part) in wrap_words(long.first().unwrap_or(&""), room).into_iter().enumerate() {
            let cells = cells.iter().flat_map(|cell| [if index == 0 { cell } else { "" }, "\t"]);
            wrapped.extend(cells.chain([part.as_str(), "\n"]));
        }
    }
    align(&wrapped)
}

/// Breaks a text at spaces into lines of at most `width`. A longer word has a line of its own.
fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text.split(' ') {
        if !line.is_empty() && line.chars().count() + 1 + word.chars().count() > width {
            lines.push(std::mem::take(&mut line));
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
}

/// Shortens every ID in a cell. Users can still pass the short IDs to commands, because these accept the start of an
/// ID.
fn shorten_ids(cell: &str) -> String {
    let is_id_letter = |letter: char| letter.is_ascii_digit() || letter.is_ascii_lowercase();
    let words = cell.split_inclusive(|letter| !is_id_letter(letter)).map(|word| {
        let id = word.trim_end_matches(|letter| !is_id_letter(letter));
        match id.len() {
            ID_LENGTH => [&id[..SHORT_ID_LENGTH], &word[ID_LENGTH..]].concat(),
            _ => word.to_owned(),
        }
    });
    words.collect()
}

/// Removes the columns that contain nothing but a title.
fn remove_empty_columns(rows: &mut [Vec<String>]) {
    let Some((_, content)) = rows.split_first() else { return };
    let is_used = |column| {
        content.iter().any(|row| row.get(column).is_some_and(|cell: &String| !cell.trim().is_empty()))
    };
    let used: Vec<bool> = (0..columns(rows)).map(is_used).collect();
    if !used.contains(&true) {
        return;
    }
    for row in rows {
        let mut used = used.iter();
        row.retain(|_| used.next() == Some(&true));
    }
}

/// Returns the width of each column, so that the whole table fits into `width`.
fn share(rows: &[Vec<String>], width: usize) -> Vec<usize> {
    let mut widths: Vec<usize> = (0..columns(rows)).map(|column| widest(rows, column)).collect();
    let room = width.saturating_sub(PADDING * widths.len().saturating_sub(1));
    if let Some((titles, content)) = rows.split_first()
        && widths.iter().sum::<usize>() > room
    {
        for (column, title) in titles.iter().enumerate() {
            // Reserves room only for the first word of the title, because titles can be shortened to this word.
            let title = title.split(' ').next().unwrap_or_default();
            widths[column] = widest(content, column).max(title.chars().count());
        }
    }
    shrink(&mut widths, 1, DETAIL_WIDTH_MIN, room);
    shrink(&mut widths, 0, 1, room);
    widths
}

/// Narrows the widest column by one character at a time, until all columns together fit into `room`. Only changes
/// columns from the index `first` on, and makes none of them narrower than `width_min`.
fn shrink(widths: &mut [usize], first: usize, width_min: usize, room: usize) {
    while widths.iter().sum::<usize>() > room {
        match widths.iter_mut().skip(first).max().filter(|width| **width > width_min) {
            Some(widest) => *widest -= 1,
            None => return,
        }
    }
}

fn layout(row: &[String], widths: &[usize], cut: fn(&str, usize) -> String) -> String {
    let mut line = String::new();
    let mut start = 0;
    for (cell, width) in row.iter().zip(widths) {
        let missing = start - line.chars().count().min(start);
        line.extend(std::iter::repeat_n(' ', missing));
        line.push_str(&cut(cell, *width));
        start += width + PADDING;
    }
    line
}

fn cut(text: &str, width: usize) -> String {
    if text.chars().count() > width {
        text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
    } else {
        text.to_owned()
    }
}

/// Shortens the title of a column to `width`. Removes words from its end, and truncates the last remaining word.
fn cut_title(title: &str, width: usize) -> String {
    match title.rsplit_once(' ') {
        Some((start, _)) if title.chars().count() > width => cut_title(start.trim_end_matches(" /"), width),
        _ => cut(title, width),
    }
}

fn columns<T>(rows: &[Vec<T>]) -> usize {
    rows.iter().map(Vec::len).max().unwrap_or(0)
}

fn widest(rows: &[Vec<impl AsRef<str>>], column: usize) -> usize {
    let cells = rows.iter().filter_map(|row| row.get(column));
    cells.map(|cell| cell.as_ref().chars().count()).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODES: &str = "\
ID\tHOSTNAME\tSTATUS\tAVAILABILITY\tMANAGER STATUS\tENGINE VERSION
bbbbbbbbbbbbbbbbbbbbbbbb2 *\tnode2\tReady\tActive\tLeader\t20.10.24
aaaaaaaaaaaaaaaaaaaaaaaa1  \tnode10\tDown\tDrain\t\t20.10.24
";
    const TASKS: &str = "\
ID\tNAME\tIMAGE\tNODE\tDESIRED STATE\tCURRENT STATE\tERROR\tPORTS
dd8kugy9zs3p\tweb.1\tnginx:1.27\tnode1\tReady\tRejected less than a second ago\t\"No such image: ngi…\"\t
7pngfd5n5r2a\t \\_ web.1\tnginx:1.27\tnode1\tShutdown\tRejected 5 seconds ago\t\"No such image: ngi…\"\t
";

    #[test]
    fn a_table_that_is_too_wide_is_truncated() {
        let nodes = "\
ID              HOSTNAME  STATUS  AVAILABILITY  MANAGER STATUS  ENGINE VERSION
bbbbbbbbbbbb *  node2     Ready   Active        Leader          20.10.24
aaaaaaaaaaaa    node10    Down    Drain                         20.10.24
";
        let tasks = "\
ID            NAME       IMAGE       NODE   DESIRED   CURRENT       ERROR
dd8kugy9zs3p  web.1      nginx:1.27  node1  Ready     Rejected le…  \"No such im…
7pngfd5n5r2a   \\_ web.1  nginx:1.27  node1  Shutdown  Rejected 5 …  \"No such im…
";
        #[rustfmt::skip]
        let cases = [ // table, width, expected
            (NODES, 120, align(NODES)),
            (NODES, 80,  nodes.into()),
            (TASKS, 80,  tasks.into()),
            ("A\tB\n", 3, "A  B\n".into()),
        ];
        for (table, width, expected) in cases {
            assert_eq!(truncate(table, width), expected, "{width}");
        }
    }

    #[test]
    fn the_last_column_can_be_wrapped() {
        let table = "NODE\tBECAUSE\nn1\tone two three four five six\nn2\t\n";
        let expected = "\
NODE      BECAUSE
n1        one two three four
          five six
n2        \n";
        assert_eq!(wrap(table, 30), expected);
        assert_eq!(wrap(table, 80), align(table));
        assert_eq!(wrap("one two three four five", 20), "one two three four\nfive\n");
    }

    proptest! {
        #[test]
        fn every_line_fits(cells in prop::collection::vec(prop::collection::vec("[a-zü …]{0,40}", 1..9), 0..6)) {
            let text: Vec<String> = cells.iter().map(|line| line.join("\t")).collect();
            let fitted = truncate(&text.join("\n"), 80);
            for line in fitted.lines() {
                prop_assert!(line.trim_end().chars().count() <= 80, "{line:?}");
            }
        }

        #[test]
        fn no_text_panics(text in "[ab\t\n ü]{0,60}", width in 0_usize..30) {
            truncate(&text, width);
            wrap(&text, width);
        }
    }
}
