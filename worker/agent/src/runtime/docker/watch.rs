//! Notifies the tasks' waiters when a container changes, based on the event stream of the Docker Engine.
//!
//! An event only identifies the task that must be checked again. After the stream was interrupted, all tasks are
//! checked. In addition, all containers are listed regularly to find changes without an event. A lost event therefore
//! only causes a delay.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bollard::models::{ContainerSummary, EventMessage};
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::StreamExt;
use model::backoff::Backoff;
use model::limits::{ENGINE_RETRY_MAX, ENGINE_RETRY_MIN, ENGINE_SURVEY_PERIOD};
use model::object::{NodeId, TaskId};
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tracing::{info, warn};

use super::container_list::list_filtered;
use super::engine::{EngineCallError, EngineClient};
use super::names;

/// When the event stream of the Docker Engine is reopened, it repeats the events of this time before the interruption,
/// so that no event is missed.
const ENGINE_EVENTS_OVERLAP: Duration = Duration::from_secs(10);

/// Events that can change the observed state of a task. Health check executions are excluded, because each container
/// produces them every few seconds.
const ACTIONS: [&str; 10] =
    ["create", "start", "die", "oom", "health_status", "pause", "unpause", "restart", "rename", "destroy"];

/// Caches the container IDs of this node's tasks, and notifies waiters when a container changes. Nothing is stored on
/// disk, because the engine can list the containers again.
pub struct KnownContainers {
    pub node: NodeId,
    containers: Mutex<HashMap<TaskId, String>>,
    waiters: Mutex<HashMap<TaskId, watch::Sender<()>>>,
    reconnected: watch::Sender<()>,
    /// Tasks whose start or exit the current event stream has reported.
    witnessed: Mutex<HashSet<TaskId>>,
}

impl KnownContainers {
    pub fn of(node: NodeId) -> Self {
        Self {
            node,
            containers: Mutex::default(),
            waiters: Mutex::default(),
            reconnected: watch::Sender::default(),
            witnessed: Mutex::default(),
        }
    }

    /// Returns the last known container ID of a task.
    pub fn container(&self, task: TaskId) -> Option<String> {
        self.containers.lock().expect("no holder panics").get(&task).cloned()
    }

    pub fn remember(&self, task: TaskId, container: &str) {
        self.containers.lock().expect("no holder panics").insert(task, container.into());
    }

    pub fn forget(&self, task: TaskId) {
        self.containers.lock().expect("no holder panics").remove(&task);
    }

    /// Returns a waiter that is notified about all later changes of the task's container.
    pub fn waiter(self: &Arc<Self>, task: TaskId) -> ContainerWaiter {
        let mut waiters = self.waiters.lock().expect("no holder panics");
        let changes = waiters.entry(task).or_default().subscribe();
        ContainerWaiter { known: self.clone(), task, changes: Some(changes) }
    }

    /// Returns a receiver that is notified each time the event stream of the engine is opened, for example after the
    /// engine was unavailable.
    pub fn reconnected(&self) -> watch::Receiver<()> {
        self.reconnected.subscribe()
    }

    /// Returns `true` if the engine has certainly not restarted since the task ran. Times cannot show this, because the
    /// clock can be set back.
    pub fn was_witnessed(&self, task: TaskId) -> bool {
        self.witnessed().contains(&task)
    }

    fn witnessed(&self) -> MutexGuard<'_, HashSet<TaskId>> {
        self.witnessed.lock().expect("no holder panics")
    }

    pub fn wake(&self, task: TaskId) {
        if let Some(waiters) = self.waiters.lock().expect("no holder panics").get(&task) {
            waiters.send_replace(());
        }
    }

    /// Notifies the waiters of all tasks that represent this container.
    pub fn wake_container(&self, container: &str) {
        let containers = self.containers.lock().expect("no holder panics");
        let tasks =
            Vec::from_iter(containers.iter().filter(|(_, id)| *id == container).map(|(task, _)| *task));
        drop(containers);
        tasks.into_iter().for_each(|task| self.wake(task));
    }

    fn wake_all(&self) {
        self.reconnected.send_replace(());
        for waiters in self.waiters.lock().expect("no holder panics").values() {
            waiters.send_replace(());
        }
    }

    #[cfg(test)]
    fn waiting(&self) -> usize {
        self.waiters.lock().expect("no holder panics").len()
    }
}

/// Waits for changes of one task. An idle waiter needs only a few bytes of memory, and no connection, thread or timer.
pub struct ContainerWaiter {
    known: Arc<KnownContainers>,
    task: TaskId,
    changes: Option<watch::Receiver<()>>,
}

