//! Traces: the steps that led to a response or to a running task, with the duration of each step.

/// Target of spans that are sent to a collector (`swarm daemon --trace-endpoint`) but not written to the log. Without a
/// collector, such a span costs only the check of a flag.
pub const TRACED: &str = "traced";
