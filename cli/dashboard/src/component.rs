//! Small elements that several pages use. Templates insert them like texts: `{{ mark }}`.

use askama::Template;
use askama::filters::HtmlSafe;
use model::engine_api::history::from_seconds;
use model::engine_api::problem::ProblemSeverity;
use model::time::Timestamp;

/// Symbol for the state of an object. The shape alone identifies the state. The colour (`tone`) only emphasizes it.
#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(
    source = r##"<svg class="mark{{ tone.class() }}"{% if label.is_empty() %} aria-hidden="true"{% else %} role="img" aria-label="{{ label }}"{% endif %}><use href="#{{ shape.icon() }}"/></svg>"##,
    ext = "html"
)]
pub struct Mark {
    pub shape: Shape,
    pub tone: Tone,
    /// Text for screen readers. Empty if the text next to the mark already describes the state.
    pub label: String,
}

impl Mark {
    pub fn of_severity(severity: ProblemSeverity) -> Self {
        match severity {
            ProblemSeverity::Error => Self::new(Shape::CrossedSquare, Tone::Bad).labelled("Failure"),
            ProblemSeverity::Warning => Self::new(Shape::Triangle, Tone::Warn).labelled("Warning"),
        }
    }

    pub fn new(shape: Shape, tone: Tone) -> Self {
        Self { shape, tone, label: String::new() }
    }

    pub fn labelled(self, label: impl Into<String>) -> Self {
        Self { label: label.into(), ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Means that the object is running.
    Circle,
    /// Means that the object is starting, or that an update is in progress.
    HalfCircle,
    /// Means that the object is pending or not connected.
    DashedRing,
    /// Means that the object is degraded or has a warning.
    Triangle,
    /// Means that the object has failed, was rejected or is down.
    CrossedSquare,
    /// Means that the object is complete or ready.
    Check,
    /// Means that a task has moved to another node, or would move there if its node was drained.
    Arrow,
    /// Means that a user has changed the object.
    Pencil,
    /// Means that the object is paused, draining or stopped.
    Bars,
}

impl Shape {
    /// Returns the ID of the shape's SVG symbol in `templates/icons.html`.
    fn icon(self) -> &'static str {
        match self {
            Self::Circle => "i-run",
            Self::HalfCircle => "i-start",
            Self::DashedRing => "i-wait",
            Self::Triangle => "i-warn",
            Self::CrossedSquare => "i-bad",
            Self::Check => "i-done",
            Self::Arrow => "i-move",
            Self::Pencil => "i-edit",
            Self::Bars => "i-pause",
        }
    }
}

/// Colour of a mark. Normal states, such as a running task, are `Plain` and have no colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Ok,
    Busy,
    Warn,
    Bad,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Ok => " is-ok",
            Self::Busy => " is-busy",
            Self::Warn => " is-warn",
            Self::Bad => " is-bad",
        }
    }
}

/// A command line with a button that copies it.
#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(path = "command.html")]
pub struct CommandLine {
    /// What the command does, in one or two words: `Inspect`. Can be empty.
    pub label: String,
    pub line: String,
}

impl CommandLine {
    pub fn new(label: impl Into<String>, line: impl Into<String>) -> Self {
        Self { label: label.into(), line: line.into() }
    }

    /// Returns each word of the command, and `true` if the word is an option. The template prevents line breaks within
    /// options.
    fn words(&self) -> impl Iterator<Item = (&str, bool)> {
        self.line.split(' ').map(|word| (word, word.starts_with('-')))
    }
}

/// A button for a command that changes the cluster. The button opens a dialog that describes the effect before the
/// command runs.
#[derive(Clone, Debug, PartialEq, Eq, Template)]
#[template(path = "action.html")]
pub struct Action {
    /// Keyboard key that opens the dialog of this button. Unique on the page.
    pub key: char,
    pub title: String,
    /// Complete command line that the dashboard runs, such as `swarm node demote worker1`.
    pub line: String,
    /// Effect of the command on tasks and connections, such as `Replaces all 12 tasks, 2 at a time.`
    pub effect: String,
    /// Number at the end of `line` that users can change in the dialog, such as the number of tasks in `swarm service
    /// scale web=3`. `None` if there is no such number.
    pub number: Option<u64>,
}

/// A time of day. The script of the page converts it to the time zone of the browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Template)]
#[template(source = r#"<time datetime="{{ rfc3339() }}">{{ clock() }}</time>"#, ext = "html")]
pub struct ClockTime(pub Timestamp);

/// A time in the past. The script of the page shows only the date if the time is more than a day ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Template)]
#[template(
    source = r#"<time datetime="{{ self.0.0.to_rfc3339() }}" data-past>{{ self.0.clock() }}</time>"#,
    ext = "html"
)]
pub struct PastTime(pub ClockTime);

impl PastTime {
    pub fn new(time: Timestamp) -> Self {
        Self(ClockTime(time))
    }

    /// Parses a time of the API. Returns `None` for an empty text, with which the API represents a missing time.
    pub fn parse(time: &str) -> Option<Self> {
        Timestamp::from_rfc3339(time).map(Self::new)
    }
}

impl ClockTime {
    fn rfc3339(&self) -> String {
        self.0.to_rfc3339()
    }

    /// Returns the time as `HH:MM:SS` in UTC.
    fn clock(&self) -> String {
        let seconds = self.0.0 / 1_000_000_000 % 86_400;
        format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
    }
}

impl HtmlSafe for Mark {}
impl HtmlSafe for CommandLine {}
impl HtmlSafe for Action {}
/// A date with a time of day, from seconds since 1970. The script of the page converts it to the time zone of the browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Template)]
#[template(source = r#"<time datetime="{{ self.utc() }}Z" data-day>{{ self.utc() }}</time>"#, ext = "html")]
pub struct DayTime(pub u64);

impl DayTime {
    /// Returns the time as `2026-11-20T08:00:00`.
    pub fn utc(&self) -> String {
        from_seconds(self.0).to_rfc3339().chars().take(19).collect()
    }
}

impl HtmlSafe for DayTime {}
impl HtmlSafe for ClockTime {}
impl HtmlSafe for PastTime {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_escape_their_texts() {
        let mark = Mark::new(Shape::Triangle, Tone::Warn).labelled("<b>");
        assert_eq!(
            mark.to_string(),
            r##"<svg class="mark is-warn" role="img" aria-label="&#60;b&#62;"><use href="#i-warn"/></svg>"##
        );
        let command = CommandLine::new("Fix", "swarm node rm --force <x>").to_string();
        assert!(command.contains("<code>swarm node rm <span>--force</span> &#60;x&#62;</code>"), "{command}");
    }
}
