//! State of `swarm top`: the selected objects, their order, and the position in the table.

use std::cmp::Ordering;

use model::engine_api::load::{ClusterLoad, TaskLoad};

use super::keys::TopKey;
use super::rows::{LoadRow, LoadSubject};
use crate::output::natural;

/// Keys of `swarm top`. `P`, `M`, `R`, `h` and `q` have the same meaning as in `top`.
pub const KEYS_HELP: &str = "\
Keys:
  P M N                     sort by processor, memory or name
  T C                       sort by network traffic or new connections
  R                         reverse the order
  Tab                       switch between services, nodes and tasks
  s n t                     show services, nodes or tasks
  Up Down PgUp PgDn         scroll
  Home End                  scroll to the first or last row
  h ?                       show this list
  q Ctrl-C                  quit";

/// Data that `swarm top` displays.
#[derive(Clone, Debug, Default)]
pub struct TopData {
    pub cluster: ClusterLoad,
    /// Tasks for the table of tasks. Empty if the table shows services or nodes. In a large cluster, contains only the
    /// tasks of the first `LOAD_VIEW_NODES_MAX` nodes in the selected order.
    pub tasks: Vec<TaskLoad>,
    /// Number of nodes whose tasks are in `tasks`.
    pub nodes_with_tasks: usize,
    /// Why there is no data, or only a part of it.
    pub message: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopState {
    pub subject: LoadSubject,
    pub sort: TopOrder,
    pub is_reversed: bool,
    /// Index of the first displayed row.
    pub first_row: usize,
    pub shows_help: bool,
}

/// Column that determines the order of the rows. The highest value comes first, except for names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopOrder {
    #[default]
    Processor,
    Memory,
    Name,
    Traffic,
    Connections,
}

impl TopOrder {
    /// Title of the column in the table.
    pub fn title(self) -> &'static str {
        match self {
            Self::Processor => "CPU %",
            Self::Memory => "MEM USAGE / LIMIT",
            Self::Name => "NAME",
            Self::Traffic => "NET I/O/S",
            Self::Connections => "CONN/S",
        }
    }

    fn compare(self, left: &LoadRow, right: &LoadRow) -> Ordering {
        // Sorts rows without data after idle rows, whose value is 0.
        let value = |row| self.value(row).unwrap_or(-1.0);
        let by_value = value(right).total_cmp(&value(left));
        by_value.then_with(|| natural::compare(&left.name, &right.name)).then_with(|| left.id.cmp(&right.id))
    }

    fn value(self, row: &LoadRow) -> Option<f64> {
        let load = row.load.as_ref()?;
        match self {
            Self::Processor => load.cpus,
            Self::Memory => load.memory_bytes.map(|used| used as f64),
            Self::Name => None,
            Self::Traffic => {
                let (received, sent) = load.received_bytes_per_second.zip(load.sent_bytes_per_second)?;
                Some(received as f64 + sent as f64)
            }
            Self::Connections => Some(load.new_connections_per_second),
        }
    }
}

/// Number of rows in the table, and how many rows fit on the terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowWindow {
    pub rows: usize,
    pub visible: usize,
}

impl RowWindow {
    /// Returns the index of the first displayed row if the user has scrolled to `row`. Limits this index, so that the
    /// last page is always full.
    pub fn first_row(self, row: usize) -> usize {
        row.min(self.rows.saturating_sub(self.visible))
    }
}

impl TopState {
    /// Returns the state after the user has pressed `key`, or `None` if this key ends the program.
    pub fn after(self, key: TopKey, window: RowWindow) -> Option<Self> {
        use TopKey::{Down, End, Home, Letter, PageDown, PageUp, Up};
        if key == Letter('\x03') {
            return None;
        }
        if self.shows_help {
            return Some(Self { shows_help: false, ..self });
        }
        let first = window.first_row(self.first_row);
        let scroll = |row| Self { first_row: window.first_row(row), ..self };
        let sort = |sort| Self { sort, first_row: 0, ..self };
        let show = |subject| Self { subject, first_row: 0, ..self };
        Some(match key {
            Letter('q') => return None,
            Letter('h' | '?') => Self { shows_help: true, ..self },
            Letter('P') => sort(TopOrder::Processor),
            Letter('M') => sort(TopOrder::Memory),
            Letter('N') => sort(TopOrder::Name),
            Letter('T') => sort(TopOrder::Traffic),
            Letter('C') => sort(TopOrder::Connections),
            Letter('R') => Self { is_reversed: !self.is_reversed, first_row: 0, ..self },
            Letter('s') => show(LoadSubject::Services),
            Letter('n') => show(LoadSubject::Nodes),
            Letter('t') => show(LoadSubject::Tasks),
            Letter('\t') => show(match self.subject {
                LoadSubject::Services => LoadSubject::Nodes,
                LoadSubject::Nodes => LoadSubject::Tasks,
                LoadSubject::Tasks => LoadSubject::Services,
            }),
            Letter(_) => self,
            Up => scroll(first.saturating_sub(1)),
            Down => scroll(first + 1),
            PageUp => scroll(first.saturating_sub(window.visible)),
            PageDown => scroll(first + window.visible),
            Home => scroll(0),
            End => scroll(usize::MAX),
        })
    }

