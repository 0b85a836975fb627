//! Names, states, errors and reservations of tasks.

use model::engine_api::task::TaskSpec;
use model::object::TaskState;

use crate::component::{Mark, Shape, Tone};
use crate::text;

/// Maximum length of a task's error on a page, in characters.
const REASON_CHARS_MAX: usize = 200;

/// Returns the name of a task without its ID: `web.1`, or `web` for a global service, whose tasks have no slot.
pub fn name(service: &str, slot: Option<u64>) -> String {
    slot.map_or(service.into(), |slot| format!("{service}.{slot}"))
}

/// Resources that a task reserves.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reserved {
    pub cpus: f64,
    pub memory_bytes: u64,
}

impl Reserved {
    pub fn of(spec: &TaskSpec) -> Self {
        let resources = spec.resources.as_ref().and_then(|resources| resources.reservations.as_ref());
        Self {
            cpus: resources.map_or(0.0, |reserved| reserved.nano_cpus.max(0) as f64 / 1e9),
            memory_bytes: resources
                .and_then(|reserved| u64::try_from(reserved.memory_bytes).ok())
                .unwrap_or_default(),
        }
    }
}

/// Returns the mark for the state of a task.
pub fn mark(state: TaskState) -> Mark {
    let (shape, tone) = match state {
        TaskState::Running => (Shape::Circle, Tone::Plain),
        TaskState::New | TaskState::Pending => (Shape::DashedRing, Tone::Warn),
        TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting => (Shape::HalfCircle, Tone::Busy),
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => (Shape::CrossedSquare, Tone::Bad),
        TaskState::Complete => (Shape::Check, Tone::Plain),
        TaskState::Shutdown | TaskState::Remove => (Shape::Bars, Tone::Plain),
    };
    Mark::new(shape, tone).labelled(state.to_string())
}

/// Returns the mark and the text for the state of a task. The mark has no label for screen readers, because the text is
/// next to it.
pub fn state(state: TaskState) -> (Mark, String) {
    (mark(state).labelled(""), text::capitalized(&state.to_string()))
}

/// Returns the exit code from the error of a task, or `None` if the error contains no exit code.
pub fn exit_code(error: &str) -> Option<&str> {
    exit(error).map(|(code, _)| code)
}

/// Splits the error of a task that has exited into the exit code and the text after it.
fn exit(error: &str) -> Option<(&str, &str)> {
    error.strip_prefix("task: non-zero exit (")?.split_once(')')
}

/// Shortens the error of a task: `task: non-zero exit (78)` becomes `exit code 78`.
pub fn reason(error: &str) -> String {
    let text = match exit(error) {
        Some((_, ": dockerexec: unhealthy container")) => "unhealthy".into(),
        Some((code, rest)) => match rest.strip_prefix(": ") {
            Some(reason) => format!("exit code {code}, {reason}"),
            None => format!("exit code {code}"),
        },
        None => error.strip_prefix("task: ").unwrap_or(error).to_owned(),
    };
    text.chars().take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deviating_states_have_a_colour() {
        #[rustfmt::skip]
        let cases = [
            (TaskState::Running,  Shape::Circle,        Tone::Plain),
            (TaskState::Pending,  Shape::DashedRing,    Tone::Warn),
            (TaskState::Starting, Shape::HalfCircle,    Tone::Busy),
            (TaskState::Failed,   Shape::CrossedSquare, Tone::Bad),
            (TaskState::Rejected, Shape::CrossedSquare, Tone::Bad),
            (TaskState::Complete, Shape::Check,         Tone::Plain),
            (TaskState::Shutdown, Shape::Bars,          Tone::Plain),
        ];
        for (state, shape, tone) in cases {
            assert_eq!(mark(state), Mark::new(shape, tone).labelled(state.to_string()));
        }
    }

    #[test]
    fn errors_are_short() {
        #[rustfmt::skip]
        let cases = [
            ("task: non-zero exit (78)",                                     "exit code 78"),
            ("task: non-zero exit (137): out of memory",                     "exit code 137, out of memory"),
            ("task: non-zero exit (143): dockerexec: unhealthy container",   "unhealthy"),
            ("No such image: web:1.6",                                       "No such image: web:1.6"),
            ("task: non-zero exit (",                                        "non-zero exit ("),
            ("",                                                             ""),
        ];
        for (error, expected) in cases {
            assert_eq!(reason(error), expected);
        }
        assert_eq!(reason(&"ä".repeat(10_000)).chars().count(), REASON_CHARS_MAX);
    }
}
