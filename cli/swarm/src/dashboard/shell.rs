//! Runs a shell in a task for a page of the browser. The shell ends when the page is closed.
//!
//! The page receives the terminal as events (`run`), and sends its input in separate requests (`ShellSessions`). The
//! crate `dashboard` contains the state of the terminal.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use dashboard::page::Page;
use dashboard::shell::keys::TerminalInput;
use dashboard::shell::screen::{PROCESS_ID_REPORT, Terminal, TerminalSize};
use dashboard::shell::{self, ShellState};
use futures_util::future::BoxFuture;
use model::error_chain::Report;
use model::limits::{DASHBOARD_REFRESH_PERIOD, DASHBOARD_STOP_TIME_MAX};
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use super::live::LiveMessage;
use super::{Dashboard, random_code};
use crate::client::ApiClient;
use crate::client::upgrade::RawStream;
use crate::command::exec::{self, terminal};

/// Maximum number of shells that are open in the dashboard. Each shell occupies a connection, and browsers only open
/// six connections to a server. The other pages and the input of the shells need the rest.
const DASHBOARD_SHELLS_MAX: usize = 3;
/// Minimum interval between two updates of a shell in the dashboard. Output during the interval is displayed together.
const DASHBOARD_SHELL_FRAME_PERIOD: Duration = Duration::from_millis(30);

/// Maximum number of input messages that wait until the shell reads them.
const INPUTS_QUEUED_MAX: usize = 4;
const OUTPUT_PIECE_BYTES: usize = 16 << 10;
/// Size of a terminal until the browser reports the real size.
const INITIAL_SIZE: TerminalSize = TerminalSize { rows: 24, columns: 80 };
/// Exit codes of Docker if a program does not exist or cannot be executed.
const NO_PROGRAM: [u8; 2] = [126, 127];

/// Open shells, by the random code with which their page sends input.
#[derive(Default)]
pub struct ShellSessions(Mutex<BTreeMap<String, mpsc::Sender<Vec<TerminalInput>>>>);

impl ShellSessions {
    /// Forwards the input of a page to its shell. Waits while the program in the task does not read its input. Returns
    /// `false` if the shell has ended.
    pub async fn send(&self, session: &str, inputs: Vec<TerminalInput>) -> bool {
        let sender = self.0.lock().expect("no holder panics").get(session).cloned();
        match sender {
            Some(sender) => sender.send(inputs).await.is_ok(),
            None => false,
        }
    }

    /// Registers a new shell, and returns the receiver for its input. Returns `None` if too many shells are open.
    fn open(&self, session: &str) -> Option<mpsc::Receiver<Vec<TerminalInput>>> {
        let mut sessions = self.0.lock().expect("no holder panics");
        sessions.retain(|_, sender| !sender.is_closed());
        if sessions.len() >= DASHBOARD_SHELLS_MAX {
            return None;
        }
        let (sender, inputs) = mpsc::channel(INPUTS_QUEUED_MAX);
        sessions.insert(session.into(), sender);
        Some(inputs)
    }
}

/// Returns the initial page of the shell, which is shown until the browser has opened the event stream.
pub fn page(dashboard: &Dashboard, task: &str) -> String {
    let state = ShellState::Opening { session: String::new() };
    shell::page(task, &state, &Terminal::new(INITIAL_SIZE)).to_html(&dashboard.context_at(SystemClock.now()))
}

/// Terminal of a shell, and the version of its page that the browser displays.
struct ShellView {
    dashboard: Arc<Dashboard>,
    task: String,
    state: ShellState,
    terminal: Terminal,
    shown: Option<Page>,
}

impl ShellView {
    /// Returns an event with the changes since the previous event.
    fn next_event(&mut self) -> Bytes {
        let page = shell::page(&self.task, &self.state, &self.terminal);
        let context = self.dashboard.context_at(SystemClock.now());
        let message = LiveMessage::update(self.shown.as_ref(), &page, &context);
        self.shown = Some(page);
        message.to_event(&self.dashboard)
    }
}