    /// Returns one row for each service, node or task, whichever the user has selected, in the selected order.
    pub fn rows(&self, data: &TopData) -> Vec<LoadRow> {
        let rows = self.sorted(match self.subject {
            LoadSubject::Services => data.cluster.services.iter().map(LoadRow::from).collect(),
            LoadSubject::Nodes => data.cluster.nodes.iter().map(LoadRow::from).collect(),
            LoadSubject::Tasks => data.tasks.iter().map(LoadRow::from).collect(),
        });
        rows.into_iter().flat_map(LoadRow::with_versions).collect()
    }

    pub fn sorted(&self, mut rows: Vec<LoadRow>) -> Vec<LoadRow> {
        rows.sort_by(|left, right| self.sort.compare(left, right));
        if self.is_reversed {
            rows.reverse();
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load_view::fixture::cluster;
    use crate::load_view::keys::decode;

    /// Returns the state after a sequence of keys, in a table with 25 rows of which 10 are displayed.
    fn after(keys: &[u8]) -> Option<TopState> {
        let window = RowWindow { rows: 25, visible: 10 };
        decode(keys).into_iter().try_fold(TopState::default(), |state, key| state.after(key, window))
    }

    #[test]
    fn keys_change_the_order_and_the_subject() {
        #[rustfmt::skip]
        let cases: [(&[u8], &[&str]); 11] = [
            (b"",       &["db", "api", "web", "idle"]),
            (b"x",      &["db", "api", "web", "idle"]),
            (b"M",      &["api", "db", "web", "idle"]),
            (b"N",      &["api", "db", "idle", "web"]),
            (b"C",      &["web", "api", "db", "idle"]),
            (b"T",      &["api", "db", "web", "idle"]),
            (b"R",      &["idle", "web", "api", "db"]),
            (b"RPR",    &["db", "api", "web", "idle"]),
            (b"\t",     &["n1", "n2", "n10"]),
            (b"nM",     &["n2", "n1", "n10"]),
            (b"n\t\t",  &["db", "api", "web", "idle"]),
        ];
        let data = TopData { cluster: cluster(), ..TopData::default() };
        for (keys, expected) in cases {
            let rows = after(keys).expect("no key quits").rows(&data);
            let names: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
            assert_eq!(names, expected, "{}", keys.escape_ascii());
        }
    }

    #[test]
    fn keys_scroll_within_the_table() {
        #[rustfmt::skip]
        let cases: [(&[u8], usize); 8] = [
            (b"\x1b[A",                    0),
            (b"\x1b[B\x1b[B",              2),
            (b"\x1b[6~",                   10),
            (b"\x1b[6~\x1b[6~\x1b[6~",     15),
            (b"\x1b[F",                    15),
            (b"\x1b[F\x1b[A",              14),
            (b"\x1b[F\x1b[5~",             5),
            (b"\x1b[6~M",                  0),
        ];
        for (keys, expected) in cases {
            assert_eq!(after(keys).expect("no key quits").first_row, expected, "{}", keys.escape_ascii());
        }
    }

    #[test]
    fn help_is_closed_by_any_key_and_ctrl_c_always_quits() {
        #[rustfmt::skip]
        let cases: [(&[u8], Option<bool>); 7] = [
            (b"h", Some(true)), (b"?", Some(true)), (b"hq", Some(false)), (b"h\x1b", Some(false)),
            (b"q", None), (b"\x03", None), (b"h\x03", None),
        ];
        for (keys, expected) in cases {
            assert_eq!(after(keys).map(|state| state.shows_help), expected, "{}", keys.escape_ascii());
        }
    }
}
