//! Templates for `--format`: the commonly used part of Go's text/template, with Docker's additional functions.
//!
//! Supported are fields, maps and lists of JSON data; `range`, `if`, `with`, `else`, `break`, `continue`; variables,
//! pipelines, comparison and logic; `index`, `slice`, `len`, `print…`; `json`, `join`, `split`, `lower`, `upper`,
//! `title`, `pad`, `truncate`. Not supported are `define`, `template`, `block`, `call`, `html`, `js` and `urlquery`.
//!
//! Depth, work and output are limited. Therefore, no template and no data can cause a panic, a hang or high memory
//! usage.

mod functions;
mod lex;
mod parse;
mod printf;
mod run;
mod value;

use serde_json::Value as Json;

/// Maximum length of a `--format` template.
const TEMPLATE_BYTES_MAX: usize = 64 << 10;

/// A template that was parsed without errors.
#[derive(Debug)]
pub struct Template {
    source: String,
    nodes: Vec<parse::OutputTemplateNode>,
}

/// Error of a template, in Go's format: `template: :LINE: …`, or `template: :LINE:COLUMN: executing "" at <…>: …`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: {0}")]
pub struct OutputTemplateError(String);

impl Template {
    pub fn parse(source: &str) -> Result<Self, OutputTemplateError> {
        if source.len() > TEMPLATE_BYTES_MAX {
            return Err(OutputTemplateError(format!(":1: longer than {TEMPLATE_BYTES_MAX} bytes")));
        }
        let tokens = lex::tokens(source)?;
        let nodes = parse::parse(source, tokens)?;
        Ok(Self { source: source.into(), nodes })
    }

    pub fn render(&self, data: &Json) -> Result<String, OutputTemplateError> {
        run::run(&self.source, &self.nodes, data, functions::FunctionMode::Values)
    }

    /// Renders the header of a table from the titles of its columns. Docker's functions, such as `upper` and
    /// `truncate`, do not change the titles.
    pub fn render_header(&self, titles: &Json) -> Result<String, OutputTemplateError> {
        run::run(&self.source, &self.nodes, titles, functions::FunctionMode::Titles)
    }
}

/// Returns the line and the column of the byte `at`. As in Go, lines are counted from 1 and columns from 0.
fn position(source: &str, at: usize) -> (usize, usize) {
    let before = source.get(..at).unwrap_or(source);
    let line = 1 + before.matches('\n').count();
    let column = before.rfind('\n').map_or(before.len(), |line_end| before.len() - line_end - 1);
    (line, column)
}

fn parse_error(source: &str, at: usize, what: impl std::fmt::Display) -> OutputTemplateError {
    let (line, _) = position(source, at);
    OutputTemplateError(format!(":{line}: {what}"))
}

#[cfg(test)]
mod tests;
