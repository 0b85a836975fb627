//! The supervisor of a process task: a small process that starts the task's program, stores its output, waits until it
//! exits and records the exit. The supervisor outlives the daemon, so that the task can.
//!
//! It has one thread with one loop and no async runtime. The loop waits for signals, orders, output and the end of the
//! grace period. It also checks regularly that the task's folder still exists. Without the folder, the daemon can
//! neither reach nor find the task, so the supervisor stops it. After the start, the supervisor reports once, on its
//! standard output, whether the program is running.
//!
//! Not here: the preparation of the process before the program starts (`program`), the daemon's side (`super`).

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use model::error_chain::Report;
use model::limits::{PROCESS_KILL_POLL, PROCESS_LOG_LINE_BYTES_MAX};
use model::object::task_error::{TaskCause, TaskError};
use model::time::{Clock, Monotonic};
use model::wire::logs::LogStream;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::signalfd::SignalFd;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use system::clock::SystemClock;

use super::folder::{ExitRecord, ProcessLaunch, RunningRecord, TaskFolder};
use super::log::write::LogWriter;
use super::process_tree::{self, Ending};
use super::program::{self, SpawnError, humantime};
use crate::machine::procfs::{self, ProcessIdentity};

/// Interval at which the supervisor of a process task checks whether the folder of the task still exists.
const PROCESS_FOLDER_CHECK_PERIOD: Duration = Duration::from_secs(10);
/// If the folder of a process task is still missing after this time, its supervisor stops the task. The folder was then
/// deleted manually, and nothing else could ever stop the task.
const PROCESS_FOLDER_MISSING_MAX: Duration = Duration::from_secs(2);

/// Response of a supervisor to the request to start a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SupervisorResponse {
    Started,
    /// Another supervisor already handles the task.
    Taken,
    /// The task was stopped before it started.
    Forbidden,
    /// The task cannot start, and further attempts would fail, too.
    Failed(String),
    /// The task could not start now, but a later attempt may succeed.
    Busy(String),
}

/// Returns the order to stop the task: with `signal` first, and by killing it after the grace period.
pub fn stop_order(signal: Signal, grace: Duration) -> String {
    format!("stop {} {}\n", signal as i32, grace.as_millis())
}

