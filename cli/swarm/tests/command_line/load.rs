//! Tests of `swarm service stats`, `swarm node stats` and `swarm top`.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Child, Stdio};

use model::engine_api::ApiErrorKind;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::pty::{Winsize, openpty};
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::fake_api::{FakeApi, Routes};

const PATH: &str = "GET /swarm/x/load";
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online.";
const NO_DATA: &str = "No data yet. Running nodes send their load every few seconds.\n";

fn load(cpus: f64) -> Value {
    json!({
        "Cpus": cpus, "MemoryBytes": 64 << 20, "ReceivedBytesPerSecond": 2048, "SentBytesPerSecond": 1,
        "OpenConnections": 4, "NewConnectionsPerSecond": 1.5, "FailedConnectionsPerSecond": 0.0, "FirstByteMs": null,
    })
}

/// Returns the load of two nodes and two services. `is_measured` is `false` for a new leader.
fn cluster(is_measured: bool) -> Value {
    let load = |cpus| if is_measured { load(cpus) } else { Value::Null };
    json!({
        "Nodes": [
            {"ID": "i2", "Hostname": "n2", "Cpus": 2.0, "MemoryTotalBytes": 1 << 30, "Load": load(0.5)},
            {"ID": "i1", "Hostname": "n1", "Cpus": 2.0, "MemoryTotalBytes": 1 << 30, "Load": load(1.5)},
        ],
        "Services": [
            {"ID": "s1", "Name": "api", "MeasuredTasks": 1, "Load": load(0.25)},
            {"ID": "s2", "Name": "web", "MeasuredTasks": 2, "Load": load(2.0)},
        ],
    })
}

fn task(name: &str, cpus: f64) -> Value {
    json!({"ID": name, "Name": name, "NodeID": "i1", "Hostname": "n1", "MemoryLimitBytes": 128 << 20, "Load": load(cpus)})
}

fn healthy() -> Routes {
    let point = json!({"Time": "2026-11-20T08:00:00Z", "Cpus": 0.5, "MemoryBytes": 1 << 20});
    let detail = |names: &[&str]| {
        let tasks: Vec<Value> = names.iter().map(|name| task(name, 1.0)).collect();
        json!({"ID": "x", "Name": "web", "Hostname": "n1", "Load": load(1.0), "History": [point], "Tasks": tasks})
    };
    Routes::default()
        .on(PATH, 200, cluster(true))
        .on("GET /swarm/x/load/services/web", 200, detail(&["web.10", "web.2"]))
        .on("GET /swarm/x/load/services/api", 200, json!({"ID": "s1", "Name": "api", "MeasuredTasks": 0}))
        .on("GET /swarm/x/load/nodes/i1", 200, detail(&["web.1"]))
        .on("GET /swarm/x/load/nodes/i2", 200, detail(&["api.1"]))
        .error("GET /swarm/x/load/services/gone", 404, "service gone not found")
}

#[test]
fn stats_show_services_nodes_and_tasks() {
    let fake = healthy().serve();
    let services = "\
NAME      TASKS     CPU %     MEM USAGE / LIMIT   NET I/O/S   OPEN      CONN/S    FAILED/S   FIRST BYTE
api       1         25.00%    64MiB               2KiB / 1B   4         1.5       0.0        -
web       2         200.00%   64MiB               2KiB / 1B   4         1.5       0.0        -
";
    fake.shows(&["service", "stats", "--no-stream"], services);
    let web = "\
NAME      NODE      CPU %     MEM USAGE / LIMIT   NET I/O/S   OPEN      CONN/S    FAILED/S   FIRST BYTE
web.2     n1        100.00%   64MiB / 128MiB      2KiB / 1B   4         1.5       0.0        -
web.10    n1        100.00%   64MiB / 128MiB      2KiB / 1B   4         1.5       0.0        -
";
    fake.shows(&["service", "stats", "--no-stream", "web"], web);
    fake.shows(
        &["service", "stats", "--no-stream", "--format", "{{.Name}} {{.CPUPerc}}", "web", "api"],
        "api -\nweb 100.00%\n",
    );
    fake.shows(
        &["node", "stats", "--no-stream", "--format", "table {{.Name}}\\t{{.MemPerc}}"],
        "NAME      MEM %\nn1        6.25%\nn2        6.25%\n",
    );
    let json = fake.run(&["node", "stats", "--no-stream", "--format", "json", "i1"]);
    let row: Value = serde_json::from_str(&json.stdout).expect("JSON");
    assert_eq!((row["Name"].as_str(), row["NetIO"].as_str()), (Some("web.1"), Some("2KiB / 1B")));
    let gone = fake.run(&["service", "stats", "gone"]);
    assert_eq!(
        (gone.code, gone.stderr.as_str()),
        (4, "Error response from daemon: service gone not found\n")
    );
}