impl ContainerWaiter {
    /// Waits until the container of the task has changed, or may have changed, since the last call.
    pub async fn changed(&mut self) {
        let changes = self.changes.as_mut().expect("the receiver exists until drop");
        if changes.changed().await.is_err() {
            // Never reached, because the sender exists for as long as this waiter.
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for ContainerWaiter {
    fn drop(&mut self) {
        let mut waiters = self.known.waiters.lock().expect("no holder panics");
        self.changes = None;
        if waiters.get(&self.task).is_some_and(|sender| sender.receiver_count() == 0) {
            waiters.remove(&self.task);
        }
    }
}

/// Follows the events of the engine until the node stops, and reconnects after errors.
pub async fn follow(engine: Arc<EngineClient>, known: Arc<KnownContainers>) {
    let mut backoff = Backoff::new(ENGINE_RETRY_MIN, ENGINE_RETRY_MAX);
    let mut last = EventStreamState { last_contact: None, survey: HashMap::new() };
    loop {
        let begun = SystemClock.monotonic();
        let error = match engine.client().await {
            Ok(client) => follow_events(&engine, client, &known, &mut last).await,
            Err(error) => error,
        };
        known.witnessed().clear();
        engine.reset_client();
        let lasted = SystemClock.monotonic().since(begun);
        if lasted > ENGINE_RETRY_MAX {
            backoff.reset();
        }
        if backoff.is_first() {
            warn!(socket = engine.socket(), %error, "lost connection to docker engine");
        }
        sleep(backoff.next_pause()).await;
    }
}

/// State that is kept when the event stream is established again.
struct EventStreamState {
    /// Last time at which the engine was known to be available.
    last_contact: Option<Monotonic>,
    survey: HashMap<TaskId, String>,
}

async fn follow_events(
    engine: &EngineClient,
    client: bollard::Docker,
    known: &KnownContainers,
    last: &mut EventStreamState,
) -> EngineCallError {
    // Also request the events that occurred while no stream was open, because the engine stores its latest events. The
    // engine runs on this machine, so it uses the same clock as the daemon.
    let now = SystemClock.monotonic();
    let missed = last.last_contact.map_or(Duration::ZERO, |last_contact| now.since(last_contact))
        + ENGINE_EVENTS_OVERLAP;
    last.last_contact = Some(now);
    let since = Duration::from_nanos(SystemClock.now().0).saturating_sub(missed).as_secs().to_string();
    // There is no filter for labels, because `docker network connect` cannot add them to an existing container.
    let mut filters = HashMap::<String, Vec<String>>::new();
    filters.insert("type".into(), vec!["container".into()]);
    filters.insert("event".into(), ACTIONS.map(String::from).into());
    let options = EventsOptionsBuilder::default().since(&since).filters(&filters).build();
    let mut events = client.events(Some(options));
    info!(socket = engine.socket(), api = %client.client_version(), "connected to docker engine");
    known.wake_all();
    // Events must not postpone the survey, because another container can produce them all the time.
    let mut surveys = interval_at(Instant::now() + ENGINE_SURVEY_PERIOD, ENGINE_SURVEY_PERIOD);
    surveys.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Ok(event)) => handle_event(known, &event),
                Some(Err(error)) => return error.into(),
                None => return EngineCallError::Unavailable("closed the event stream".into()),
            },
            _ = surveys.tick() => match list(engine, known.node, None).await {
                Ok(found) => wake_changed(known, &mut last.survey, &found),
                Err(error) => warn!(%error, "could not list containers"),
            },
        }
        last.last_contact = Some(SystemClock.monotonic());
    }
}

fn handle_event(known: &KnownContainers, event: &EventMessage) {
    let labels = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref());
    if !labels.is_some_and(names::is_task)
        && let Some(container) = event.actor.as_ref().and_then(|actor| actor.id.as_deref())
    {
        known.wake_container(container);
    }
    let Some(task) = names::watching_task(labels, known.node) else { return };
    match event.action.as_deref() {
        Some("start" | "die") => _ = known.witnessed().insert(task),
        Some("destroy") => {
            known.witnessed().remove(&task);
            known.forget(task);
        }
        _ => {}
    }
    known.wake(task);
}

