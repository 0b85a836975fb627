//! Frame of the logs. The script of the page appends the lines.

use askama::Template;
use model::object::service::UpdateState;

use super::ServiceData;
use crate::component::CommandLine;
use crate::part::Part;

#[derive(Template)]
#[template(path = "service/logs.html")]
struct Logs {
    command: CommandLine,
    /// New version of the image, for the switch that only shows log lines of this version. `None` if no update is in
    /// progress or paused, or if the update does not change the image.
    new_version: Option<String>,
}

pub fn part(data: &ServiceData) -> Part {
    let is_updating = data.update_state().is_some_and(UpdateState::is_unfinished);
    let logs = Logs {
        command: CommandLine::new("", format!("swarm service logs -f {}", data.name())),
        new_version: data.new_version().filter(|_| is_updating),
    };
    Part::new("logs", &logs)
}
