//! Property test: no update from a manager causes a panic.

use std::sync::Arc;
use std::time::Duration;

use model::object::container::{ReadyCheck, ReadyProbe};
use model::object::service::RuntimeKind;
use model::object::{ServiceId, TaskId, TaskSlot, TaskSpec, TaskState};
use model::wire::assignment::{AssignedSpec, AssignedTask, AssignmentUpdate, digest};
use proptest::prelude::*;

use crate::testing::AgentFixture;
use TaskState::*;

fn any_update() -> impl Strategy<Value = AssignmentUpdate> {
    let text = prop::sample::select(vec!["", "{{", "{{.Nope}}", "x", "\u{0}", "{{.Service.Name}}"]);
    let spec =
        (0..3u128, 0..3u64, text.clone(), text, 0..3usize).prop_map(|(service, number, env, name, kind)| {
            let runtime = [RuntimeKind::Fake, RuntimeKind::Container, RuntimeKind::Process][kind];
            let mut task = TaskSpec { runtime, ..TaskSpec::default() };
            task.container.env = vec![env.into()];
            task.container.extra.pre_stop = vec![name.into()];
            task.container.extra.ready = Some(ReadyCheck {
                probe: ReadyProbe::Http { port: 0, path: env.into() },
                interval: Duration::MAX,
                timeout: Duration::MAX,
            });
            task.container.stop_grace_period = Some(Duration::MAX);
            AssignedSpec {
                service: ServiceId(service),
                number,
                service_name: name.into(),
                service_labels: Default::default(),
                task: Arc::new(task),
                ports: Vec::new(),
                networks: Vec::new(),
            }
        });
    let states =
        prop::sample::select(vec![New, Accepted, Ready, Running, Complete, Shutdown, Remove, Orphaned]);
    let task = (0..4u128, 0..3u128, 0..3u64, states).prop_map(|(id, service, spec, desired)| AssignedTask {
        id: TaskId(id),
        service: ServiceId(service),
        slot: TaskSlot::Number(u64::MAX),
        spec,
        desired,
        granted: None,
        data: Vec::new(),
        job_iteration: Some(u64::MAX),
        group: None,
        sandbox: None,
    });
    let numbers = (0..3u64, prop::sample::select(vec![0, 1, 2, u64::MAX]));
    (numbers, any::<bool>(), prop::collection::vec(spec, 0..4), prop::collection::vec(task, 0..4), 0..5u128)
        .prop_map(|((applies_to, results_in), more, specs, tasks, removed)| AssignmentUpdate {
            applies_to,
            results_in,
            more,
            digest: if applies_to == 0 { digest(tasks.iter(), std::iter::empty()) } else { 0 },
            specs,
            tasks,
            removed: vec![TaskId(removed)],
            ..AssignmentUpdate::default()
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// No sequence of updates from a manager makes the agent panic.
    #[test]
    fn no_update_breaks_the_agent(updates in prop::collection::vec(any_update(), 1..8)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let world = AgentFixture::new(&[]);
            for update in updates {
                let _ = world.agent.update(update);
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            world.agent.stop().await;
        });
    }
}