/// Returns the order to send a signal to the first process of the task.
pub fn signal_order(signal: Signal) -> String {
    format!("signal {}\n", signal as i32)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SupervisorOrder {
    Stop(Signal, Duration),
    Signal(Signal),
}

fn read_order(line: &str) -> Option<SupervisorOrder> {
    let words: Vec<&str> = line.split(' ').collect();
    let signal = |word: &str| Signal::try_from(word.parse::<i32>().ok()?).ok();
    match words[..] {
        ["stop", number, grace] => {
            Some(SupervisorOrder::Stop(signal(number)?, Duration::from_millis(grace.parse().ok()?)))
        }
        ["signal", number] => Some(SupervisorOrder::Signal(signal(number)?)),
        _ => None,
    }
}

/// Supervises the task in `folder`, from its start to its end.
pub fn run(folder: PathBuf) -> ExitCode {
    let folder = TaskFolder::new(folder);
    match Supervisor::begin(folder) {
        Ok(supervisor) => {
            send_response(&SupervisorResponse::Started);
            supervisor.supervise()
        }
        Err(answer) => {
            send_response(&answer);
            ExitCode::FAILURE
        }
    }
}

/// Sends the response to the daemon through standard output, and then closes standard output. The task continues even
/// if the daemon no longer reads.
fn send_response(answer: &SupervisorResponse) {
    if let Ok(text) = serde_json::to_string(answer) {
        let _ = io::Write::write_all(&mut io::stdout(), text.as_bytes());
        let _ = io::Write::flush(&mut io::stdout());
    }
    if let Ok(nothing) = File::options().write(true).open("/dev/null") {
        let _ = nix::unistd::dup2_stdout(&nothing);
    }
}

struct Supervisor {
    folder: TaskFolder,
    launch: ProcessLaunch,
    first: Pid,
    signals: SignalFd,
    control: File,
    streams: Vec<(LogStream, OwnedFd)>,
    log: Option<LogWriter>,
    stop: Option<PendingStop>,
    /// Time of the next check whether the task's folder still exists.
    next_look: Monotonic,
    /// Whether the task's folder was missing in the last check.
    missing: bool,
    /// Open while the supervisor is running. The daemon recognizes a running supervisor by this pipe.
    _alive: File,
    lock: File,
}

/// A stop of the task that is in progress.
struct PendingStop {
    signal: Signal,
    grace: Duration,
    kill_at: Monotonic,
    killed: bool,
}

impl Supervisor {
    fn begin(folder: TaskFolder) -> Result<Self, SupervisorResponse> {
        let ours = |error: system::disk::DiskError| SupervisorResponse::Busy(Report(&error).to_string());
        let Some(lock) = folder.lock().map_err(ours)? else { return Err(SupervisorResponse::Taken) };
        let alive = folder.open_own_pipe("alive").map_err(ours)?;
        let control = folder.open_own_pipe("control").map_err(ours)?;
        // To stop a task, the daemon first forbids its start and then searches for a supervisor. Therefore, either the
        // daemon finds this supervisor, or this check prevents the start.
        if !folder.may_start() {
            return Err(SupervisorResponse::Forbidden);
        }
        let launch =
            folder.launch().map_err(|error| SupervisorResponse::Failed(Report(&error).to_string()))?;
        let mut launch =
            launch.ok_or_else(|| SupervisorResponse::Failed("the task was not prepared".into()))?;
        super::variables::add_to(&mut launch, Pid::this().as_raw()).map_err(|error| {
            SupervisorResponse::Busy(format!("cannot read the task's variables: {error}"))
        })?;
        let signals = process_tree::become_supervisor(c"swarm-task")
            .map_err(|error| SupervisorResponse::Busy(format!("{error:#}")))?;
        let log = launch.log.map(|bounds| LogWriter::open(folder.log(), bounds)).transpose();
        let log =
            log.map_err(|error| SupervisorResponse::Busy(format!("cannot open the task's log: {error}")))?;
        let (first, streams) =
            start(&launch).inspect_err(|_| launch.groups.iter().for_each(|group| group.remove()))?;
        let supervisor = Self {
            folder,
            launch,
            first,
            signals,
            control,
            streams,
            log,
            stop: None,
            next_look: SystemClock.monotonic().plus(PROCESS_FOLDER_CHECK_PERIOD),
            missing: false,
            _alive: alive,
            lock,
        };
        if let Err(error) = supervisor.save_running_record() {
            process_tree::kill_and_reap_all(first, std::thread::sleep);
            supervisor.launch.groups.iter().for_each(|group| group.remove());
            return Err(ours(error));
        }
        Ok(supervisor)
    }

    fn save_running_record(&self) -> Result<(), system::disk::DiskError> {
        let us = i32::try_from(std::process::id()).unwrap_or_default();
        let known = |pid| ProcessIdentity::of(pid).unwrap_or(ProcessIdentity { pid, started: 0 });
        self.folder.save_running(&RunningRecord {
            process: known(self.first.as_raw()),
            supervisor: known(us),
            boot: procfs::boot(),
            at: SystemClock.now(),
        })
    }

    fn supervise(mut self) -> ExitCode {
        let ending = loop {
            let reaped = process_tree::reap(self.first);
            if let Some(ending) = reaped.first {
                break ending;
            }
            if reaped.empty {
                // The first process no longer exists, but `reap` has not reported its end. Only a bug can cause this.
                break Ending::Signal(Signal::SIGKILL);
            }
            let look = self.check_folder();
            let pause = self.enforce_stop().map_or(look, |pause| pause.min(look));
            self.wait(Some(pause)).into_iter().for_each(|order| self.execute(order));
        };
        let first = self.first;
        // Ignore further orders: all processes are killed anyway, and the ID of `first` can belong to another process.
        let all_ended = process_tree::kill_and_reap_all(first, |pause| drop(self.wait(Some(pause))));
        self.read_rest();
        let record = ExitRecord {
            pid: first.as_raw(),
            code: ending.code(),
            reason: self.reason(ending, all_ended),
            at: SystemClock.now(),
        };
        self.launch.groups.iter().for_each(|group| group.remove());
        match self.folder.save_exit(&record) {
            Ok(()) => ExitCode::SUCCESS,
            // The exit record could not be saved. The daemon detects later that the supervisor exited without this
            // record, and writes the record itself.
            Err(_) => ExitCode::FAILURE,
        }
    }

    fn reason(&self, ending: Ending, all_ended: bool) -> TaskError {
        let mut reasons = Vec::new();
        let is_out_of_memory = self.launch.groups.iter().any(|group| group.ran_out_of_memory());
        if is_out_of_memory {
            reasons.push("out of memory: the kernel killed a process of the task".to_owned());
        }
        match (&self.stop, ending) {
            (Some(stop), Ending::Signal(Signal::SIGKILL))
                if stop.killed && stop.signal != Signal::SIGKILL =>
            {
                reasons.push(format!(
                    "it did not exit within {} of {} and was killed",
                    humantime(stop.grace),
                    stop.signal
                ));
            }
            (None, Ending::Signal(signal)) if reasons.is_empty() => {
                reasons.push(format!("terminated by {signal}"))
            }
            _ => {}
        }
        if !all_ended {
            reasons.push("some processes of the task could not be killed".to_owned());
        }
        let cause = if is_out_of_memory { TaskCause::OutOfMemory } else { TaskCause::Other };
        TaskError::new(cause, reasons.join("; "))
    }

    /// Stops the task if its folder was deleted or replaced by another one. A single failed check is not sufficient,
    /// because the folder may just be moved. Returns the time until the next check.
    fn check_folder(&mut self) -> Duration {
        let now = SystemClock.monotonic();
        if now >= self.next_look {
            let was_missing = self.missing;
            self.missing = !self.folder.is_locked_by(&self.lock);
            if was_missing && self.missing && self.stop.is_none() {
                self.execute(self.default_stop());
            }
            let pause = if self.missing { PROCESS_FOLDER_MISSING_MAX } else { PROCESS_FOLDER_CHECK_PERIOD };
            self.next_look = now.plus(pause);
        }
        self.next_look.since(now)
    }

    /// Returns the order to stop the task with the stop signal and grace period of its spec.
    fn default_stop(&self) -> SupervisorOrder {
        let signal = Signal::try_from(self.launch.stop_signal).unwrap_or(Signal::SIGTERM);
        SupervisorOrder::Stop(signal, self.launch.stop_grace)
    }

    /// Kills the task after its grace period. Returns the time until the next action, or `None` if the task is not
    /// being stopped.
    fn enforce_stop(&mut self) -> Option<Duration> {
        let stop = self.stop.as_mut()?;
        let left = stop.kill_at.since(SystemClock.monotonic());
        if !left.is_zero() {
            return Some(left);
        }
        stop.killed = true;
        process_tree::kill_all(self.first);
        Some(PROCESS_KILL_POLL)
    }

    /// Waits for an event or until the pause is over, then handles output. Returns the orders that have arrived.
    fn wait(&mut self, pause: Option<Duration>) -> Vec<SupervisorOrder> {
        let mut polled = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.control.as_fd(), PollFlags::POLLIN),
        ];
        polled.extend(self.streams.iter().map(|(_, pipe)| PollFd::new(pipe.as_fd(), PollFlags::POLLIN)));
        if poll(&mut polled, timeout(pause)).is_err() {
            return Vec::new(); // interrupted: the caller checks everything again
        }
        let ready: Vec<bool> = polled.iter().map(|one| one.any().unwrap_or(true)).collect();
        let mut orders = Vec::new();
        if ready[0] && process_tree::asked_to_end(&self.signals) {
            // If the supervisor receives a signal such as SIGTERM, it stops its task, and exits when the task has
            // ended.
            orders.push(self.default_stop());
        }
        if ready[1] {
            orders.extend(self.read_orders());
        }
        let mut ready = ready[2..].iter();
        let mut streams = std::mem::take(&mut self.streams);
        streams.retain(|(stream, pipe)| {
            !ready.next().is_some_and(|ready| *ready) || self.take_output(*stream, pipe)
        });
        self.streams = streams;
        orders
    }

    /// Reads the orders that the daemon has sent. Each order is written at once, so the pipe only contains complete
    /// orders.
    fn read_orders(&mut self) -> Vec<SupervisorOrder> {
        let mut buffer = [0; 4096];
        let length = self.control.read(&mut buffer).unwrap_or_default();
        String::from_utf8_lossy(&buffer[..length]).lines().filter_map(read_order).collect()
    }

    /// Executes an order. Must not be called after the first process was reaped, because its ID can then belong to
    /// another process.
    fn execute(&mut self, order: SupervisorOrder) {
        match order {
            SupervisorOrder::Stop(signal, grace) => self.begin_stop(signal, grace),
            SupervisorOrder::Signal(signal) => drop(kill(self.first, signal)), // fails if the process has exited
        }
    }

    /// Starts to stop the task, or shortens the grace period of a stop in progress. A later order never extends the
    /// grace period.
    fn begin_stop(&mut self, signal: Signal, grace: Duration) {
        let kill_at = SystemClock.monotonic().plus(grace);
        match &mut self.stop {
            Some(stop) if stop.kill_at <= kill_at => return,
            Some(stop) => {
                stop.kill_at = kill_at;
                stop.signal = signal;
                stop.grace = grace;
            }
            None => self.stop = Some(PendingStop { signal, grace, kill_at, killed: false }),
        }
        let _ = killpg(self.first, signal); // fails if the process has exited
        let _ = killpg(self.first, Signal::SIGCONT); // a stopped process handles the signal only after it continues
    }

    /// Reads the next piece of the task's output. Returns `false` at the end of the output.
    fn take_output(&mut self, stream: LogStream, pipe: &OwnedFd) -> bool {
        let mut buffer = [0; PROCESS_LOG_LINE_BYTES_MAX];
        match nix::unistd::read(pipe, &mut buffer) {
            Ok(0) => false,
            Ok(length) => {
                if let Some(log) = &mut self.log {
                    log.append(stream, &buffer[..length], SystemClock.now());
                }
                true
            }
            Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EINTR) => true,
            Err(_) => false,
        }
    }

    /// Reads the remaining output after all processes of the task have ended, and completes the log.
    fn read_rest(&mut self) {
        for (stream, pipe) in std::mem::take(&mut self.streams) {
            while is_ready(pipe.as_fd()) && self.take_output(stream, &pipe) {}
        }
        if let Some(log) = &mut self.log {
            log.finish(SystemClock.now());
        }
    }
}

