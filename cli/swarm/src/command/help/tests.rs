//! Tests of `swarm help`, and of the commands in the documentation: the parser must accept all of them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::FromArgMatches;

use super::*;
use crate::arguments::Arguments;
use crate::parse::shell_words::ShellWords;

/// Words after which a line contains another command or a redirection.
const SEPARATORS: [&str; 6] = ["|", "||", "&&", ";", "<", ">"];

fn cli_folder() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// Returns the pages of the user guide.
fn pages() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cli_folder().join("guide")).expect("read the folder of the guide");
    entries.map(|entry| entry.expect("read the folder of the guide").path()).collect()
}

/// Returns the lines of all shell commands in a Markdown file.
fn shell_lines(markdown: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut language = None;
    for line in markdown.lines() {
        match (line.strip_prefix("```"), language) {
            (Some(info), None) => language = Some(info.split(' ').next().unwrap_or_default()),
            (Some(_), Some(_)) => language = None,
            (None, Some("sh")) => lines.push(line),
            (None, _) => {}
        }
    }
    lines
}

/// Parses a command line without running the command.
fn parse(program: &clap::Command, line: &str) -> Result<(), String> {
    let ShellWords(words) = line.parse::<ShellWords>().map_err(str::to_owned)?;
    let own = words.iter().take_while(|word| !SEPARATORS.contains(&word.as_str()));
    let matches = program.clone().try_get_matches_from(own);
    match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error.to_string()),
        _ => Ok(()),
    }
}

#[test]
fn commands_in_the_documentation_are_valid() {
    let program = arguments::tree();
    let mut files = pages();
    files.extend(["../README.md", "../deploy/README.md"].map(|file| cli_folder().join(file)));
    let mut errors = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("read a Markdown file");
        let commands: Vec<&str> =
            shell_lines(&text).into_iter().filter(|line| line.starts_with("swarm ")).collect();
        assert!(!commands.is_empty(), "no commands in {}", file.display());
        for command in commands {
            if let Err(error) = parse(&program, command) {
                errors.push(format!("{}: {command}\n{error}", file.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(parse(&program, "swarm service scale --no-such-option web=2").is_err());
}

#[test]
fn every_page_of_the_guide_is_a_topic() {
    let name = |page: &PathBuf| page.file_stem().map(|name| name.to_string_lossy().into_owned());
    let mut pages: BTreeSet<String> = pages().iter().filter_map(name).collect();
    pages.insert("labels".into()); // generated from the table of labels
    let program = arguments::tree();
    let topics: BTreeSet<String> = topics(&program).map(|topic| topic.get_name().into()).collect();
    assert_eq!(topics, pages);
}

#[test]
fn page_is_formatted_for_a_terminal() {
    let markdown = "# Title\n\nSee [a](a.md) and [`b`](b.md#c).\n\n```sh needs=root\nls [x](y)\n```\n";
    let text = page(markdown);
    assert_eq!(text.to_string(), "# Title\n\nSee a and `b`.\n\n    ls [x](y)\n");
    let styles = Styles::default();
    let header = styles.get_header();
    assert!(text.ansi().to_string().starts_with(&format!("{header}# Title{header:#}\n")));
}
