//! Why a task waits or has failed. Pure.
//!
//! The cause decides what managers and commands do and recommend. The text is what Docker's API shows. Code never reads
//! the text to make a decision.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// The cause and the text of a task's error. Empty if the task has no error. An error is stored on the heap, because
/// most of a cluster's tasks have none.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskError(Option<Box<TaskErrorDetails>>);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TaskErrorDetails {
    cause: TaskCause,
    text: String,
    /// Last output of a failing health check. Viewers cannot see it.
    output: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskCause {
    /// The task waits until another service is ready.
    WaitingForService,
    /// The task itself is ready, but a member of its group is not.
    WaitingForMember,
    /// The task gets its node as soon as other tasks have stopped there.
    WaitingForRoom,
    /// The task's data is on a node that cannot run the task now.
    WaitingForData,
    /// The task's node lacks the data, or has other or older data.
    UnusableData,
    /// A container that the node does not manage writes to the data of the task.
    ForeignWriter,
    /// No suitable node has enough free memory or CPUs.
    InsufficientResources,
    /// No node meets the constraints of the service.
    UnmetConstraints,
    /// No node is suitable, for another reason.
    NoSuitableNode,
    ImageNotFound,
    NoCredentials,
    /// The registry or the nodes with the image do not respond.
    ImageUnavailable,
    /// A secret or config of the task does not exist, or has not arrived.
    MissingSecret,
    /// Another program or container uses a port of the task.
    PortInUse,
    DiskFull,
    /// The program was killed because the task or its node had no free memory.
    OutOfMemory,
    FailingHealthCheck,
    /// The engine or a shutdown of the machine has stopped the program. It has neither finished nor failed by itself.
    Interrupted,
    /// The program has exited.
    Exited,
    Other,
}

impl TaskCause {
    /// Every cause with the name that the API shows.
    const NAMES: [(TaskCause, &'static str); 20] = [
        (TaskCause::WaitingForRoom, "waiting-for-room"),
        (TaskCause::WaitingForMember, "waiting-for-member"),
        (TaskCause::WaitingForService, "waiting-for-service"),
        (TaskCause::WaitingForData, "waiting-for-data"),
        (TaskCause::UnusableData, "unusable-data"),
        (TaskCause::InsufficientResources, "insufficient-resources"),
        (TaskCause::UnmetConstraints, "unmet-constraints"),
        (TaskCause::NoSuitableNode, "no-suitable-node"),
        (TaskCause::ImageNotFound, "image-not-found"),
        (TaskCause::NoCredentials, "no-credentials"),
        (TaskCause::ImageUnavailable, "image-unavailable"),
        (TaskCause::MissingSecret, "missing-secret"),
        (TaskCause::PortInUse, "port-in-use"),
        (TaskCause::DiskFull, "disk-full"),
        (TaskCause::OutOfMemory, "out-of-memory"),
        (TaskCause::FailingHealthCheck, "failing-health-check"),
        (TaskCause::ForeignWriter, "foreign-writer"),
        (TaskCause::Interrupted, "interrupted"),
        (TaskCause::Exited, "exited"),
        (TaskCause::Other, "other"),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(cause, _)| *cause == self).map_or("other", |(_, name)| name)
    }

    /// Returns `true` if the task has no node yet because no node is suitable.
    pub fn is_placement(self) -> bool {
        matches!(self, Self::InsufficientResources | Self::UnmetConstraints | Self::NoSuitableNode)
    }

    pub fn is_image(self) -> bool {
        matches!(self, Self::ImageNotFound | Self::NoCredentials | Self::ImageUnavailable)
    }
}

impl TaskError {
    pub fn new(cause: TaskCause, text: impl Into<String>) -> Self {
        let text = text.into();
        let details = TaskErrorDetails { cause, text, output: String::new() };
        Self((!details.text.is_empty()).then(|| Box::new(details)))
    }

