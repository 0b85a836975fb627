//! `swarm top`: reads keys, requests data and writes to the terminal. `load_view` determines what is displayed.

use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use model::limits::LOAD_VIEW_PERIOD;

use super::screen::FullScreen;
use super::stats::{self, StatsFlags};
use super::{request_top, waiting_message};
use crate::client::{ApiClient, ClientError};
use crate::command::exec::streams::read_input;
use crate::command::exec::terminal::TerminalSignals;
use crate::load_view::draw::{draw, window};
use crate::load_view::keys::decode;
use crate::load_view::rows::{LoadSubject, LoadTable};
use crate::load_view::top::{KEYS_HELP, TopData, TopState};
use crate::output::listing::{ListFlags, ListFormat};
use crate::output::live::{fit_to_terminal, terminal_size};
use crate::output::print_until_closed;

/// Display services, nodes and tasks by load
///
/// If the output is not a terminal, the command prints one table and exits.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = format!("{KEYS_HELP}

Examples:
  swarm top
  swarm top nodes
  swarm top tasks | head"))]
pub struct Args {
    /// Objects to display first
    #[arg(value_enum, default_value = "services")]
    pub subject: LoadSubject,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let state = TopState { subject: args.subject, ..TopState::default() };
    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        return watch(client, state).await;
    }
    let list = ListFlags { format: ListFormat::Table, no_trunc: false };
    stats::show(&StatsFlags { no_stream: true, list }, async || {
        let data = request_top(client, state).await?;
        let is_measured = data.message.is_none();
        Ok(LoadTable { subject: state.subject, rows: state.rows(&data), is_measured, ..LoadTable::default() })
    })
    .await
}

/// Refreshes the terminal after each key and each response, until the user quits.
async fn watch(client: &ApiClient, mut state: TopState) -> anyhow::Result<()> {
    // Wait for the first response before the terminal changes to full-screen mode, so that an error of this request is
    // displayed as usual.
    let mut data = data_or_message(request_top(client, state).await, false)?;
    let mut signals = TerminalSignals::register()?;
    let _screen = FullScreen::begin()?;
    let mut input = read_input();
    let mut response = pin!(request_later(client, state, LOAD_VIEW_PERIOD));
    loop {
        let size = terminal_size();
        let text = draw(&state, &data, size).join("\n");
        if !print_until_closed(&fit_to_terminal(&text, size))? {
            return Ok(());
        }
        tokio::select! {
            _ = signals.termination.next() => return Ok(()),
            _ = signals.resized.recv() => {}
            result = &mut response => {
                data = data_or_message(result, true)?;
                response.set(request_later(client, state, LOAD_VIEW_PERIOD));
            }
            bytes = input.recv() => {
                let Some(bytes) = bytes else { return Ok(()) }; // the terminal is closed
                let before = state.subject;
                for key in decode(&bytes) {
                    let Some(next) = state.after(key, window(&state, &data, size)) else { return Ok(()) };
                    state = next;
                }
                if state.subject != before {
                    response.set(request_later(client, state, Duration::ZERO));
                }
            }
        }
    }
}

async fn request_later(client: &ApiClient, state: TopState, pause: Duration) -> Result<TopData, ClientError> {
    tokio::time::sleep(pause).await;
    request_top(client, state).await
}

/// Returns the data of a response. If the request has failed, but the display can wait for data, returns only a
/// message.
fn data_or_message(result: Result<TopData, ClientError>, has_data: bool) -> Result<TopData, ClientError> {
    result.or_else(|error| {
        let message = Some(waiting_message(error, has_data)?);
        Ok(TopData { message, ..TopData::default() })
    })
}
