//! Tests of command lines, written as tables that look like a shell session.
//!
//! A row consists of a command line, its exit code and a pattern for its output: standard output, then standard error.
//! In a pattern, `*` matches any text, including line breaks. The amount of white space does not matter.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use tokio::io::AsyncWriteExt;

use crate::cluster::{SOON, TestCluster, options};
use crate::docker::{DockerCommand, ProgramOutput};
use crate::node::TestDaemon;
use crate::services::{IMAGE, TEST_LABEL, TestRuntime};
use crate::wait::wait_until;
use crate::{binary, run};

/// Time limit for a command line. A deployment starts several containers one after the other.
const LINE_DEADLINE: Duration = SOON;

pub struct CommandRow {
    line: &'static str,
    code: i32,
    expected_output: &'static str,
    deadline: Option<Duration>,
}

/// Expects a command line to return this exit code and output at the first attempt.
pub fn row(line: &'static str, code: i32, says: &'static str) -> CommandRow {
    CommandRow { line, code, expected_output: says, deadline: None }
}

/// Repeats a command line until it returns this exit code and output, for changes that take some time.
pub fn eventually(line: &'static str, code: i32, says: &'static str) -> CommandRow {
    CommandRow { line, code, expected_output: says, deadline: Some(LINE_DEADLINE) }
}

/// Runs command lines that start with `docker`, `swarm` or `sh`. `docker` and `swarm` connect to the same node.
#[derive(Clone)]
pub struct TestShell {
    docker: DockerCommand,
    host: String,
    variables: Vec<(String, String)>,
}

impl TestShell {
    pub fn new(docker: DockerCommand, socket: &Path) -> Self {
        Self { docker, host: format!("unix://{}", socket.display()), variables: Vec::new() }
    }

    /// Defines a variable: `$name` in later command lines and patterns is replaced with `text`.
    pub fn set(&mut self, name: &str, text: &str) {
        self.variables.push((format!("${name}"), text.into()));
    }

    /// Runs the rows in order. Panics at the first row with an unexpected result, and prints the actual output.
    pub async fn table(&self, rows: impl IntoIterator<Item = CommandRow>) {
        for row in rows {
            if let Err(error) = self.check(&row).await {
                panic!("$ {}\n{error:#}", self.replace_variables(row.line));
            }
        }
    }

    async fn check(&self, row: &CommandRow) -> anyhow::Result<()> {
        let look = async || {
            let output = self.run(row.line).await.map_err(|error| format!("{error:#}"))?;
            let actual = normalize(&format!("{}\n{}", output.stdout, output.stderr));
            let pattern = normalize(&self.replace_variables(row.expected_output));
            if output.code == Some(row.code) && matches(&pattern, &actual) {
                return Ok(());
            }
            Err(format!("expected: exit {}\n{pattern}\nactual: exit {:?}\n{actual}", row.code, output.code))
        };
        match row.deadline {
            None => look().await.map_err(anyhow::Error::msg),
            Some(deadline) => wait_until(row.line, deadline, look).await,
        }
    }

    /// Runs a command line and returns its output, regardless of the exit code.
    pub async fn run(&self, line: &str) -> anyhow::Result<ProgramOutput> {
        let line = self.replace_variables(line);
        let (program, rest) = line.split_once(' ').unwrap_or((&line, ""));
        let arguments = match program {
            "sh" => vec!["-c".into(), rest.into()],
            _ => words(rest),
        };
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let command = match program {
            "docker" => self.docker.command(&arguments),
            "swarm" => {
                let mut command = std::process::Command::new(binary::swarm());
                command.args(["--host", &self.host]).args(arguments);
                command
            }
            "sh" => {
                let mut command = std::process::Command::new("sh");
                command.args(arguments);
                command
            }
            other => anyhow::bail!("tables cannot run this program: {other}"),
        };
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(LINE_DEADLINE, command.output())
            .await
            .with_context(|| format!("{line:?} did not exit in time"))??;
        Ok(ProgramOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into(),
            stderr: String::from_utf8_lossy(&output.stderr).into(),
        })
    }

    fn replace_variables(&self, text: &str) -> String {
        self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }
}

