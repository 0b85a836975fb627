//! Errors and warnings about Compose files. Each message contains the position and the line.

use std::collections::BTreeSet;

use super::StackFileError;
use super::yaml_node::SourcePosition;

/// Maximum length of a source line that is shown below a problem, in characters. Longer lines are not shown.
const LINE_CHARACTERS_MAX: usize = 160;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Error,
    Warning,
}

/// The files that were read, and the problems that were found in them.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    /// Name and content of each file.
    files: Vec<(String, String)>,
    /// Sorted and without duplicates, because each use of a YAML anchor reports the same problems again.
    found: BTreeSet<(SourcePosition, Severity, String)>,
}

impl Problems {
    /// Adds a file, and returns the index that identifies it in a `SourcePosition`.
    pub fn add_file(&mut self, name: String, text: String) -> usize {
        self.files.push((name, text));
        self.files.len() - 1
    }

    pub fn files(&self) -> usize {
        self.files.len()
    }

    pub fn error(&mut self, at: SourcePosition, text: impl Into<String>) {
        self.found.insert((at, Severity::Error, text.into()));
    }

    pub fn warning(&mut self, at: SourcePosition, text: impl Into<String>) {
        self.found.insert((at, Severity::Warning, text.into()));
    }

    pub fn has(&self, severity: Severity) -> bool {
        self.found.iter().any(|(_, found, _)| *found == severity)
    }

    /// Returns the warnings, or an error that contains all errors. If `strict` is set, warnings are errors, too.
    pub fn result(&self, strict: bool) -> Result<Vec<String>, StackFileError> {
        let warnings = self.messages(Severity::Warning);
        let mut messages = self.messages(Severity::Error);
        if strict {
            messages.extend(warnings.iter().cloned());
        }
        if messages.is_empty() { Ok(warnings) } else { Err(StackFileError { messages }) }
    }

    /// Reports an error in an environment file. The message does not quote the line, because it can contain a secret.
    pub fn environment_error(&mut self, file: usize, line: usize, text: impl Into<String>) {
        self.files[file].1.clear();
        self.error(SourcePosition { file, line, column: 1 }, text);
    }

    /// Removes the problems, but keeps the files, so that later steps can quote their lines in messages.
    pub fn into_sources(self) -> Self {
        Self { found: BTreeSet::new(), ..self }
    }

    /// Returns the messages with this severity, in the order of the files.
    fn messages(&self, severity: Severity) -> Vec<String> {
        let found = self.found.iter().filter(|(_, found, _)| *found == severity);
        found.map(|(at, _, text)| self.message(*at, text)).collect()
    }

    fn message(&self, at: SourcePosition, text: &str) -> String {
        let Some((name, source)) = self.files.get(at.file) else { return text.to_owned() };
        let mut message = format!("{name}:{}:{}: {text}", at.line, at.column);
        let line = source.lines().nth(at.line - 1).unwrap_or_default();
        if !line.trim().is_empty() && line.chars().count() <= LINE_CHARACTERS_MAX {
            let number = at.line.to_string();
            // Copies the tabs of the line, so that the `^` is below the correct character.
            let indent = line.chars().take(at.column - 1).map(|c| if c == '\t' { '\t' } else { ' ' });
            let margin = " ".repeat(number.len());
            let indent = indent.collect::<String>();
            message.push_str(&format!("\n  {number} | {line}\n  {margin} | {indent}^"));
        }
        message
    }
}