#[test]
fn stats_wait_for_a_leader_and_its_first_data() {
    let new_leader = || Routes::default().on(PATH, 200, cluster(false)).on(PATH, 200, cluster(true));
    let once =
        new_leader().serve().run(&["service", "stats", "--no-stream", "--format", "{{.Name}} {{.CPUPerc}}"]);
    assert_eq!((once.stdout.as_str(), once.stderr.as_str()), ("api 25.00%\nweb 200.00%\n", NO_DATA));
    let no_leader = Routes::default().error_of_kind(PATH, 500, ApiErrorKind::NoLeader, NO_LEADER).serve();
    assert_eq!(no_leader.run(&["service", "stats", "--no-stream"]).code, 5);

    let fake = Routes::default()
        .error_of_kind(PATH, 500, ApiErrorKind::NoLeader, NO_LEADER)
        .on(PATH, 200, cluster(true))
        .serve();
    let mut command = fake.command(&["node", "stats", "--format", "{{.Name}}"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("swarm runs");
    let mut line = String::new();
    let mut stdout = BufReader::new(child.stdout.take().expect("the output is piped"));
    stdout.read_line(&mut line).expect("text");
    assert_eq!(line, "n1\n");
    interrupt(&child, Signal::SIGINT);
    let output = child.wait_with_output().expect("swarm ends");
    assert!(output.status.success());
    assert_eq!(String::from_utf8_lossy(&output.stderr), "The cluster has no leader. Waiting for data.\n");
}

#[test]
fn top_prints_one_table_without_a_terminal() {
    let names = |subject| {
        let ran = healthy().serve().run(&["top", subject]);
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""));
        let names = ran.stdout.lines().filter_map(|line| line.split_whitespace().next());
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names("services"), "NAME web api");
    assert_eq!(names("nodes"), "NAME n1 n2");
    assert_eq!(names("tasks"), "NAME api.1 web.1");
}

fn interrupt(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id() as i32), signal).expect("the command is running");
}

/// A command that runs in a terminal with 24 lines.
struct InTerminal {
    child: Child,
    /// The side of the terminal that a terminal emulator has: displays the output, and sends the keys.
    display: File,
}

impl InTerminal {
    /// Starts a command, and returns it with the side of the terminal that the command uses.
    fn start(fake: &FakeApi, arguments: &[&str]) -> (Self, OwnedFd) {
        let size = Winsize { ws_row: 24, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
        let terminal = openpty(&size, None).expect("a terminal");
        let stdio = || Stdio::from(terminal.slave.try_clone().expect("another handle"));
        let mut command = fake.command(arguments);
        let child = command.stdin(stdio()).stdout(stdio()).stderr(stdio()).spawn().expect("swarm runs");
        (Self { child, display: terminal.master.into() }, terminal.slave)
    }

    /// Runs `swarm top` and `session`, and checks that the command succeeds and restores the settings of the terminal.
    fn top(fake: &FakeApi, session: impl FnOnce(&mut Self)) {
        let (mut running, terminal) = Self::start(fake, &["top"]);
        running.expect("\x1b[?1049h");
        running.expect("Services: 1-2 of 2.");
        session(&mut running);
        running.expect("\x1b[?25h\x1b[?1049l");
        assert!(running.child.wait().expect("swarm ends").success());
        let flags = tcgetattr(&terminal).expect("the settings of the terminal").local_flags;
        assert!(flags.contains(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG), "{flags:?}");
    }

    fn press(&mut self, keys: &str) {
        self.display.write_all(keys.as_bytes()).expect("the terminal is open");
    }

    /// Waits until the terminal displays `text`.
    fn expect(&mut self, text: &str) {
        let mut seen = Vec::new();
        while !String::from_utf8_lossy(&seen).contains(text) {
            let mut ready = [PollFd::new(self.display.as_fd(), PollFlags::POLLIN)];
            let count = poll(&mut ready, PollTimeout::from(20_000_u16)).expect("the terminal is open");
            assert!(count > 0, "{text:?} is missing in {:?}", String::from_utf8_lossy(&seen));
            let mut byte = [0];
            self.display.read_exact(&mut byte).expect("the terminal is open");
            seen.extend(byte);
        }
    }
}

#[test]
fn stats_show_graphs_on_a_terminal() {
    let fake = healthy().serve();
    let (mut stats, _terminal) = InTerminal::start(&fake, &["service", "stats", "web"]);
    stats.expect("CPU %     █");
    stats.expect("max. 50.00%");
    stats.expect("web.10");
    interrupt(&stats.child, Signal::SIGINT);
    assert!(stats.child.wait().expect("swarm ends").success());
}

#[test]
fn top_reacts_to_keys_and_restores_the_terminal() {
    let fake = healthy().serve();
    InTerminal::top(&fake, |top| {
        top.press("n");
        top.expect("Nodes: 1-2 of 2.");
        top.press("\tP");
        top.expect("api.1");
        top.press("?");
        top.expect("Press any key to continue.");
        top.press(" q");
    });
    InTerminal::top(&fake, |top| top.press("\x03"));
    InTerminal::top(&fake, |top| interrupt(&top.child, Signal::SIGTERM));
}

#[test]
fn top_continues_with_a_new_leader() {
    let fake = Routes::default()
        .on(PATH, 200, cluster(true))
        .error_of_kind(PATH, 500, ApiErrorKind::NoLeader, NO_LEADER)
        .on(PATH, 200, cluster(false))
        .on(PATH, 200, cluster(true))
        .serve();
    InTerminal::top(&fake, |top| {
        top.expect("The cluster has no leader. Waiting for data.");
        top.expect("No data yet.");
        top.expect("2 nodes, 2 services. CPU: 2.00 of 4.");
        top.press("q");
    });
}
