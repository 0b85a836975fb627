//! The servers as process tasks. Each one listens on the address of its task, and stores all files in the folder of its
//! task.

use std::process::{Command, Stdio};

use harness::services::{TestRuntime, TestSpec};
use serde_json::{Value, json};

pub const NGINX_PORT: u16 = 28_700;
pub const POSTGRES_PORT: u16 = 28_701;
pub const REDIS_PORT: u16 = 28_702;

/// Adds the programs of the PostgreSQL server to the path. Debian installs them in a separate folder for each version.
const POSTGRES_PATH: &str = "PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -1)";
const PROGRAMS: [&str; 10] = [
    "nginx",
    "wrk",
    "curl",
    "initdb",
    "postgres",
    "psql",
    "pgbench",
    "redis-server",
    "redis-cli",
    "redis-benchmark",
];

pub fn require_programs() {
    for program in PROGRAMS {
        let script = format!("{POSTGRES_PATH}; command -v {program}");
        let found = Command::new("sh").args(["-c", &script]).stdout(Stdio::null()).status().unwrap();
        assert!(found.success(), "this test needs {program}: run .ci/dependencies.sh");
    }
}

fn server(name: &str, user: &str, ready: Value, stop_signal: &str, script: &str) -> TestSpec {
    // Only root can run a task as another user. The servers refuse to run as root, but accept any other user.
    let user = if nix::unistd::geteuid().is_root() { user } else { "" };
    TestRuntime::Process
        .service(name, 1)
        .shell(&format!("set -e; {script}"))
        .with("TaskTemplate.ContainerSpec.User", json!(user))
        .with("TaskTemplate.ContainerSpec.StopSignal", json!(stop_signal))
        .with("TaskTemplate.ContainerSpec.ReadyCheck", ready)
}

/// Returns a ready check that connects to this port.
fn listens(port: u16) -> Value {
    json!({ "Tcp": { "Port": port }, "Interval": 100_000_000 })
}

/// Returns a service with nginx, which serves a short page, and a long one with the numbers up to `clients::LINES`.
pub fn nginx() -> TestSpec {
    let script = format!(
        r#"
mkdir -p www body
echo "task $SWARM_TASK_ID" >www/index.html
seq 1 {lines} >www/numbers
cat >nginx.conf <<END
worker_processes 1;
daemon off;
pid nginx.pid;
error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  server {{ listen $SWARM_TASK_ADDRESS:{NGINX_PORT}; root www; }}
}}
END
exec nginx -e stderr -p "$PWD" -c "$PWD/nginx.conf""#,
        lines = super::clients::LINES,
    );
    server("web", "www-data", listens(NGINX_PORT), "SIGQUIT", &script)
}

pub fn postgres() -> TestSpec {
    let script = format!(
        r#"
{POSTGRES_PATH}
initdb --pgdata=data --username=postgres --auth=trust --locale=C --encoding=UTF8 >/dev/null
echo "host all all all trust" >>data/pg_hba.conf
exec postgres -D data -c listen_addresses=$SWARM_TASK_ADDRESS -c port={POSTGRES_PORT} -c unix_socket_directories="#
    );
    // PostgreSQL accepts connections before it can process queries, so that a TCP check would succeed too early.
    let ready = format!("pg_isready --quiet --host=$SWARM_TASK_ADDRESS --port={POSTGRES_PORT}");
    // On a busy machine, the check takes longer than the default timeout of 1 s.
    let timeout = 10_000_000_000_i64;
    let ready = json!({ "Test": ["/bin/sh", "-c", ready], "Interval": 200_000_000, "Timeout": timeout });
    server("db", "postgres", ready, "SIGINT", &script)
}

pub fn redis() -> TestSpec {
    let script = format!(
        "exec redis-server --bind $SWARM_TASK_ADDRESS --port {REDIS_PORT} --protected-mode no --save '' --dir ."
    );
    server("cache", "redis", listens(REDIS_PORT), "SIGTERM", &script)
}
