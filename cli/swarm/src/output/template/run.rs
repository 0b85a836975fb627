//! Executes a parsed template with JSON data.

use std::collections::VecDeque;
use std::fmt::{self, Write};

use model::limits::TEMPLATE_OUTPUT_BYTES_MAX;
use serde_json::Value as Json;

use super::functions::{self, FunctionMode};
use super::parse::{
    OutputTemplateNode, OutputTemplateTerm, Pipeline, PipelineCommand, TemplateSpan, TermKind,
};
use super::value::{TemplateValue, sorted};
use super::{OutputTemplateError, position};

/// Maximum number of steps that a template can execute for one object. Processing 16 bytes counts as one step.
const TEMPLATE_WORK_MAX: u64 = 4 << 20;

pub fn run(
    source: &str,
    nodes: &[OutputTemplateNode],
    data: &Json,
    functions: FunctionMode,
) -> Result<String, OutputTemplateError> {
    let root = TemplateValue::of(data);
    let mut run = TemplateRun {
        source,
        functions,
        variables: vec![("$", root.clone())],
        out: BoundedOutput::default(),
        work_left: TEMPLATE_WORK_MAX,
    };
    run.list(nodes, &root)?;
    Ok(run.out.text)
}

struct TemplateRun<'t, 'd> {
    source: &'t str,
    functions: FunctionMode,
    /// Names and values of variables. If a name occurs several times, the last entry is in scope.
    variables: Vec<(&'t str, TemplateValue<'d>)>,
    out: BoundedOutput,
    work_left: u64,
}

/// Output of a template. Writing fails if the output would exceed its size limit.
#[derive(Default)]
pub struct BoundedOutput {
    pub text: String,
}

impl Write for BoundedOutput {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.text.len() + text.len() > TEMPLATE_OUTPUT_BYTES_MAX {
            return Err(fmt::Error);
        }
        self.text.push_str(text);
        Ok(())
    }
}

/// How the execution of a list of template nodes ended: after the last node, or early at `{{break}}` or `{{continue}}`.
#[derive(PartialEq)]
enum ListExit {
    Completed,
    Break,
    Continue,
}

type RunResult<T> = Result<T, OutputTemplateError>;

impl<'t, 'd> TemplateRun<'t, 'd> {
    fn fail<T>(&self, place: TemplateSpan, what: impl fmt::Display) -> RunResult<T> {
        let (line, column) = position(self.source, place.at);
        let text = self.source.get(place.start..place.end).unwrap_or_default();
        Err(OutputTemplateError(format!(":{line}:{column}: executing \"\" at <{text}>: {what}")))
    }

    fn spend(&mut self, work: usize, place: TemplateSpan) -> RunResult<()> {
        match self.work_left.checked_sub(work as u64) {
            Some(left) => {
                self.work_left = left;
                Ok(())
            }
            None => self.fail(place, "the template takes too much work"),
        }
    }

    fn spend_bytes(&mut self, bytes: usize, place: TemplateSpan) -> RunResult<()> {
        self.spend(1 + bytes / 16, place)
    }

    /// Subtracts the cost of `value` from `work_left`. Texts and lists from `split` cost more the longer they are,
    /// because they can be copies. All other values cost 1, because they only refer to the data.
    fn spend_value(&mut self, value: &TemplateValue<'d>, place: TemplateSpan) -> RunResult<()> {
        match value {
            TemplateValue::Text(text) => self.spend_bytes(text.len(), place),
            TemplateValue::OwnedList(list) => self.spend(list.len(), place),
            _ => self.spend(1, place),
        }
    }

    fn list(&mut self, nodes: &'t [OutputTemplateNode], dot: &TemplateValue<'d>) -> RunResult<ListExit> {
        for node in nodes {
            let flow = self.node(node, dot)?;
            if flow != ListExit::Completed {
                return Ok(flow);
            }
        }
        Ok(ListExit::Completed)
    }

    fn node(&mut self, node: &'t OutputTemplateNode, dot: &TemplateValue<'d>) -> RunResult<ListExit> {
        const WHOLE: TemplateSpan = TemplateSpan { start: 0, end: 0, at: 0 };
        match node {
            OutputTemplateNode::Text(text) => {
                self.spend_bytes(text.len(), WHOLE)?;
                self.write(WHOLE, |out| out.write_str(text))?;
            }
            OutputTemplateNode::Print(pipe) => {
                let value = self.pipe(pipe, dot)?;
                if pipe.variables.is_empty() {
                    let before = self.out.text.len();
                    self.write(pipe.place, |out| value.write(out))?;
                    self.spend_bytes(self.out.text.len() - before, pipe.place)?;
                }
            }
            OutputTemplateNode::If { pipe, then, otherwise } => {
                return self.choose(pipe, then, otherwise, dot, false);
            }
            OutputTemplateNode::With { pipe, then, otherwise } => {
                return self.choose(pipe, then, otherwise, dot, true);
            }
            OutputTemplateNode::Range { pipe, body, otherwise } => {
                return self.range(pipe, body, otherwise, dot);
            }
            OutputTemplateNode::Break => return Ok(ListExit::Break),
            OutputTemplateNode::Continue => return Ok(ListExit::Continue),
        }
        Ok(ListExit::Completed)
    }

