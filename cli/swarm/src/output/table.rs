//! Layout of tables as in Docker: tabs separate the cells, and a column is 3 characters wider than its widest cell.
//!
//! The rules are those of Go's `text/tabwriter` with a minimum width of 10 and a padding of 3. Consecutive lines with a
//! cell in the same position form a column. A line without tabs, such as a wrapped text, therefore ends all columns
//! above it, and the lines below it can have other widths.
//!
//! `show` and `show_wrapped` print all tables. They also fit them into the terminal, if there is one (`fit`).

use super::{fit, terminal_width};

const WIDTH_MIN: usize = 10;
const PADDING: usize = 3;

/// Lays out a table for standard output. Truncates it to the width of the terminal, unless `no_trunc` is set.
pub fn show(text: &str, no_trunc: bool) -> String {
    match terminal_width() {
        Some(width) if !no_trunc => fit::truncate(text, width),
        _ => align(text),
    }
}

/// Lays out a table with long texts in its last column. The texts are wrapped and not truncated.
pub fn show_wrapped(text: &str) -> String {
    terminal_width().map_or_else(|| align(text), |width| fit::wrap(text, width))
}

/// Returns the width of a column whose widest cell has `width` characters. Includes the gap before the next column
/// (`PADDING`), and is at least `WIDTH_MIN`.
pub fn padded(width: usize) -> usize {
    (width + PADDING).max(WIDTH_MIN)
}

/// Aligns the cells of a table. Tabs separate the cells. The text after the last tab of a line does not count for the
/// width of a column.
pub fn align(text: &str) -> String {
    let lines: Vec<Vec<&str>> = text.split('\n').map(|line| line.split('\t').collect()).collect();
    // Contains the width of each cell as `widths[line][column]`.
    let mut widths: Vec<Vec<usize>> = lines.iter().map(|line| vec![0; line.len() - 1]).collect();
    let columns = widths.iter().map(Vec::len).max().unwrap_or(0);
    for column in 0..columns {
        let mut line = 0;
        while line < lines.len() {
            let run_end = (line..lines.len()).find(|at| widths[*at].len() <= column).unwrap_or(lines.len());
            let cells = lines[line..run_end].iter().map(|line| line[column].chars().count());
            let widest = cells.max().unwrap_or(0);
            for widths in &mut widths[line..run_end] {
                widths[column] = padded(widest);
            }
            line = run_end.max(line) + 1;
        }
    }
    let mut aligned = String::with_capacity(text.len() * 2);
    for (index, (cells, widths)) in lines.iter().zip(&widths).enumerate() {
        if index > 0 {
            aligned.push('\n');
        }
        for (column, cell) in cells.iter().enumerate() {
            aligned.push_str(cell);
            if let Some(width) = widths.get(column) {
                aligned.extend(std::iter::repeat_n(' ', width - cell.chars().count()));
            }
        }
    }
    aligned
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn columns_line_up() {
        #[rustfmt::skip]
        let cases = [
            ("", ""),
            ("no cells\n", "no cells\n"),
            ("ID\tNAME\n1\tweb\n", "ID        NAME\n1         web\n"),
            ("ID\tNAME\tX\nlonger than ten\t\ty\n", "ID                NAME      X\nlonger than ten             y\n"),
            ("ü\tx\n", "ü         x\n"),
            // The line `no cell` contains no tab, and therefore ends the column. The lines below it form a new column
            // with its own width.
            ("long long long\tx\nno cell\na\tb\n", "long long long   x\nno cell\na         b\n"),
        ];
        for (text, expected) in cases {
            assert_eq!(align(text), expected, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn every_cell_is_there_in_order(cells in prop::collection::vec(prop::collection::vec("[a-zü ]{0,20}", 1..5), 0..8)) {
            let text: Vec<String> = cells.iter().map(|line| line.join("\t")).collect();
            let aligned = align(&text.join("\n"));
            let mut rest = aligned.as_str();
            for cell in cells.iter().flatten() {
                let at = rest.find(cell.as_str());
                prop_assert!(at.is_some());
                rest = &rest[at.unwrap_or(0) + cell.len()..];
            }
        }

        #[test]
        fn no_text_panics(text in "[ab\t\n]{0,60}") {
            align(&text);
        }
    }
}
