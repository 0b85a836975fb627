//! Tests of exit codes and error messages.

use std::process::Stdio;

use model::engine_api::ApiErrorKind;
use model::random::SystemRandom;
use serde_json::{Value, json};
use system::backup::{BackupHeader, KeySource};

use crate::fake_api::{CommandOutput, Routes, swarm};
use crate::fixtures::{WORKER, healthy, info, worker};

#[test]
fn api_errors_determine_exit_codes() {
    let no_manager = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
                      this node to swarm and try again.";
    let timeout = "Timeout was reached before node joined. The attempt to join the swarm will continue in the \
                   background. Use the \"docker info\" command to see the current swarm status of your node.";
    let member = "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";
    #[rustfmt::skip]
    let cases = [
        (&["node", "ls"][..],          "GET /nodes",        503, ApiErrorKind::NotAManager, no_manager, 5),
        (&["node", "ls"],              "GET /nodes",        503, ApiErrorKind::Other, no_manager, 5), // Docker's own daemon
        (&["raft", "status"],          "GET /swarm/x/raft", 503, ApiErrorKind::NotAManager, no_manager, 5),
        (&["join-token", "worker"],    "GET /swarm",        503, ApiErrorKind::NotAManager, no_manager, 5),
        (&["node", "ls", "-f", "x=y"], "GET /nodes",        400, ApiErrorKind::Other, "invalid filter 'x'", 1),
        (&["node", "rm", "x"],         "DELETE /nodes/x",   404, ApiErrorKind::Other, "node x not found", 4),
        (&["leave"],                   "POST /swarm/leave", 503, ApiErrorKind::Unavailable, "This node is not part of a swarm", 1),
        (&["init"],                    "POST /swarm/init",  503, ApiErrorKind::AlreadyInASwarm, member,     6),
        (&["join", "--token", "T", "m:2377"], "POST /swarm/join", 503, ApiErrorKind::Timeout, timeout, 3),
    ];
    for (arguments, request, status, kind, message, code) in cases {
        let api = Routes::default()
            .on("GET /_ping", 200, "OK")
            .error_of_kind(request, status, kind, message)
            .serve();
        let ran = api.run(arguments);
        let message = message.replace("\"docker swarm", "\"swarm").replace("\"docker info", "\"swarm info");
        let stderr = format!("Error response from daemon: {message}\n");
        assert_eq!(ran, CommandOutput { code, stdout: String::new(), stderr }, "{arguments:?}");
    }
}

#[test]
fn without_a_leader_lists_show_the_last_known_state() {
    let no_leader = "The swarm does not have a leader. It's possible that too few managers are online.";
    let api = Routes::default()
        .on("GET /nodes?consistency=local", 200, json!([worker()]))
        .error_of_kind("GET /nodes", 500, ApiErrorKind::NoLeader, no_leader)
        .error_of_kind("DELETE /nodes/x", 500, ApiErrorKind::NoLeader, no_leader)
        .serve();
    let listed = api.run(&["node", "ls", "-q"]);
    assert_eq!((listed.code, listed.stdout), (5, format!("{WORKER}\n")));
    assert!(listed.stderr.contains("which can be outdated. `swarm doctor` shows"), "{}", listed.stderr);

    let refused = api.run(&["node", "rm", "x"]);
    let expected =
        format!("Error response from daemon: {no_leader} `swarm doctor` shows the missing managers.\n");
    assert_eq!((refused.code, refused.stderr), (5, expected));
}

#[test]
fn usage_errors_send_no_request() {
    let api = healthy().serve();
    #[rustfmt::skip]
    let cases: [(&[&str], &str); 19] = [
        (&[],                                            "Usage: swarm [OPTIONS] <COMMAND>"),
        (&["frobnicate"],                                "unrecognized subcommand 'frobnicate'"),
        (&["service", "pause", "web"],                   "use `swarm rollout pause`"),
        (&["service", "resume", "web"],                  "use `swarm rollout resume`"),
        (&["node"],                                      "Usage: swarm node [OPTIONS] <COMMAND>"),
        (&["node", "ls", "--nope"],                      "unexpected argument '--nope' found"),
        (&["node", "ls", "-f", "x"],                     "bad format of filter (expected name=value)"),
        (&["node", "ls", "--format", "{{.ID"],           "template parsing error: template: :1: unclosed action"),
        (&["node", "inspect"],                           "required arguments were not provided"),
        (&["node", "inspect", "--pretty", "-f", "x", "n"], "cannot be used with"),
        (&["node", "update", "--availability", "x", "n"], "possible values: active, pause, drain"),
        (&["node", "update", "--label-add", "=x", "n"],  "the key is empty"),
        (&["init", "--cert-expiry", "foo"],              "time: invalid duration \"foo\""),
        (&["init", "--listen-addr", "a:b:c"],            "invalid address \"a:b:c\""),
        (&["join", "m:2377"],                            "--token <TOKEN>"),
        (&["join-token", "x"],                           "possible values: worker, manager"),
        (&["update"],                                    "Update the cluster"),
        (&["-H", "ftp://127.0.0.1:5", "info"],             "unix:///path/to/socket"),
        (&["-H", "tcp://1.2.3.4:5", "--tlscacert", "/nowhere/ca.pem", "info"], "client-cert create"),
    ];
    for (arguments, expected) in cases {
        let ran = api.run(arguments);
        assert_eq!(ran.code, 125, "{arguments:?}: {ran:?}");
        assert!(ran.stderr.contains(expected) && ran.stdout.is_empty(), "{arguments:?}: {ran:?}");
    }
    let unchanged = api.run(&["service", "update", "web"]);
    assert!(unchanged.code == 0 && unchanged.stderr.starts_with("Nothing to change."), "{unchanged:?}");
    assert_eq!(api.requests(), Vec::<String>::new());

    let ran = api.run(&["node", "ls", "--format", "{{.Nope}}"]);
    let error = "template: :1:2: executing \"\" at <.Nope>: map has no entry for key \"Nope\"";
    assert_eq!((ran.code, ran.stderr), (125, format!("template parsing error: {error}\n")));
}

