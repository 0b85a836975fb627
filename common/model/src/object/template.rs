//! Templates in the spec of a task, such as `{{.Service.Name}}`. Environment variables, the hostname, mounts and volume
//! options can contain them.
//!
//! This module supports the part of Go's text templates that services use: fields, `index .Service.Labels "key"`,
//! `join "," "a" "b"`, literals, parentheses, comments and the trimming of whitespace. Anything else is an error. It is
//! already reported when a service is created, not only when its tasks start. The node that runs a task expands its
//! templates.
//!
//! Secrets and configs can also be templates: see `payload_template`.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::container::ContainerSpec;
use super::node::Platform;
use super::{NodeId, ServiceId, TaskId, TaskSlot, TaskSpec};
use crate::limits::TEMPLATE_DEPTH_MAX;

/// Maximum total size of all expanded templates in the spec of one task.
const SPEC_TEMPLATES_BYTES_MAX: usize = 4 << 20;
/// Maximum total size of all intermediate values, as a multiple of the maximum size of the result.
const INTERMEDIATE_FACTOR_MAX: usize = 4;

/// Why a template in the spec of a task cannot be expanded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expanding {what} failed: {reason}")]
pub struct SpecTemplateError {
    /// Part of the spec that contains the template: env, hostname or mounts.
    pub what: &'static str,
    pub reason: String,
}

/// Values for the placeholders in the templates of one task.
#[derive(Clone, Copy, Debug)]
pub struct TemplateValues<'a> {
    pub service: ServiceId,
    pub service_name: &'a str,
    /// Labels of the service. `None` when a spec is only checked, because its service may not exist yet. Every label in
    /// a template is then valid, and its value is empty.
    pub service_labels: Option<&'a BTreeMap<String, String>>,
    pub node: NodeId,
    pub node_hostname: &'a str,
    pub platform: &'a Platform,
    pub task: TaskId,
    pub task_name: &'a str,
    pub slot: TaskSlot,
}

/// Checks all templates of a spec before it has any task. Example values replace the placeholders.
pub fn check_templates(spec: &TaskSpec) -> Result<(), SpecTemplateError> {
    if !has_templates(&spec.container) {
        return Ok(());
    }
    let platform = Platform { architecture: "architecture".into(), os: "os".into() };
    let values = TemplateValues {
        service: ServiceId(1),
        service_name: "service",
        service_labels: None,
        node: NodeId(1),
        node_hostname: "node",
        platform: &platform,
        task: TaskId(1),
        task_name: "service.1.task",
        slot: TaskSlot::Number(1),
    };
    expand_templates(&mut spec.container.clone(), &values)
}

/// Returns a template that expands to `text`.
pub fn escape_template(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// Returns `true` if the spec contains a template.
pub fn has_templates(spec: &ContainerSpec) -> bool {
    let volumes = spec.mounts.iter().filter_map(|mount| mount.volume.as_ref());
    let options = volumes.flat_map(|volume| {
        volume.labels.values().chain(volume.driver.iter().flat_map(|driver| driver.options.values()))
    });
    let paths = spec.mounts.iter().flat_map(|mount| [&mount.source, &mount.target]);
    spec.env.iter().chain([&spec.hostname]).chain(paths).chain(options).any(|text| text.contains("{{"))
}

/// Expands all templates in the spec of a task.
pub fn expand_templates(
    spec: &mut ContainerSpec,
    values: &TemplateValues<'_>,
) -> Result<(), SpecTemplateError> {
    let mut left = SPEC_TEMPLATES_BYTES_MAX;
    let scope = TemplateScope::new(values, None, left);
    let mut fill = |what: &'static str, text: &mut String| {
        if text.contains("{{") {
            let mut filled = String::new();
            expand(text, &scope, left, &mut filled)
                .map_err(|reason| SpecTemplateError { what, reason: reason.in_template(text) })?;
            *text = filled;
            left = left.saturating_sub(text.len());
        }
        Ok(())
    };
    spec.env.iter_mut().try_for_each(|text| fill("env", text))?;
    for mount in &mut spec.mounts {
        fill("mounts", &mut mount.source)?;
        fill("mounts", &mut mount.target)?;
        let Some(volume) = &mut mount.volume else { continue };
        volume.labels.values_mut().try_for_each(|text| fill("mounts", text))?;
        if let Some(driver) = &mut volume.driver {
            driver.options.values_mut().try_for_each(|text| fill("mounts", text))?;
        }
    }
    fill("hostname", &mut spec.hostname)
}