    fn write(
        &mut self,
        place: TemplateSpan,
        write: impl FnOnce(&mut BoundedOutput) -> fmt::Result,
    ) -> RunResult<()> {
        match write(&mut self.out) {
            Ok(()) => Ok(()),
            Err(fmt::Error) => self.fail(place, too_large()),
        }
    }

    fn choose(
        &mut self,
        pipe: &'t Pipeline,
        then: &'t [OutputTemplateNode],
        otherwise: &'t [OutputTemplateNode],
        dot: &TemplateValue<'d>,
        with: bool,
    ) -> RunResult<ListExit> {
        let scope = self.variables.len();
        let value = self.pipe(pipe, dot)?;
        let flow = match value.is_true() {
            true if with => self.list(then, &value)?,
            true => self.list(then, dot)?,
            false => self.list(otherwise, dot)?,
        };
        self.variables.truncate(scope);
        Ok(flow)
    }

    fn range(
        &mut self,
        pipe: &'t Pipeline,
        body: &'t [OutputTemplateNode],
        otherwise: &'t [OutputTemplateNode],
        dot: &TemplateValue<'d>,
    ) -> RunResult<ListExit> {
        let scope = self.variables.len();
        let over = self.commands(pipe, dot)?;
        let pairs: Box<dyn Iterator<Item = (TemplateValue<'d>, TemplateValue<'d>)>> = match &over {
            TemplateValue::Missing | TemplateValue::Nil => Box::new(std::iter::empty()),
            TemplateValue::Int(count) => {
                Box::new((0..*count).map(|index| (TemplateValue::Int(index), TemplateValue::Int(index))))
            }
            TemplateValue::List(_) | TemplateValue::OwnedList(_) => {
                let list = over.clone();
                let elements = (0..).map_while(move |index| list.element(index));
                Box::new((0..).map(TemplateValue::Int).zip(elements))
            }
            TemplateValue::Map { map, .. } => {
                self.spend(map.len(), pipe.place)?;
                let entries = sorted(map).into_iter();
                Box::new(entries.map(|(key, value)| {
                    (TemplateValue::Text(super::value::TemplateText::Borrowed(key)), TemplateValue::of(value))
                }))
            }
            TemplateValue::Bool(_) | TemplateValue::Float(_) | TemplateValue::Text(_) => {
                return self.fail(pipe.place, format!("range can't iterate over {}", value_text(&over)));
            }
        };
        let mut any = false;
        for (key, value) in pairs {
            any = true;
            self.spend(1, pipe.place)?;
            match pipe.variables.as_slice() {
                [] => {}
                [one] => self.set(one, value.clone(), pipe.declares),
                [first, second, ..] => {
                    self.set(first, key, pipe.declares);
                    self.set(second, value.clone(), pipe.declares);
                }
            }
            let flow = self.list(body, &value)?;
            self.variables.truncate(scope);
            if flow == ListExit::Break {
                break;
            }
        }
        let flow = if any { ListExit::Completed } else { self.list(otherwise, dot)? };
        self.variables.truncate(scope);
        Ok(flow)
    }

    fn set(&mut self, name: &'t str, value: TemplateValue<'d>, declares: bool) {
        let known = self.variables.iter_mut().rev().find(|(known, _)| *known == name);
        match known {
            Some(slot) if !declares => slot.1 = value,
            _ => self.variables.push((name, value)),
        }
    }

