//! Marks the tasks that cannot work because of the state of the Docker Engine, so that the managers replace them.

use std::time::Duration;

use model::object::TaskState;

use super::TaskRunner;
use crate::runtime::docker::{EngineHealth, has_lost_processes};

/// Interval at which the node looks for the processes of a container, while its engine cannot report an exit.
const PROCESS_CHECK_PERIOD: Duration = Duration::from_secs(2);

impl TaskRunner {
    pub(super) fn update_impairment(&mut self) {
        let is_impaired = self.impairment()(*self.shared.engine_health.borrow());
        if std::mem::replace(&mut self.status.is_impaired, is_impaired) != is_impaired {
            self.publish();
        }
    }

    /// Returns when `update_impairment` would change the status.
    pub(super) fn wait_for_impairment(&self) -> impl Future<Output = ()> + use<> {
        let is_impaired = self.impairment();
        let before = self.status.is_impaired;
        let mut engine = self.shared.engine_health.subscribe();
        async move {
            loop {
                let health = *engine.borrow_and_update();
                if is_impaired(health) != before {
                    return;
                }
                match health {
                    EngineHealth::Hung => tokio::time::sleep(PROCESS_CHECK_PERIOD).await,
                    EngineHealth::Working | EngineHealth::Dead => drop(engine.changed().await), // the runner keeps the sender
                }
            }
        }
    }

    /// Returns whether each state of the engine impairs the task in its current status.
    fn impairment(&self) -> impl Fn(EngineHealth) -> bool + use<> {
        let needs_engine = self.is_container() && !self.status.state.is_final();
        let running = self.status.container.clone().filter(|_| self.status.state == TaskState::Running);
        move |health| match health {
            EngineHealth::Working => false,
            EngineHealth::Hung => needs_engine && running.as_deref().is_none_or(has_lost_processes),
            EngineHealth::Dead => needs_engine,
        }
    }
}
