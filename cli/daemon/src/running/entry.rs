//! Connects the entry addresses of this node with its session and its description.

use std::sync::Arc;

use model::object::entry::EntryReport;

use super::RunningNode;

impl RunningNode {
    pub(super) fn start_entry(self: &Arc<Self>) {
        let running = Arc::downgrade(self);
        let report = move |report: EntryReport| {
            let Some(running) = running.upgrade() else { return };
            if running.entry.send_replace(report.clone()) != report {
                running.describe();
            }
        };
        let network = self.setup.entry_network.clone();
        self.supervisor.spawn_until_stopped(worker::entry::follow(
            network,
            self.node,
            self.session.clone(),
            report,
        ));
    }
}