#[test]
fn missing_daemon_error_names_next_step() {
    let ran = CommandOutput::of(&mut swarm(&["-H", "unix:///does/not/exist.sock", "node", "ls"]));
    let stderr = "cannot connect to the swarm daemon at unix:///does/not/exist.sock: no such file or directory. \
                  Is the daemon running? Start it with: swarm daemon\n";
    assert_eq!(ran, CommandOutput { code: 1, stdout: String::new(), stderr: stderr.into() });

    // A killed daemon leaves a socket on which no program listens.
    let folder = tempfile::tempdir().expect("temporary folder");
    let socket = folder.path().join("s");
    drop(std::os::unix::net::UnixListener::bind(&socket).expect("listen"));
    let ran = CommandOutput::of(&mut swarm(&["-H", &format!("unix://{}", socket.display()), "node", "ls"]));
    assert!(ran.code == 1 && ran.stderr.contains("connection refused. Is the daemon running?"), "{ran:?}");
}

#[test]
fn init_reports_why_daemon_cannot_start() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let file = folder.path().join("file");
    std::fs::write(&file, "").expect("write");
    let (host, state) = (format!("unix://{}", folder.path().join("s").display()), file.display().to_string());
    let ran = CommandOutput::of(&mut swarm(&["-H", &host, "init", "--state-dir", &state]));
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""));
    assert!(
        ran.stderr.starts_with(&format!("No swarm daemon is running at {host}. Starting a daemon.\n")),
        "{ran:?}"
    );
    assert!(ran.stderr.contains(&format!("cannot prepare the daemon's state directory {state}")), "{ran:?}");
}

/// A daemon is in the state `pending` until it has read its files. Only then does it know whether it is in a cluster.
/// Commands must therefore send their request, and must not decide on the basis of the state.
#[test]
fn pending_daemon_receives_restore_and_unlock() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (backup, key) = (folder.path().join("backup"), folder.path().join("key"));
    std::fs::write(&backup, BackupHeader::new(KeySource::Generated, &mut SystemRandom).to_bytes())
        .expect("write");
    std::fs::write(&key, format!("SWMBACKUP-1-{}\n", "A".repeat(43))).expect("write");
    let (backup, key) = (backup.to_str().expect("text"), key.to_str().expect("text"));
    let api = Routes::default()
        .on("GET /_ping", 200, "OK")
        .on("GET /info", 200, json!({"Swarm": {"LocalNodeState": "pending"}}))
        .error("POST /swarm/x/restore", 503, "its own words")
        .error("POST /swarm/unlock", 503, "its own words")
        .serve();
    for arguments in [&["restore", "--key-file", key, backup][..], &["unlock"]] {
        let mut command = api.command(arguments);
        let ran = CommandOutput::of(command.stdin(std::fs::File::open(key).expect("open")));
        assert!(ran.code != 0 && ran.stderr.contains("its own words"), "{arguments:?}: {ran:?}");
    }
}

#[test]
fn closed_pipe_is_not_an_error() {
    // The output is larger than the buffer of a pipe, so that the program is still writing when its reader closes the
    // pipe.
    let nodes: Vec<Value> = std::iter::repeat_with(worker).take(5_000).collect();
    let api = Routes::default().on("GET /nodes", 200, json!(nodes)).on("GET /info", 200, info()).serve();
    let mut list = api.command(&["node", "ls"]);
    let mut child = list.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("swarm runs");
    drop(child.stdout.take());
    let ran = CommandOutput::from(child.wait_with_output().expect("ends"));
    assert_eq!(ran, CommandOutput { code: 0, stdout: String::new(), stderr: String::new() });
}

#[test]
fn full_disk_on_stdout_is_an_error() {
    let api = healthy().serve();
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
    let ran = CommandOutput::from(api.command(&["node", "ls"]).stdout(full).output().expect("swarm runs"));
    assert!(ran.code == 1 && ran.stderr.contains("No space left"), "{ran:?}");
}