/// Returns the hostname of a task, or `None` if the result would be longer than `bytes_max` or the template is invalid.
pub fn expand_hostname(template: &str, values: &TemplateValues<'_>, bytes_max: usize) -> Option<String> {
    let mut hostname = String::new();
    expand(template, &TemplateScope::new(values, None, bytes_max), bytes_max, &mut hostname).ok()?;
    Some(hostname)
}

/// Why a single template cannot be expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExpandError {
    /// Description without any part of the template, which can be a secret.
    pub without_content: &'static str,
    /// Description that quotes the invalid part of the template.
    pub with_content: String,
}

impl ExpandError {
    pub fn new(general: &'static str, exact: String) -> Self {
        Self { without_content: general, with_content: exact }
    }

    fn in_template(self, text: &str) -> String {
        format!("{} in template {}", self.with_content, first_placeholder(text))
    }
}

impl From<&'static str> for ExpandError {
    fn from(general: &'static str) -> Self {
        Self { without_content: general, with_content: general.into() }
    }
}

/// Implementation of the functions `secret`, `config` and `env`, which only templates in secrets and configs can call.
/// The parameters are the name of the called function and its argument.
pub(super) type PayloadLookup<'a> = dyn Fn(&str, &str) -> Result<String, ExpandError> + 'a;

/// Values and functions that are available to a template.
pub(super) struct TemplateScope<'a> {
    values: &'a TemplateValues<'a>,
    /// Implements the functions `secret`, `config` and `env`. `None` if they are not available.
    lookup: Option<&'a PayloadLookup<'a>>,
    /// Limits the memory and the time for function calls, whose results can be much larger than the template.
    intermediate_bytes_left: Cell<usize>,
}

impl<'a> TemplateScope<'a> {
    /// `bytes_max` is the maximum size of the results of all templates in this scope.
    pub fn new(
        values: &'a TemplateValues<'a>,
        lookup: Option<&'a PayloadLookup<'a>>,
        bytes_max: usize,
    ) -> Self {
        Self { values, lookup, intermediate_bytes_left: Cell::new(bytes_max * INTERMEDIATE_FACTOR_MAX) }
    }

    fn reserve(&self, bytes: usize) -> Result<(), ExpandError> {
        let left = self.intermediate_bytes_left.get().checked_sub(bytes);
        self.intermediate_bytes_left.set(left.ok_or("the arguments of functions have too many bytes")?);
        Ok(())
    }
}

/// Expands a template and appends the result, which can have up to `bytes_max` bytes, to `out`.
pub(super) fn expand(
    text: &str,
    scope: &TemplateScope<'_>,
    bytes_max: usize,
    out: &mut String,
) -> Result<(), ExpandError> {
    let begin = out.len();
    let add = |out: &mut String, part: &str| {
        if out.len() - begin + part.len() > bytes_max {
            return Err(ExpandError::new(
                "the result has too many bytes",
                format!("the result has more than {bytes_max} bytes"),
            ));
        }
        out.push_str(part);
        Ok(())
    };
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let action = TemplateAction::read(after)?;
        add(out, if action.trims_before { before.trim_end() } else { before })?;
        if let Some(term) = action.term {
            let value = zeroize::Zeroizing::new(term.value(scope)?);
            add(out, &value)?;
        }
        rest = if action.trims_after { action.rest.trim_start() } else { action.rest };
    }
    add(out, rest)
}

/// Returns the first placeholder of a template, for errors. The text around it is omitted, because it can be a
/// password, and clients with the role `viewer` can read the errors of tasks.
fn first_placeholder(text: &str) -> String {
    let start = text.find("{{").unwrap_or_default();
    let end = text[start..].find("}}").map_or(text.len(), |end| start + end + 2);
    let part: String = text[start..end].chars().take(40).collect();
    format!("{part:?}")
}