/// Runs a shell in a task until it exits or the page is closed.
pub async fn run(dashboard: Arc<Dashboard>, task: String, events: mpsc::Sender<Bytes>) {
    let session = random_code();
    let inputs = dashboard.shells.open(&session);
    let mut view = ShellView {
        dashboard: dashboard.clone(),
        task,
        state: ShellState::Opening { session: session.clone() },
        terminal: Terminal::new(INITIAL_SIZE),
        shown: None,
    };
    let reason = match inputs {
        None => format!("At most {DASHBOARD_SHELLS_MAX} shells can be open. Close another one."),
        Some(inputs) => {
            let ended = boxed(run_in_task(&mut view, session, inputs, &events)).await;
            ended.unwrap_or_else(|error| Report(error.as_ref()).to_string())
        }
    };
    view.state = ShellState::Ended { reason };
    let _ = events.send(view.next_event()).await;
    // Waits until the page closes the connection. If the server closed the connection, the browser would reconnect and
    // start another shell.
    tokio::select! {
        () = events.closed() => {}
        () = dashboard.tasks.stopping() => {}
    }
}

/// Hides the type of a future. Otherwise, the compiler cannot prove that the combination of these futures is `Send`.
fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Starts a shell in the task and connects it with the page. Returns the reason why the shell has ended, as text for
/// the user.
async fn run_in_task(
    view: &mut ShellView,
    session: String,
    mut inputs: mpsc::Receiver<Vec<TerminalInput>>,
    events: &mpsc::Sender<Bytes>,
) -> anyhow::Result<String> {
    let dashboard = view.dashboard.clone();
    let client = &dashboard.client;
    let _ = events.send(view.next_event()).await;
    // Waits for the first input of the page, which contains the size of the terminal.
    let first = tokio::select! {
        first = inputs.recv() => first,
        () = events.closed() => None,
        () = dashboard.tasks.stopping() => None,
    };
    for input in first.into_iter().flatten() {
        view.terminal.apply(&input);
    }
    if events.is_closed() || dashboard.tasks.is_stopping() {
        return Ok(String::new());
    }
    let size = view.terminal.size();
    let script = format!(
        "printf '\\033]{PROCESS_ID_REPORT};%s\\007' $$; exec \"$(command -v bash || command -v sh)\""
    );
    let request = json!({
        "AttachStdin": true,
        "AttachStdout": true,
        "AttachStderr": true,
        "Tty": true,
        "ConsoleSize": [size.rows, size.columns],
        "Cmd": ["sh", "-c", script],
        "Env": ["TERM=xterm"],
    });
    let command = boxed(exec::create(client, &view.task, &request)).await?;
    let start = json!({ "Tty": true, "ConsoleSize": [size.rows, size.columns] });
    let stream = boxed(client.upgrade(&format!("{command}/start"), &start)).await?;
    view.state = ShellState::Running { session };
    let (resized, sizes) = watch::channel(size);
    let has_exited = tokio::select! {
        has_exited = boxed(transfer(view, stream, inputs, events, resized)) => has_exited,
        never = boxed(send_sizes(client, &command, sizes)) => match never {},
    };
    let code = if has_exited { exec::wait_for_exit_code(client, &command).await? } else { None };
    // Without an exit code, the shell is still running, because the page was closed or the connection was lost. End it.
    if code.is_none()
        && let Some(id) = view.terminal.process_id()
        && let Err(error) = boxed(hang_up(client, &view.task, id)).await
    {
        crate::output::note(&format!("cannot end the shell in {}: {}", view.task, Report(&*error)));
    }
    Ok(match code {
        Some(code) if NO_PROGRAM.contains(&code) && view.terminal.process_id().is_none() => {
            "The image of this task contains no shell.".into()
        }
        Some(code) => format!("The shell has ended with exit code {code}."),
        None => "The connection to the shell was lost.".into(),
    })
}

