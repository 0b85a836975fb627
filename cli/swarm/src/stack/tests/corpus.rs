//! Loads the files in `tests/compose-corpus`, and compares the results with the tables in its `README.md`.
//! `SWARM_REWRITE=1` writes the results to the tables instead.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::stack::{StackFileError, StackRequest, Variables, load, to_request};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/compose-corpus");
/// Path of the corpus in messages, which must be the same on every machine.
const ROOT: &str = "/corpus";
const LOADS: &str = "loads";

/// A row of a table: Compose files that are loaded together, and the documented results.
struct CorpusCase {
    files: Vec<PathBuf>,
    /// `loads`, or the first line of each error.
    swarm: String,
    /// `loads` or `fails`.
    docker: String,
}

impl CorpusCase {
    /// Parses `| files | source | Swarm | Docker | difference |`. The names of the files are in backticks.
    fn parse(line: &str) -> Option<Self> {
        let cells: Vec<&str> = line.strip_prefix("| `")?.split(" | ").collect();
        let [files, _source, swarm, docker, ..] = cells[..] else { panic!("invalid row: {line}") };
        let files = files.split('`').step_by(2).filter(|name| !name.is_empty()).map(PathBuf::from).collect();
        Some(Self { files, swarm: swarm.to_owned(), docker: docker.to_owned() })
    }

    /// Returns the result of the loader as it is documented in the table.
    fn result(&self, read_files: &RefCell<BTreeSet<PathBuf>>) -> String {
        let Err(error) = self.load(read_files) else { return LOADS.into() };
        let own_name = format!("{}:", self.files[0].file_name().expect("the path has a name").display());
        let lines = error.messages.iter().filter_map(|message| message.lines().next());
        let lines = lines.map(|line| line.strip_prefix(&own_name).unwrap_or(line));
        lines.collect::<Vec<_>>().join("<br>")
    }

    /// Loads the files, and converts them to the request that deploys them. Adds all files that were read to
    /// `read_files`.
    fn load(&self, read_files: &RefCell<BTreeSet<PathBuf>>) -> Result<(), StackFileError> {
        let read_bytes = |path: &Path| {
            let Ok(name) = path.strip_prefix(ROOT) else { return Ok(None) };
            let path = Path::new(CORPUS).join(name);
            if !path.is_file() {
                return Ok(None);
            }
            read_files.borrow_mut().insert(name.to_owned());
            std::fs::read(path).map(Some).map_err(anyhow::Error::from)
        };
        let read = |path: &Path| {
            let text = |bytes| String::from_utf8(bytes).map_err(anyhow::Error::from);
            read_bytes(path)?.map(text).transpose()
        };
        let files: Vec<PathBuf> = self.files.iter().map(|file| Path::new(ROOT).join(file)).collect();
        let loaded = load(&StackRequest {
            folder: files[0].parent().expect("the file is in a folder"),
            files: &files,
            env_files: &[],
            profiles: &[],
            environment: &Variables::from([("HOME".into(), "/home/u".into())]),
            interpolate: true,
            strict: false,
            read: &read,
        })?;
        to_request(&loaded, "corpus", &read_bytes).map(|_| ())
    }
}

/// Adds the names of all files below `folder`, relative to the corpus.
fn files_below(folder: &Path, found: &mut BTreeSet<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            files_below(&path, found);
        } else {
            found.insert(path.strip_prefix(CORPUS).expect("the file is in the corpus").to_owned());
        }
    }
}

/// Returns the README with the actual results and totals.
fn actual_readme(readme: &str, read_files: &RefCell<BTreeSet<PathBuf>>) -> String {
    // For each section, whether its files load in Swarm and in Docker.
    let mut results: BTreeMap<&str, Vec<(bool, bool)>> = BTreeMap::new();
    let (mut section, mut actual) = ("", String::new());
    for line in readme.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        let totals = results.iter().find(|(name, _)| line.starts_with(&format!("| {name} |")));
        if let Some((name, all)) = totals {
            let swarm = all.iter().filter(|(swarm, _)| *swarm).count();
            let docker = all.iter().filter(|(_, docker)| *docker).count();
            let both = all.iter().filter(|(swarm, docker)| *swarm && *docker).count();
            actual.push_str(&format!("| {name} | {} | {swarm} | {docker} | {both} |", all.len()));
        } else if let Some(case) = CorpusCase::parse(line) {
            let result = case.result(read_files);
            results.entry(section).or_default().push((result == LOADS, case.docker == LOADS));
            actual.push_str(&line.replacen(&format!(" | {} | ", case.swarm), &format!(" | {result} | "), 1));
        } else {
            actual.push_str(line);
        }
        actual.push('\n');
    }
    actual
}

#[test]
fn corpus_files_have_the_documented_results() {
    let path = Path::new(CORPUS).join("README.md");
    let readme = std::fs::read_to_string(&path).expect("the corpus has a README.md");
    let read_files = RefCell::new(BTreeSet::from([PathBuf::from("README.md")]));
    let actual = actual_readme(&readme, &read_files);
    let mut differences = Vec::new();
    if std::env::var_os("SWARM_REWRITE").is_some() {
        std::fs::write(&path, actual).expect("write the README.md");
    } else {
        let lines = readme.lines().zip(actual.lines()).filter(|(documented, actual)| documented != actual);
        differences.extend(
            lines.map(|(documented, actual)| format!("documented: {documented}\nactual:     {actual}")),
        );
    }
    let mut files = BTreeSet::new();
    files_below(Path::new(CORPUS), &mut files);
    for file in files.difference(&read_files.borrow()) {
        differences.push(format!("{}: neither in a table nor used by a file in a table", file.display()));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