/// An action of a template: the part between `{{` and `}}`.
struct TemplateAction<'a> {
    term: Option<TemplateTerm>,
    trims_before: bool,
    trims_after: bool,
    rest: &'a str,
}

enum TemplateTerm {
    Literal(String),
    /// A field, such as `.Service.Name`, as the list of its words.
    Field(Vec<String>),
    /// A function with its arguments.
    Call(String, Vec<TemplateTerm>),
}

impl<'a> TemplateAction<'a> {
    /// Parses an action. `text` starts after `{{`, and `rest` in the result starts after `}}`.
    fn read(text: &'a str) -> Result<Self, ExpandError> {
        let trims_before = text.starts_with("- ") || text.starts_with("-\t") || text.starts_with("-\n");
        let mut rest = if trims_before { text[1..].trim_start() } else { text.trim_start() };
        if let Some(comment) = rest.strip_prefix("/*") {
            let (_, after) = comment.split_once("*/").ok_or("unterminated comment")?;
            let (trims_after, rest) = parse_action_end(after).ok_or("unexpected text after a comment")?;
            return Ok(Self { term: None, trims_before, trims_after, rest });
        }
        let mut tokens = Vec::new();
        loop {
            if let Some((trims_after, rest)) = parse_action_end(rest) {
                let mut tokens = tokens.into_iter().peekable();
                let term = TemplateTerm::read(&mut tokens, 0)?;
                if tokens.next().is_some() {
                    return Err("more than one value in an action".into());
                }
                return Ok(Self { term: Some(term), trims_before, trims_after, rest });
            }
            let (token, after) = TemplateToken::read(rest.trim_start())?;
            tokens.push(token);
            rest = after;
        }
    }
}

/// Parses the end of an action: `}}`, or `-}}` to trim the whitespace after the action. Returns whether to trim it, and
/// the text after `}}`. Returns `None` if the action does not end here.
fn parse_action_end(text: &str) -> Option<(bool, &str)> {
    let tight = text.trim_start();
    if let Some(rest) = tight.strip_prefix("}}") {
        return Some((false, rest));
    }
    let spaced = tight.len() < text.len();
    tight.strip_prefix("-}}").filter(|_| spaced).map(|rest| (true, rest))
}

enum TemplateToken {
    Literal(String),
    Field(Vec<String>),
    Word(String),
    Open,
    Close,
}

impl TemplateToken {
    fn read(text: &str) -> Result<(Self, &str), ExpandError> {
        let mut chars = text.char_indices();
        match chars.next() {
            None => Err("missing `}}`".into()),
            Some((_, '(')) => Ok((TemplateToken::Open, &text[1..])),
            Some((_, ')')) => Ok((TemplateToken::Close, &text[1..])),
            Some((_, '"')) => quoted(&text[1..]),
            Some((_, '`')) => {
                let (literal, rest) = text[1..].split_once('`').ok_or("unterminated string")?;
                Ok((TemplateToken::Literal(literal.into()), rest))
            }
            Some((_, first)) if first == '.' || first == '_' || first.is_alphanumeric() => {
                let is_part = |c: char| c == '.' || c == '_' || c.is_alphanumeric();
                let end = text.find(|c| !is_part(c)).unwrap_or(text.len());
                let (word, rest) = text.split_at(end);
                match word.strip_prefix('.') {
                    Some(path) => {
                        Ok((TemplateToken::Field(path.split('.').map(String::from).collect()), rest))
                    }
                    None => Ok((TemplateToken::Word(word.into()), rest)),
                }
            }
            Some((_, other)) => {
                Err(ExpandError::new("unexpected character", format!("unexpected {other:?}")))
            }
        }
    }
}

/// Parses a string in double quotes. `text` starts after the opening quote. Also returns the text after the closing
/// quote.
fn quoted(text: &str) -> Result<(TemplateToken, &str), ExpandError> {
    let mut literal = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((TemplateToken::Literal(literal), &text[at + 1..])),
            '\\' => literal.push(match chars.next().map(|(_, escaped)| escaped) {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some(plain @ ('"' | '\\' | '\'')) => plain,
                _ => return Err("unknown escape sequence".into()),
            }),
            '\n' => break,
            c => literal.push(c),
        }
    }
    Err("unterminated string".into())
}