    fn pipe(&mut self, pipe: &'t Pipeline, dot: &TemplateValue<'d>) -> RunResult<TemplateValue<'d>> {
        let value = self.commands(pipe, dot)?;
        for name in &pipe.variables {
            self.set(name, value.clone(), pipe.declares);
        }
        Ok(value)
    }

    /// Returns the value of a pipeline. Each command gets the result of the previous command as its last argument.
    fn commands(&mut self, pipe: &'t Pipeline, dot: &TemplateValue<'d>) -> RunResult<TemplateValue<'d>> {
        let mut piped = None;
        for command in &pipe.commands {
            piped = Some(self.command(command, dot, piped)?);
        }
        Ok(piped.unwrap_or(TemplateValue::Nil))
    }

    fn command(
        &mut self,
        command: &'t PipelineCommand,
        dot: &TemplateValue<'d>,
        piped: Option<TemplateValue<'d>>,
    ) -> RunResult<TemplateValue<'d>> {
        self.spend(1, command.place)?;
        let (first, rest) = match command.arguments.split_first() {
            Some(parts) => parts,
            None => return self.fail(command.place, "empty command"),
        };
        if let TermKind::Function(name) = &first.kind {
            return self.call(name, command, rest, dot, piped);
        }
        if !rest.is_empty() || piped.is_some() {
            let text = self.source.get(first.place.start..first.place.end).unwrap_or_default();
            return self.fail(first.place, format!("can't give argument to non-function {text}"));
        }
        if matches!(first.kind, TermKind::Nil) {
            return self.fail(first.place, "nil is not a command");
        }
        self.term(first, dot)
    }

    fn call(
        &mut self,
        name: &str,
        command: &'t PipelineCommand,
        rest: &'t [OutputTemplateTerm],
        dot: &TemplateValue<'d>,
        piped: Option<TemplateValue<'d>>,
    ) -> RunResult<TemplateValue<'d>> {
        // `and` returns its first argument that is false, and `or` its first argument that is true. Later arguments are
        // not evaluated.
        let stop_at = match name {
            "and" => Some(false),
            "or" => Some(true),
            _ => None,
        };
        let mut arguments = VecDeque::with_capacity(rest.len() + 1);
        for term in rest {
            let value = self.term(term, dot)?;
            if stop_at == Some(value.is_true()) {
                return Ok(value);
            }
            arguments.push_back(value);
        }
        arguments.extend(piped);
        for value in &arguments {
            if let TemplateValue::Text(text) = value {
                self.spend_bytes(text.len(), command.place)?;
            }
        }
        match functions::call(self.functions, name, arguments.make_contiguous()) {
            Ok(value) => {
                self.spend_value(&value, command.place)?;
                Ok(value)
            }
            Err(functions::FunctionError::Arguments { wanted, got }) => self.fail(
                command.arguments[0].place,
                format!("wrong number of args for {name}: want {wanted} got {got}"),
            ),
            Err(functions::FunctionError::Failed(what)) => {
                self.fail(command.place, format!("error calling {name}: {what}"))
            }
        }
    }

    fn term(
        &mut self,
        term: &'t OutputTemplateTerm,
        dot: &TemplateValue<'d>,
    ) -> RunResult<TemplateValue<'d>> {
        self.spend(1, term.place)?;
        match &term.kind {
            TermKind::Dot => Ok(dot.clone()),
            TermKind::Nil => Ok(TemplateValue::Nil),
            TermKind::Bool(value) => Ok(TemplateValue::Bool(*value)),
            TermKind::Int(value) => Ok(TemplateValue::Int(*value)),
            TermKind::Float(value) => Ok(TemplateValue::Float(*value)),
            TermKind::String(text) => {
                self.spend_bytes(text.len(), term.place)?;
                Ok(TemplateValue::owned_text(text.as_str()))
            }
            TermKind::Function(name) => match functions::call(self.functions, name, &[]) {
                Ok(value) => Ok(value),
                Err(functions::FunctionError::Arguments { wanted, got }) => {
                    self.fail(term.place, format!("wrong number of args for {name}: want {wanted} got {got}"))
                }
                Err(functions::FunctionError::Failed(what)) => {
                    self.fail(term.place, format!("error calling {name}: {what}"))
                }
            },
            TermKind::Field(names) => self.fields(dot.clone(), names, term.place),
            TermKind::Variable(name, names) => {
                let known = self.variables.iter().rev().find(|(known, _)| known == name);
                let value = known.map_or(TemplateValue::Nil, |(_, value)| value.clone());
                self.fields(value, names, term.place)
            }
            TermKind::Pipe(pipe) => self.pipe(pipe, dot),
            TermKind::Chain(pipe, names) => {
                let value = self.pipe(pipe, dot)?;
                self.fields(value, names, term.place)
            }
        }
    }

    fn fields(
        &mut self,
        mut value: TemplateValue<'d>,
        names: &[String],
        place: TemplateSpan,
    ) -> RunResult<TemplateValue<'d>> {
        for name in names {
            value = match value.field(name) {
                Ok(value) => value,
                Err(what) => return self.fail(place, what.to_string()),
            };
        }
        Ok(value)
    }
}

pub fn too_large() -> String {
    format!("the output is larger than {TEMPLATE_OUTPUT_BYTES_MAX} bytes")
}

/// Returns the first 80 characters of a value, for an error message.
fn value_text(value: &TemplateValue<'_>) -> String {
    let mut out = BoundedOutput::default();
    let _ = value.write(&mut out);
    out.text.chars().take(80).collect()
}