/// Creates the control groups of the task and starts its program. Returns the process ID and the output pipes.
fn start(launch: &ProcessLaunch) -> Result<(Pid, Vec<(LogStream, OwnedFd)>), SupervisorResponse> {
    for group in &launch.groups {
        match group.create() {
            Err(error) if !group.has_no_limits() => {
                let reason = format!("cannot set limits in {}: {error}", group.folder.display());
                return Err(SupervisorResponse::Failed(reason));
            }
            Ok(()) | Err(_) => {}
        }
    }
    let kept = || if launch.log.is_some() { Stdio::piped() } else { Stdio::null() };
    let mut child = program::spawn(&launch.program, kept(), kept()).map_err(|error| match error {
        SpawnError::Busy(_) => SupervisorResponse::Busy(error.to_string()),
        SpawnError::Refused(reason) => SupervisorResponse::Failed(reason),
    })?;
    let pipes = [
        (LogStream::Stdout, child.stdout.take().map(OwnedFd::from)),
        (LogStream::Stderr, child.stderr.take().map(OwnedFd::from)),
    ];
    let mut streams = Vec::new();
    for (stream, pipe) in pipes {
        let Some(pipe) = pipe else { continue };
        let _ = fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)); // not necessary after `poll`, so errors are ignored
        streams.push((stream, pipe));
    }
    let first = i32::try_from(child.id())
        .map_err(|_| SupervisorResponse::Failed("the process ID is out of range".into()))?;
    Ok((Pid::from_raw(first), streams))
}

fn is_ready(pipe: BorrowedFd<'_>) -> bool {
    poll(&mut [PollFd::new(pipe, PollFlags::POLLIN)], PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
}

/// Converts a pause to a timeout for `poll`. Rounds up, so that the awaited action is due after the timeout.
fn timeout(pause: Option<Duration>) -> PollTimeout {
    let Some(pause) = pause else { return PollTimeout::NONE };
    PollTimeout::try_from(pause.as_millis().saturating_add(1)).unwrap_or(PollTimeout::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_parsed_back() {
        let (signal, grace) = (Signal::SIGINT, Duration::from_millis(1_500));
        assert_eq!(
            read_order(stop_order(signal, grace).trim_end()),
            Some(SupervisorOrder::Stop(signal, grace))
        );
        assert_eq!(read_order(signal_order(signal).trim_end()), Some(SupervisorOrder::Signal(signal)));
        for odd in [
            "",
            "stop",
            "stop x 1",
            "stop 15",
            "stop 15 -1",
            "stop 1500 1",
            "go 15 1",
            "signal",
            "signal x",
            "signal 1 1",
        ] {
            assert_eq!(read_order(odd), None, "{odd}");
        }
    }
}