impl TemplateTerm {
    /// Parses a value, or a function with all its arguments.
    fn read(
        tokens: &mut std::iter::Peekable<std::vec::IntoIter<TemplateToken>>,
        depth: usize,
    ) -> Result<Self, ExpandError> {
        if depth > TEMPLATE_DEPTH_MAX {
            return Err("parentheses are nested too deeply".into());
        }
        let Some(token) = tokens.next() else { return Err("missing value".into()) };
        let operand =
            |token: TemplateToken, tokens: &mut std::iter::Peekable<std::vec::IntoIter<TemplateToken>>| {
                match token {
                    TemplateToken::Literal(text) => Ok(TemplateTerm::Literal(text)),
                    TemplateToken::Field(path) => Ok(TemplateTerm::Field(path)),
                    TemplateToken::Word(word) => Err(not_defined(&word)),
                    TemplateToken::Close => Err("unexpected closing parenthesis".into()),
                    TemplateToken::Open => {
                        let inner = TemplateTerm::read(tokens, depth + 1)?;
                        match tokens.next() {
                            Some(TemplateToken::Close) => Ok(inner),
                            Some(_) => Err("more than one value in parentheses".into()),
                            None => Err("missing closing parenthesis".into()),
                        }
                    }
                }
            };
        let TemplateToken::Word(word) = token else { return operand(token, tokens) };
        let mut arguments = Vec::new();
        while let Some(token) = tokens.next_if(|token| !matches!(token, TemplateToken::Close)) {
            arguments.push(operand(token, tokens)?);
        }
        Ok(TemplateTerm::Call(word, arguments))
    }

    fn value(self, scope: &TemplateScope<'_>) -> Result<String, ExpandError> {
        match self {
            TemplateTerm::Literal(text) => Ok(text),
            TemplateTerm::Field(path) => field(&path, scope.values),
            TemplateTerm::Call(word, arguments) => call(&word, arguments, scope),
        }
    }
}

fn call(word: &str, arguments: Vec<TemplateTerm>, scope: &TemplateScope<'_>) -> Result<String, ExpandError> {
    match (word, scope.lookup) {
        ("index", _) => index(arguments, scope.values),
        ("join", _) => {
            let mut values = zeroize::Zeroizing::new(Vec::new());
            for term in arguments {
                values.push(argument(term, scope)?);
            }
            let (between, parts) =
                values.split_first().ok_or("join needs a separator as its first argument")?;
            scope.reserve(between.len().saturating_mul(parts.len()))?;
            Ok(parts.join(between))
        }
        ("secret" | "config" | "env", Some(lookup)) => {
            let mut arguments = arguments.into_iter();
            match (arguments.next(), arguments.next()) {
                (Some(name), None) => lookup(word, &argument(name, scope)?),
                _ => Err("secret, config and env need exactly one argument".into()),
            }
        }
        _ => Err(not_defined(word)),
    }
}

fn argument(term: TemplateTerm, scope: &TemplateScope<'_>) -> Result<String, ExpandError> {
    let value = term.value(scope)?;
    scope.reserve(value.len()).map(|()| value)
}

fn not_defined(word: &str) -> ExpandError {
    ExpandError::new(
        "the template calls a function that is not defined",
        format!("function {word:?} not defined"),
    )
}

/// Implements the function `index`. As in Go, `index .Service.Labels "zone"` returns an empty text if the label does
/// not exist, but the field `.Service.Labels.zone` is an error.
fn index(arguments: Vec<TemplateTerm>, values: &TemplateValues<'_>) -> Result<String, ExpandError> {
    match &arguments[..] {
        [TemplateTerm::Field(path), TemplateTerm::Literal(key)] if path == &["Service", "Labels"] => {
            Ok(values.service_labels.and_then(|labels| labels.get(key)).cloned().unwrap_or_default())
        }
        [TemplateTerm::Field(path), TemplateTerm::Literal(_)] => Err(ExpandError::new(
            "the template calls index with a field that has no keys",
            format!("cannot index .{}", path.join(".")),
        )),
        _ => Err("index needs a field and a string".into()),
    }
}