    /// Error of a program that has exited. `reason` is empty if only the exit code is known.
    pub fn exited(code: i64, reason: &TaskError) -> Self {
        let cause = reason.cause().filter(|cause| *cause != TaskCause::Other).unwrap_or(TaskCause::Exited);
        let separator = if reason.is_empty() { "" } else { ": " };
        Self::new(cause, format!("task: non-zero exit ({code}){separator}{reason}"))
    }

    /// Error of a task that was stopped because its health check has failed. `output` is the result of the last check.
    pub fn unhealthy(code: i64, output: &str) -> Self {
        let reason = Self::new(TaskCause::FailingHealthCheck, "dockerexec: unhealthy container");
        Self::exited(code, &reason).with_output(output)
    }

    pub fn interrupted(code: i64) -> Self {
        Self::new(
            TaskCause::Interrupted,
            format!("task: stopped by the Docker Engine or a shutdown (exit code {code})"),
        )
    }

    /// Error of a running task that has not passed its readiness check. `output` is the result of the last check.
    pub fn not_ready(output: &str) -> Self {
        Self::new(TaskCause::FailingHealthCheck, "not ready").with_output(output)
    }

    fn with_output(mut self, output: &str) -> Self {
        if let Some(details) = &mut self.0 {
            details.output = output.into();
        }
        self
    }

    /// Returns the cause, or `None` if there is no error.
    pub fn cause(&self) -> Option<TaskCause> {
        self.0.as_ref().map(|details| details.cause)
    }

    /// Returns the last output of a failing health check, or an empty text.
    pub fn output(&self) -> &str {
        self.0.as_ref().map_or("", |details| &details.output)
    }

    /// Replaces the text by `describe(text)`, and keeps the cause.
    #[must_use]
    pub fn describe(mut self, describe: impl FnOnce(&str) -> String) -> Self {
        if let Some(details) = &mut self.0 {
            details.text = describe(&details.text);
        }
        self
    }

    /// Changes each text, for example to limit its length. Removes the error if its text is then empty.
    #[must_use]
    pub fn map_texts(mut self, change: impl Fn(String) -> String) -> Self {
        if let Some(details) = &mut self.0 {
            details.text = change(std::mem::take(&mut details.text));
            details.output = change(std::mem::take(&mut details.output));
        }
        Self(self.0.filter(|details| !details.text.is_empty()))
    }
}

impl Deref for TaskError {
    type Target = str;

    /// Returns the text, which is empty if there is no error.
    fn deref(&self) -> &str {
        self.0.as_ref().map_or("", |details| &details.text)
    }
}

impl From<String> for TaskError {
    fn from(text: String) -> Self {
        Self::new(TaskCause::Other, text)
    }
}

impl From<&str> for TaskError {
    fn from(text: &str) -> Self {
        Self::new(TaskCause::Other, text)
    }
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause() {
            Some(cause) => write!(f, "{cause:?}({:?})", &**self),
            None => f.write_str("None"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_the_ones_of_docker() {
        #[rustfmt::skip]
        let cases = [
            (TaskError::default(),                                         None,                                ""),
            (TaskError::from(""),                                          None,                                ""),
            (TaskError::exited(1, &"".into()),                  Some(TaskCause::Exited),             "task: non-zero exit (1)"),
            (TaskError::exited(137, &TaskError::new(TaskCause::OutOfMemory, "no memory")),  Some(TaskCause::OutOfMemory),        "task: non-zero exit (137): no memory"),
            (TaskError::unhealthy(137, "refused"),                         Some(TaskCause::FailingHealthCheck), "task: non-zero exit (137): dockerexec: unhealthy container"),
        ];
        for (error, cause, text) in cases {
            assert_eq!((error.cause(), &*error), (cause, text));
        }
        assert_eq!(
            TaskError::unhealthy(1, "refused").map_texts(|text| text.to_uppercase()).output(),
            "REFUSED"
        );
    }

    #[test]
    fn each_cause_has_a_name() {
        let mut causes = TaskCause::NAMES.map(|(cause, _)| cause);
        causes.sort();
        assert!(causes.windows(2).all(|pair| pair[0] != pair[1]));
        assert_eq!(causes.len(), TaskCause::Other as usize + 1);
    }
}