/// Transfers input and output between the page and the shell. Returns `true` if the shell has exited or the connection
/// to it was lost, and `false` if the page was closed or the dashboard is stopping.
async fn transfer(
    view: &mut ShellView,
    stream: RawStream,
    mut inputs: mpsc::Receiver<Vec<TerminalInput>>,
    events: &mpsc::Sender<Bytes>,
    resized: watch::Sender<TerminalSize>,
) -> bool {
    let dashboard = view.dashboard.clone();
    let (mut output, mut input) = tokio::io::split(stream);
    let mut piece = vec![0; OUTPUT_PIECE_BYTES];
    let mut unsent: Vec<u8> = Vec::new();
    let mut is_changed = true;
    let mut frames = interval(DASHBOARD_SHELL_FRAME_PERIOD);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Sends an update in regular intervals, even without changes. Otherwise, the page would report a lost connection.
    let mut signs_of_life = interval(DASHBOARD_REFRESH_PERIOD);
    loop {
        tokio::select! {
            length = output.read(&mut piece) => match length {
                Ok(0) | Err(_) => return true,
                Ok(length) => {
                    let replies = view.terminal.print(&piece[..length]);
                    // Programs can request replies from the terminal, such as the position of the cursor. Drops replies
                    // if too many bytes are waiting, because a program can request any number of replies without
                    // reading them.
                    if unsent.len() < OUTPUT_PIECE_BYTES {
                        unsent.extend(replies);
                    }
                    is_changed = true;
                }
            },
            // Accepts further input only after the program has read all previous input.
            Some(received) = inputs.recv(), if unsent.is_empty() => {
                received.iter().for_each(|input| unsent.extend(view.terminal.apply(input)));
                resized.send_if_modified(|size| {
                    std::mem::replace(size, view.terminal.size()) != view.terminal.size()
                });
                is_changed = true;
            }
            sent = input.write(&unsent), if !unsent.is_empty() => match sent {
                Ok(length) => drop(unsent.drain(..length)),
                Err(_) => return true,
            },
            _ = frames.tick(), if is_changed => {
                // Skips the update if the queue for the browser is full. A slow browser therefore receives fewer
                // updates.
                if let Ok(permit) = events.try_reserve() {
                    permit.send(view.next_event());
                    is_changed = false;
                }
            }
            _ = signs_of_life.tick() => is_changed = true,
            () = events.closed() => break,
            () = dashboard.tasks.stopping() => break,
        }
    }
    // Waits until the shell has reported its process ID, which is necessary to end the shell. The page can be closed
    // before this.
    let report = async {
        while view.terminal.process_id().is_none()
            && let Ok(length @ 1..) = output.read(&mut piece).await
        {
            view.terminal.print(&piece[..length]);
        }
    };
    let _ = tokio::time::timeout(DASHBOARD_STOP_TIME_MAX / 2, report).await;
    false
}

/// Ends a shell in the same way as a terminal whose window is closed. Docker does not end a command when its client
/// disconnects.
async fn hang_up(client: &ApiClient, task: &str, id: u32) -> anyhow::Result<()> {
    // Kills the shell after one second if it ignores SIGHUP. When the shell has ended, its terminal is closed, which
    // normally also ends the other programs in the terminal.
    let script = format!("kill -HUP {id}; sleep 1; kill -KILL {id}");
    let command = exec::create(client, task, &json!({ "Cmd": ["sh", "-c", script] })).await?;
    client.post(&format!("{command}/start"), &json!({ "Detach": true })).await?;
    Ok(())
}

async fn send_sizes(
    client: &ApiClient,
    command: &str,
    mut sizes: watch::Receiver<TerminalSize>,
) -> Infallible {
    loop {
        if sizes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let size = *sizes.borrow_and_update();
        terminal::send_size(client, command, size.rows, size.columns).await;
    }
}