fn field(path: &[String], values: &TemplateValues<'_>) -> Result<String, ExpandError> {
    let words: Vec<&str> = path.iter().map(String::as_str).collect();
    Ok(match words[..] {
        ["Service", "ID"] => values.service.to_string(),
        ["Service", "Name"] => values.service_name.into(),
        ["Service", "Labels"] => {
            let pairs = values.service_labels.into_iter().flatten();
            format!(
                "map[{}]",
                pairs.map(|(key, value)| format!("{key}:{value}")).collect::<Vec<_>>().join(" ")
            )
        }
        ["Service", "Labels", key] => match values.service_labels {
            None => String::new(),
            Some(labels) => labels.get(key).cloned().ok_or_else(|| {
                ExpandError::new(
                    "the template refers to a label that does not exist",
                    format!("map has no entry for key {key:?}"),
                )
            })?,
        },
        ["Node", "ID"] => values.node.to_string(),
        ["Node", "Hostname"] => values.node_hostname.into(),
        ["Node", "Platform", "Architecture"] => values.platform.architecture.clone(),
        ["Node", "Platform", "OS"] => values.platform.os.clone(),
        ["Task", "ID"] => values.task.to_string(),
        ["Task", "Name"] => values.task_name.into(),
        ["Task", "Slot"] => values.slot.to_string(),
        _ => {
            let exact = format!("unknown field .{}", path.join("."));
            return Err(ExpandError::new("the template refers to an unknown field", exact));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::container::{DriverConfig, Mount, VolumeOptions};
    use proptest::prelude::*;

    fn expanded(text: &str, values: &TemplateValues<'_>) -> Result<String, String> {
        let mut out = String::new();
        let filled = expand(text, &TemplateScope::new(values, None, 1_000), 1_000, &mut out);
        filled.map(|()| out).map_err(|reason| reason.with_content)
    }

    fn with_values<T>(slot: TaskSlot, use_them: impl FnOnce(&TemplateValues<'_>) -> T) -> T {
        let labels = BTreeMap::from([("zone".to_string(), "a".to_string()), ("a.b".into(), "dots".into())]);
        let platform = Platform { architecture: "x86_64".into(), os: "linux".into() };
        use_them(&TemplateValues {
            service: ServiceId(7),
            service_name: "web",
            service_labels: Some(&labels),
            node: NodeId(3),
            node_hostname: "n1",
            platform: &platform,
            task: TaskId(5),
            task_name: "web.2.five",
            slot,
        })
    }

    #[test]
    fn placeholders_are_filled_in() {
        #[rustfmt::skip]
        let cases = [ // template, expected text
            ("plain",                                        "plain"),
            ("{{.Service.Name}}-{{ .Task.Slot }}",           "web-2"),
            ("{{.Service.ID}}",                              "0000000000000000000000007"),
            ("{{.Node.Hostname}}/{{.Node.ID}}",              "n1/0000000000000000000000003"),
            ("{{.Node.Platform.OS}} {{.Node.Platform.Architecture}}", "linux x86_64"),
            ("{{.Task.ID}} {{.Task.Name}}",                  "0000000000000000000000005 web.2.five"),
            ("{{index .Service.Labels \"a.b\"}}",            "dots"),
            ("{{index .Service.Labels `none`}}",             ""),
            ("{{.Service.Labels.zone}}",                     "a"),
            ("{{.Service.Labels}}",                          "map[a.b:dots zone:a]"),
            ("{{\"{{\"}}.ID{{`}}`}}",                        "{{.ID}}"),
            ("a {{- \" b\" -}}   c",                         "a bc"),
            ("x{{/* ignored */}}y",                   "xy"),
            ("{{ \"tab\\t\\\"\" }}",                         "tab\t\""),
            ("{{join \"-\" .Service.Name (join `+` \"a\" \"b\") .Task.Slot}}", "web-a+b-2"),
            ("{{(.Task.Slot)}}",                             "2"),
            ("single } and { and }}",                        "single } and { and }}"),
        ];
        for (template, filled) in cases {
            let got = with_values(TaskSlot::Number(2), |values| expanded(template, values));
            assert_eq!(got.as_deref(), Ok(filled), "{template}");
        }
        let slot = with_values(TaskSlot::Node(NodeId(3)), |values| expanded("{{.Task.Slot}}", values));
        assert_eq!(slot.unwrap(), "0000000000000000000000003");
    }

    #[test]
    fn invalid_templates_are_reported() {
        #[rustfmt::skip]
        let cases = [ // template, part of the expected error
            ("{{.Service.Nope}}",        "unknown field .Service.Nope"),
            ("{{.Service}}",             "unknown field .Service"),
            ("{{.Service.Labels.none}}", "map has no entry for key \"none\""),
            ("{{.Task.Slot",             "missing `}}`"),
            ("{{}}",                     "missing value"),
            ("{{env \"HOME\"}}",         "function \"env\" not defined"),
            ("{{index .Node.ID \"x\"}}", "cannot index .Node.ID"),
            ("{{.Task.Slot | printf}}",  "unexpected '|'"),
            ("{{\"open}}",               "unterminated string"),
            ("{{.Task.ID .Task.ID}}",    "more than one value"),
            ("{{join}}",                 "join needs"),
            ("{{(.Task.ID}}",            "missing closing parenthesis"),
            ("{{.Task.ID)}}",            "more than one value"),
            ("{{)}}",                    "unexpected closing parenthesis"),
        ];
        for (template, reason) in cases {
            let error = with_values(TaskSlot::Number(2), |values| expanded(template, values)).unwrap_err();
            assert!(error.contains(reason), "{template}: {error}");
        }
    }

    #[test]
    fn all_template_fields_are_checked_and_expanded() {
        let text = || "{{.Task.Slot}}".to_string();
        let options = VolumeOptions {
            labels: BTreeMap::from([("l".into(), text())]).into(),
            driver: Some(DriverConfig { name: "d".into(), options: BTreeMap::from([("o".into(), text())]) }),
            ..VolumeOptions::default()
        };
        let mount = Mount { source: text(), target: text(), volume: Some(options), ..Mount::default() };
        let mut spec =
            ContainerSpec { env: vec![text()], hostname: text(), mounts: vec![mount], ..Default::default() };
        assert!(has_templates(&spec));
        with_values(TaskSlot::Number(2), |values| expand_templates(&mut spec, values)).unwrap();
        assert!(!has_templates(&spec));
        let volume = spec.mounts[0].volume.as_ref().unwrap();
        let filled = [&spec.env[0], &spec.hostname, &spec.mounts[0].source, &spec.mounts[0].target];
        assert!(filled.into_iter().all(|text| text == "2"));
        assert_eq!((&volume.labels["l"][..], &volume.driver.as_ref().unwrap().options["o"][..]), ("2", "2"));

        let mut bad = TaskSpec::default();
        bad.container.hostname = "a{{.Nope}}:password".into();
        let error = check_templates(&bad).unwrap_err().to_string();
        assert_eq!(error, "expanding hostname failed: unknown field .Nope in template \"{{.Nope}}\"");
    }

    #[test]
    fn expanded_size_is_limited() {
        let labels = BTreeMap::from([("k".to_string(), "v".repeat(1 << 20))]);
        let mut spec = ContainerSpec { env: vec!["{{.Service.Labels.k}}".repeat(64)], ..Default::default() };
        let filled = with_values(TaskSlot::Number(1), |values| {
            expand_templates(&mut spec, &TemplateValues { service_labels: Some(&labels), ..*values })
        });
        assert!(filled.unwrap_err().to_string().contains("has more than"));
    }

    #[test]
    fn functions_cannot_exhaust_the_memory() {
        let join = |between: &str| format!("join {between}{}", " `a`".repeat(10_000));
        let mut spec = TaskSpec::default();
        let long = format!("`{}`", "x".repeat(10_000));
        spec.container.env = vec![format!("{{{{{}}}}}", join(&format!("({})", join(&long))))];
        assert!(check_templates(&spec).unwrap_err().to_string().contains("too many bytes"));
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "[{}.\"`a-zA-Z /*|\\\\ä-]{0,40}") {
            let _ = with_values(TaskSlot::Number(2), |values| expanded(&text, values));
        }
    }
}
