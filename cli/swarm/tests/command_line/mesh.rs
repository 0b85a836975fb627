//! Tests of `swarm mesh`: the list of services, the details of one service, and the current traffic.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::fake_api::{CommandOutput, Routes};

fn connections(open: u64, total: u64) -> Value {
    json!({
        "Open": open, "Total": total, "BytesToTask": total * 100, "BytesFromTask": total * 2048, "Retries": 1,
        "LastRetry": "the task is about to stop", "Latency": {"SumMs": total, "LastMs": 0.5, "MeanMs": 1.0, "P99Ms": 2.25},
    })
}

fn view(total: u64) -> Value {
    let endpoint = |slot: u64, state: &str| {
        json!({
            "TaskID": format!("t{slot}t{slot}t{slot}t{slot}t{slot}t{slot}t{slot}"), "Name": format!("web.{slot}"), "NodeID": "n1",
            "State": state, "Addresses": {"front": "10.0.1.3"}, "Connections": connections(2, total), "Served": connections(0, 9),
        })
    };
    let port = json!({"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"});
    let networks = json!([{"NetworkID": "net1", "Name": "front", "VirtualIP": "10.0.1.2", "Aliases": []}]);
    json!({
        "NodeID": "n1",
        "Problems": ["port 81 on node n1 is in use by nginx (pid 8): clients there reach that program"],
        "Services": [
            {
                "ID": "wwwwwwwwwwwwwwwwwwwwwwwww", "Name": "web", "Ports": [port], "Networks": networks, "Failures": 3,
                "Connections": connections(2, total), "Served": connections(0, 9),
                "Endpoints": [endpoint(1, "serving"), endpoint(2, "leaving")],
            },
            {"ID": "ddddddddddddddddddddddddd", "Name": "db", "Networks": networks},
        ],
    })
}

const PATH: &str = "GET /swarm/x/mesh";

#[test]
fn mesh_ls_lists_services_and_warnings() {
    let fake = Routes::default().on(PATH, 200, view(10)).serve();
    let list = "\
NAME      PORTS            NETWORKS   ENDPOINTS   OPEN      CONNECTIONS   FAILURES
db                         front      0/0         0         0             0
web       *:8080->80/tcp   front      1/2         2         10            3
";
    let warning =
        "WARNING: port 81 on node n1 is in use by nginx (pid 8): clients there reach that program\n";
    let ran = |arguments: &[&str], stdout: &str| {
        let expected = CommandOutput { code: 0, stdout: stdout.into(), stderr: warning.into() };
        assert_eq!(fake.run(arguments), expected, "{arguments:?}");
    };
    ran(&["mesh", "ls"], list);
    ran(&["mesh", "list", "-q", "--filter", "name=web"], "wwwwwwwwwwww\n");
    ran(
        &["mesh", "ls", "--filter", "network=front", "--format", "{{.Name}} {{.Retries}} {{.BytesToTasks}}"],
        "db 0 0\nweb 1 1000\n",
    );
    let wrong = fake.run(&["mesh", "ls", "--filter", "color=red"]);
    assert_eq!(
        (wrong.code, wrong.stderr.as_str()),
        (125, "invalid filter 'color': use id, name or network\n")
    );
}

#[test]
fn mesh_inspect_shows_endpoints() {
    let fake = Routes::default().on(PATH, 200, view(10)).serve();
    let pretty = "\
ID:\t\twwwwwwwwwwwwwwwwwwwwwwwww
Name:\t\tweb
Ports:\t\t*:8080->80/tcp
Network:\tfront 10.0.1.2
Connections:\t2 open, 10 in total; 1000B to tasks, 20KiB from tasks
Failures:\t3 not accepted by any task
Served:\t\t0 open, 9 in total; 900B to tasks, 18KiB from tasks
Endpoints:
TASK      ID             NODE      STATE     OPEN      CONNECTIONS   TO TASK   FROM TASK   RETRIES   MEAN      P99       SERVED
web.1     t1t1t1t1t1t1   n1        serving   2         10            1000B     20KiB       1         1.0 ms    2.2 ms    9
web.2     t2t2t2t2t2t2   n1        leaving   2         10            1000B     20KiB       1         1.0 ms    2.2 ms    9
web.1 did not accept a connection: the task is about to stop
web.2 did not accept a connection: the task is about to stop
";
    fake.shows(&["mesh", "inspect", "--pretty", "web"], pretty);
    let template = "{{range .Endpoints}}{{.Name}} {{.Connections.LastRetry}};{{end}}";
    fake.shows(
        &["mesh", "inspect", "--format", template, "www"],
        "web.1 the task is about to stop;web.2 the task is about to stop;\n",
    );
    let ran = fake.run(&["mesh", "inspect", "db", "gone"]);
    let shown: Value = serde_json::from_str(&ran.stdout).expect("JSON");
    assert_eq!((shown[0]["Name"].as_str(), shown[0]["Connections"]["Open"].as_u64()), (Some("db"), Some(0)));
    assert_eq!(ran.code, 4);
    assert!(ran.stderr.starts_with("service gone is not reachable from this node"), "{}", ran.stderr);
}

#[test]
fn mesh_top_shows_rates() {
    let looks = || Routes::default().on(PATH, 200, view(10)).on(PATH, 200, view(1_000_010));
    let shown = ["mesh", "top", "--period", "100ms"];
    let once = looks().serve().run(&[&shown[..], &["--no-stream", "web"]].concat());
    assert_eq!((once.code, once.stderr.as_str()), (0, ""));
    let lines: Vec<Vec<&str>> = once.stdout.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines.len(), 2, "{}", once.stdout);
    assert_eq!(lines[1][..3], ["web", "1/2", "2"]);
    assert!(lines[1][3].parse::<f64>().expect("a rate") > 1e3, "{}", once.stdout);
    assert_eq!(lines[1][4..7], ["0.0", "1.0", "ms"]);

    // Without a terminal, the command prints one table after the other until its reader closes the pipe or it gets
    // SIGINT.
    for is_interrupted in [false, true] {
        let fake = looks().serve();
        let mut child = fake.command(&shown).stdout(Stdio::piped()).spawn().expect("swarm runs");
        let mut reader = BufReader::new(child.stdout.take().expect("the output is piped"));
        let mut heads = 0;
        while heads < 2 {
            let mut line = String::new();
            assert!(reader.read_line(&mut line).expect("text") > 0, "the command keeps running");
            assert!(!line.contains('\x1b'), "{line:?}");
            heads += usize::from(line.starts_with("NAME"));
        }
        if is_interrupted {
            kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).expect("the command is running");
            std::io::copy(&mut reader, &mut std::io::sink()).expect("it ends");
        }
        drop(reader);
        assert!(child.wait().expect("it ends").success(), "interrupted: {is_interrupted}");
    }
}
