//! Finds out whether a container has ended by itself. Servers exit with 0 when their engine stops them, so only the events of
//! the engine show the difference. The engine keeps its latest events in memory.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, EventMessage};
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::{StreamExt, TryStreamExt};
use model::limits::ENGINE_CALL_TIME_MAX;
use model::object::TaskId;
use model::time::{Clock, Timestamp};
use nix::sys::signal::Signal;
use system::clock::SystemClock;

use super::container_state::started_at;
use super::containers::TaskContainers;
use super::engine::{EngineCallError, EngineCallKind, EngineClient};

/// Number of events that the engine keeps.
const EVENTS_KEPT: usize = 256;
/// These signals make a program reload its files, unless one is its stop signal.
const RELOAD_SIGNALS: [Signal; 3] = [Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2];

pub async fn was_interrupted(
    containers: &TaskContainers,
    task: TaskId,
    found: &ContainerInspectResponse,
    is_job: bool,
) -> Result<bool, EngineCallError> {
    let (Some(id), Some(started_at)) = (found.id.as_deref(), started_at(found)) else { return Ok(false) };
    let filters = HashMap::from([("container", vec![id]), ("event", vec!["start", "kill", "die"])]);
    let Some(own) = events_since(&containers.engine, started_at, filters).await? else { return Ok(false) };
    if !own.is_empty() || containers.known.was_witnessed(task) {
        return Ok(own.iter().any(|event| is_stop_signal(found, event)));
    }
    // The engine has no events for the container: either the engine was restarted, or later events have displaced them.
    Ok(!is_job
        || events_since(&containers.engine, started_at, HashMap::new())
            .await?
            .is_some_and(|all| all.len() < EVENTS_KEPT))
}

/// Returns `None` if the engine does not list past events.
async fn events_since(
    engine: &EngineClient,
    since: Timestamp,
    filters: HashMap<&str, Vec<&str>>,
) -> Result<Option<Vec<EventMessage>>, EngineCallError> {
    let [since, until] = [since, SystemClock.now()].map(|time| {
        let time = Duration::from_nanos(time.0);
        format!("{}.{:09}", time.as_secs(), time.subsec_nanos())
    });
    let options = EventsOptionsBuilder::default().since(&since).until(&until).filters(&filters).build();
    let list = async |client: bollard::Docker| {
        // If the clock of the engine is behind, it sends the past events and keeps the response open.
        let end = tokio::time::sleep(ENGINE_CALL_TIME_MAX / 4);
        client.events(Some(options)).take(EVENTS_KEPT).take_until(end).try_collect().await
    };
    match engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, list).await {
        Err(EngineCallError::Refused { .. }) => Ok(None),
        listed => listed.map(Some),
    }
}

fn is_stop_signal(found: &ContainerInspectResponse, event: &EventMessage) -> bool {
    let number = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref()?.get("signal"));
    let Some(number) = number.filter(|_| event.action.as_deref() == Some("kill")) else { return false };
    let own = found.config.as_ref().and_then(|config| config.stop_signal.as_deref()).unwrap_or("TERM");
    let is_sent = |signal: &Signal| number.parse() == Ok(*signal as i32);
    // `docker kill` counts as a crash.
    !is_sent(&Signal::SIGKILL)
        && RELOAD_SIGNALS.into_iter().find(is_sent).is_none_or(|signal| {
            own == number || signal.as_str().strip_prefix("SIG") == Some(own.trim_start_matches("SIG"))
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_stop_signals_interrupt_a_container() {
        for (stop_signal, sent, expected) in [
            (None, "15", true),
            (Some("KILL"), "9", false),
            (None, "10", false),
            (Some("SIGUSR1"), "10", true),
        ] {
            let found = from_value(json!({ "Config": { "StopSignal": stop_signal } })).unwrap();
            let event =
                from_value(json!({ "Action": "kill", "Actor": { "Attributes": { "signal": sent } } }))
                    .unwrap();
            assert_eq!(is_stop_signal(&found, &event), expected, "{stop_signal:?} {sent}");
        }
    }
}