/// Notifies the waiters of all tasks whose containers have changed since the last listing.
fn wake_changed(known: &KnownContainers, before: &mut HashMap<TaskId, String>, found: &[ContainerSummary]) {
    let now: HashMap<TaskId, String> = found
        .iter()
        .filter_map(|container| {
            Some((names::watching_task(container.labels.as_ref(), known.node)?, state_summary(container)))
        })
        .collect();
    let removed = before.keys().filter(|task| !now.contains_key(task));
    let other = now
        .iter()
        .filter(|(task, state_summary)| before.get(task) != Some(state_summary))
        .map(|(task, _)| task);
    for task in removed.chain(other) {
        known.wake(*task);
    }
    *before = now;
}

/// Returns the ID, state and health of a container as a text that only differs after a change. The engine's status text
/// is not suitable, because it contains the time since the last change.
fn state_summary(container: &ContainerSummary) -> String {
    let status = container.status.as_deref().unwrap_or_default();
    let health =
        status.strip_suffix(')').and_then(|status| status.rsplit_once('(')).map_or("", |(_, health)| health);
    format!("{:?} {:?} {health}", container.id, container.state)
}

/// Lists the containers of this node: all of them, or only the container of one task.
pub async fn list(
    engine: &EngineClient,
    node: NodeId,
    task: Option<TaskId>,
) -> Result<Vec<ContainerSummary>, EngineCallError> {
    list_filtered(engine, names::filter(node, task)).await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const NODE: NodeId = NodeId(1);

    fn labels(task: u128, node: NodeId) -> serde_json::Value {
        serde_json::json!({
            "com.docker.swarm.task.id": TaskId(task).to_string(),
            "com.docker.swarm.node.id": node.to_string(),
        })
    }

    fn event(action: &str, task: u128, node: NodeId) -> EventMessage {
        let actor = serde_json::json!({"ID": "c", "Attributes": labels(task, node)});
        serde_json::from_value(serde_json::json!({"Type": "container", "Action": action, "Actor": actor}))
            .unwrap()
    }

    #[test]
    fn event_only_wakes_its_own_task() {
        let known = Arc::new(KnownContainers::of(NODE));
        let mut waiters = [1, 2].map(|task| known.waiter(TaskId(task)));
        let mut woken = || [0, 1].map(|index| waiters[index].changed().now_or_never().is_some());
        handle_event(&known, &event("die", 1, NodeId(9)));
        handle_event(&known, &EventMessage::default());
        assert_eq!(woken(), [false, false]);
        handle_event(&known, &event("die", 1, NODE));
        assert_eq!(woken(), [true, false]);
        assert_eq!(woken(), [false, false]);
        known.wake_all();
        assert_eq!(woken(), [true, true]);
        drop(waiters);
        assert_eq!(known.waiting(), 0);
    }

    #[test]
    fn destroyed_container_is_forgotten() {
        let known = Arc::new(KnownContainers::of(NODE));
        known.remember(TaskId(1), "c");
        handle_event(&known, &event("die", 1, NODE));
        assert_eq!(known.container(TaskId(1)).as_deref(), Some("c"));
        handle_event(&known, &event("destroy", 1, NODE));
        assert_eq!(known.container(TaskId(1)), None);
    }

    #[test]
    fn listing_finds_changes_without_events() {
        let known = Arc::new(KnownContainers::of(NODE));
        let container = |task: u128, state: &str, status: &str| -> ContainerSummary {
            let json = serde_json::json!({"Id": "c", "State": state, "Status": status, "Labels": labels(task, NODE)});
            serde_json::from_value(json).unwrap()
        };
        let mut survey = HashMap::new();
        let first = [
            container(1, "running", "Up 1 second"),
            container(2, "running", "Up 1 second (health: starting)"),
        ];
        wake_changed(&known, &mut survey, &first);
        #[rustfmt::skip]
        let cases = [ // columns: next listing, whether each of the two tasks is notified
            (vec![container(1, "running", "Up 2 seconds"), container(2, "running", "Up 2 seconds (health: starting)")], [false, false]),
            (vec![container(1, "running", "Up 3 seconds"), container(2, "running", "Up 3 seconds (healthy)")], [false, true]),
            (vec![container(1, "exited", "Exited (0) 1 second ago"), container(2, "running", "Up 4 seconds (healthy)")], [true, false]),
            (vec![container(1, "exited", "Exited (0) 2 seconds ago")], [false, true]),
        ];
        for (found, wanted) in cases {
            let mut waiters = [1, 2].map(|task| known.waiter(TaskId(task)));
            wake_changed(&known, &mut survey, &found);
            let woken = [0, 1].map(|index| waiters[index].changed().now_or_never().is_some());
            assert_eq!(woken, wanted, "{found:?}");
        }
    }
}
