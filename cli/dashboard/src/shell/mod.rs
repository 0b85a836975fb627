//! A shell in a task: a terminal whose state is on the server. The browser displays its rows, and sends keys.
//!
//! - `screen`: the state of the terminal as HTML. `keys`: keys of the browser as input for the shell.
//!
//! `cli/swarm/src/dashboard/shell.rs` connects the terminal to the task. `assets/shell.js` sends the keys.

pub mod keys;
pub mod screen;

use askama::Template;

use self::screen::Terminal;
use crate::link;
use crate::page::{Crumb, Page, Row};
use crate::part::Part;

/// State of the shell that the page shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShellState {
    /// The shell has not started yet. It starts after the browser has sent the size of its terminal.
    Opening {
        session: String,
    },
    Running {
        session: String,
    },
    /// The shell has exited or could not be started.
    Ended {
        reason: String,
    },
}

#[derive(Template)]
#[template(path = "shell/state.html")]
struct StateBar<'a> {
    task: &'a str,
    state: &'a ShellState,
}

#[derive(Template)]
#[template(path = "shell/keyboard.html")]
struct Keyboard;

/// Returns the page with a shell in a task. `task` is the name or ID of the task.
pub fn page(task: &str, state: &ShellState, terminal: &Terminal) -> Page {
    // A name such as `web.1` starts with the service. An ID does not contain the service.
    let service = task.split_once('.').map(|(service, _)| service);
    let service = service.map(|name| Crumb { text: name.into(), link: Some(link::service(name)) });
    let current = Crumb { text: format!("Shell in {task}"), link: None };
    Page {
        title: format!("Shell in {task}"),
        crumbs: service.into_iter().chain([current]).collect(),
        rows: vec![
            Row::Full(Part::new("shell", &StateBar { task, state })),
            Row::Full(terminal.part()),
            Row::Full(Part::new("keyboard", &Keyboard)),
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::part;

    #[test]
    fn only_changed_rows_are_sent() {
        let mut terminal = Terminal::new(screen::TerminalSize { rows: 4, columns: 20 });
        let state = ShellState::Running { session: "5e".into() };
        let before = page("web.1", &state, &terminal);
        terminal.print(b"\x1b[3;1H<b>");
        let updates = part::updates(&before, &page("web.1", &state, &terminal));
        let ids: Vec<&str> = updates.iter().map(|update| &*update.id).collect();
        assert_eq!(ids, ["row-0", "row-2"], "the cursor has left the first row");
        assert!(updates[1].html.contains("&#60;b&#62;"), "{updates:?}");
    }
}