/// Starts a cluster with a manager and two workers that share this machine's Docker Engine, and returns it with a shell
/// for the manager.
pub async fn start_session() -> (TestCluster, TestShell) {
    TestRuntime::Docker.prepare();
    let named = options(1, 2).into_iter().map(|node| {
        let argument = format!("--node-name={}", node.name);
        node.with_argument(&argument)
    });
    let cluster = TestCluster::with_options(1, named.collect()).await.unwrap();
    let socket = cluster.nodes[0].socket();
    let mut shell = TestShell::new(DockerCommand::at(&socket), &socket);
    // The first label identifies the containers of this test run for the cleanup, the second those of this cluster.
    let marks = [format!("{TEST_LABEL}={}", run::label()), format!("swarm-test-cluster={}", cluster.id(0))];
    let marks = marks.map(|mark| format!("--container-label {mark}")).join(" ");
    let common = format!("service create --no-resolve-image {marks} --stop-signal KILL");
    shell.set("create", &format!("{common} --update-monitor 300ms --rollback-monitor 300ms"));
    shell.set("plain", &common);
    shell.set("image", IMAGE);
    shell.set("host", &format!("unix://{}", socket.display()));
    shell.set("containers", &format!("docker ps -q --filter label=swarm-test-cluster={}", cluster.id(0)));
    (cluster, shell)
}

/// Runs `swarm` against a node with `input` as standard input, and returns its output regardless of the exit code.
pub async fn run_swarm(node: &TestDaemon, arguments: &[&str], input: &str) -> anyhow::Result<ProgramOutput> {
    let mut command = tokio::process::Command::new(binary::swarm());
    command
        .args(["--host", &format!("unix://{}", node.socket().display())])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        let _ = stdin.write_all(input.as_bytes()).await; // a command that reads no input may have exited already
    }
    let output = tokio::time::timeout(LINE_DEADLINE, child.wait_with_output())
        .await
        .with_context(|| format!("swarm {arguments:?} did not exit in time"))??;
    Ok(ProgramOutput {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into(),
        stderr: String::from_utf8_lossy(&output.stderr).into(),
    })
}

/// Splits a command line into words like a shell: at spaces outside of quotes.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let (mut word, mut quote) = (None::<String>, None);
    for letter in line.chars() {
        match (letter, quote) {
            (' ' | '\n', None) => words.extend(word.take()),
            ('\'' | '"', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (letter, Some(open)) if letter == open => quote = None,
            (letter, _) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

/// Removes the white space that aligns columns, and empty lines.
fn normalize(text: &str) -> String {
    let lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Returns `true` if `text` matches `pattern`, in which each `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut rest) = text.strip_prefix(head) else { return false };
    // Try the shortest match for each `*` first. The text after the last `*` must be at the end.
    let Some((next, _)) = tail.split_once('*') else { return rest.ends_with(tail) };
    loop {
        if matches(tail, rest) {
            return true;
        }
        let skip = rest.chars().next().map_or(0, char::len_utf8);
        let from = rest.get(skip..).and_then(|later| later.find(next));
        let Some(at) = from.filter(|_| skip > 0) else { return false };
        rest = &rest[skip + at..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_matches_any_text() {
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("", "", true),
            ("*", "", true),
            ("a*", "abc\nd", true),
            ("*c", "abc", true),
            ("*c", "abcd", false),
            ("a*c*e", "abcde", true),
            ("a*c*e", "abde", false),
            ("a*bb*c", "a b bb c", true),
            ("*ü*", "für", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern:?} {text:?}");
        }
    }

    #[test]
    fn command_lines_are_split_like_in_a_shell() {
        assert_eq!(words("ls  -f 'a b' --x=\"c d\" ''"), ["ls", "-f", "a b", "--x=c d", ""]);
    }

    #[test]
    fn alignment_is_ignored() {
        assert_eq!(normalize("ID   NAME \n\n a\tb\n"), "ID NAME\na b");
    }
}
