//! Clients of the servers. They generate load, and then check that no request was lost or repeated.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use harness::wait::wait_until;
use model::time::Clock;
use system::clock::SystemClock;
use tokio::net::TcpStream;

/// Number of lines of the long page of nginx, and of a long result of PostgreSQL.
pub const LINES: u32 = 2_000_000;
/// Time that a client may need in addition to the duration of its load.
const PATIENCE: Duration = Duration::from_secs(120);
/// Number of requests in one run of `redis-benchmark`, which has no option for a duration.
const REDIS_REQUESTS: u32 = 10_000;
/// Number of transactions of each `pgbench` client per second of load. If the test set a duration instead, a busy
/// machine might not complete any transaction.
const POSTGRES_TRANSACTIONS: u64 = 25;

/// Address of a server, and the place from which the clients connect.
#[derive(Clone)]
pub struct ServerAddress {
    pub host: String,
    pub port: u16,
    /// Folder of the helper task that runs the clients. `None` if the test runs them itself.
    pub helper: Option<PathBuf>,
}

/// Shell script of the helper task. It runs each script that the test writes to the folder `$ROOM`, all of them
/// concurrently.
pub const HELPER: &str = r#"
while :; do
  for line in "$ROOM"/*.line; do
    [ -e "$line" ] || continue
    work=${line%.line}
    mv "$line" "$work.taken"
    { sh "$work.taken" >"$work.out" 2>"$work.err"; echo $? >"$work.ended"; mv "$work.ended" "$work.code"; } &
  done
  sleep 0.05
done"#;

pub async fn connects(at: &ServerAddress) -> anyhow::Result<()> {
    Ok(TcpStream::connect((at.host.as_str(), at.port)).await.map(drop)?)
}

/// Runs a shell script and returns its output. `$HOST` and `$PORT` contain the address of the server.
pub async fn shell(at: &ServerAddress, script: &str, time: Duration) -> anyhow::Result<String> {
    // Remove variables of the user's environment that would affect the clients.
    let script = format!(
        "set -e; unset PGHOST PGPORT PGUSER PGDATABASE PGOPTIONS http_proxy; HOST={} PORT={}; {script}",
        at.host, at.port
    );
    if let Some(room) = &at.helper {
        return in_task(room, &script, time).await;
    }
    let mut command = tokio::process::Command::new("sh");
    command.args(["-c", &script]);
    let ended =
        tokio::time::timeout(time + PATIENCE, command.stdin(Stdio::null()).kill_on_drop(true).output());
    let output = ended.await.with_context(|| format!("timed out: {script}"))??;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{script}: {}\n{text}\n{}", output.status, errors.trim());
    Ok(text)
}

async fn in_task(room: &Path, script: &str, time: Duration) -> anyhow::Result<String> {
    static SERIAL: AtomicU64 = AtomicU64::new(1);
    let work = room.join(SERIAL.fetch_add(1, Ordering::Relaxed).to_string());
    let file = |kind: &str| work.with_extension(kind);
    std::fs::write(file("part"), script)?;
    std::fs::rename(file("part"), file("line"))?;
    let ended = async || std::fs::read_to_string(file("code")).map_err(|error| error.to_string());
    let code = wait_until(script, time + PATIENCE, ended).await?;
    let read = |kind: &str| std::fs::read_to_string(file(kind)).unwrap_or_default().trim().to_owned();
    anyhow::ensure!(code.trim() == "0", "{script}: {}\n{}\n{}", code.trim(), read("out"), read("err"));
    Ok(read("out"))
}

fn line<'a>(text: &'a str, begin: &str) -> &'a str {
    text.lines().map(str::trim).find(|line| line.starts_with(begin)).unwrap_or("(no such line)")
}

pub async fn use_nginx(at: ServerAddress, time: Duration) -> anyhow::Result<()> {
    let page = shell(&at, "curl -sSf http://$HOST:$PORT/", time).await?;
    anyhow::ensure!(page.starts_with("task "), "{page}");
    let load = format!("wrk -t1 -c40 -d{}s --timeout 20s http://$HOST:$PORT/", time.as_secs());
    let told = shell(&at, &load, time).await?;
    eprintln!("wrk, nginx through {}: {}", at.host, line(&told, "Requests/sec"));
    // `wrk` prints these lines only if requests have failed.
    let is_well = !told.contains("Socket errors") && !told.contains("Non-2xx");
    anyhow::ensure!(is_well, "{told}");
    let same =
        format!("[ \"$(curl -sSf http://$HOST:$PORT/numbers | cksum)\" = \"$(seq 1 {LINES} | cksum)\" ]");
    shell(&at, &same, time).await.context("the long page was changed on its way").map(drop)
}

pub async fn use_postgres(at: ServerAddress, time: Duration) -> anyhow::Result<()> {
    const WHO: &str = "-h $HOST -p $PORT -U postgres";
    shell(&at, &format!("pgbench {WHO} --initialize --quiet --scale=1 postgres 2>&1"), time).await?;
    let transactions = POSTGRES_TRANSACTIONS * time.as_secs();
    let load = format!("pgbench {WHO} --client=8 --jobs=2 --transactions={transactions} postgres 2>&1");
    let told = shell(&at, &load, time).await?;
    eprintln!("pgbench, PostgreSQL through {}: {}", at.host, line(&told, "tps"));
    anyhow::ensure!(
        line(&told, "number of failed").starts_with("number of failed transactions: 0 "),
        "{told}"
    );
    let done =
        // the line ends with "200/200", for example
        line(&told, "number of transactions actually processed").rsplit(['/', ' ']).next().unwrap_or_default();
    // The database must contain each transaction that `pgbench` has completed, exactly once.
    let sums =
        "select count(*), sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history";
    let kept = shell(&at, &format!("psql {WHO} -At -c '{sums}'"), time).await?;
    anyhow::ensure!(
        kept == format!("{done}|t"),
        "{done} transactions were completed, the database has: {kept}"
    );
    let table = format!("psql {WHO} -At -c 'select generate_series(1, {LINES})'");
    let same = format!("[ \"$({table} | cksum)\" = \"$(seq 1 {LINES} | cksum)\" ]");
    shell(&at, &same, time).await.context("the long result was changed on its way").map(drop)
}

pub async fn use_redis(at: ServerAddress, time: Duration) -> anyhow::Result<()> {
    const WHO: &str = "-h $HOST -p $PORT";
    shell(&at, &format!("redis-cli {WHO} del counter"), time).await?;
    let start = SystemClock.monotonic();
    let (mut runs, mut told) = (0, String::new());
    while runs == 0 || SystemClock.monotonic().since(start) < time {
        let load =
            format!("redis-benchmark {WHO} -c 50 -n {REDIS_REQUESTS} -q incr counter | tr '\\r' '\\n'");
        told = shell(&at, &load, time).await?;
        runs += 1;
    }
    eprintln!("redis-benchmark, Redis through {}: {}", at.host, told.lines().last().unwrap_or_default());
    // Redis must have processed each request exactly once.
    let counted = shell(&at, &format!("redis-cli {WHO} get counter"), time).await?;
    anyhow::ensure!(counted == (runs * REDIS_REQUESTS).to_string(), "{runs} × {REDIS_REQUESTS}: {counted}");
    Ok(())
}
