//! Frame of the logs. The script of the page appends the lines.

use askama::Template;
use model::object::service::UpdateState;

use super::ServiceData;
use crate::component::{CommandLine, DayTime};
use crate::part::Part;

#[derive(Template)]
#[template(path = "service/logs.html")]
struct Logs {
    command: CommandLine,
    period: Option<(DayTime, DayTime)>,
    /// Address of the page with the newest lines.
    newest: String,
    /// New version of the image, for the switch that only shows log lines of this version. `None` if no update is in
    /// progress or paused, or if the update does not change the image.
    new_version: Option<String>,
}

pub fn part(data: &ServiceData) -> Part {
    let is_updating = data.update_state().is_some_and(UpdateState::is_unfinished);
    let period = data.log_period.map(|(from, to)| (DayTime(from), DayTime(to)));
    let options =
        period.map_or("-f".into(), |(from, to)| format!("--since {}Z --until {}Z", from.utc(), to.utc()));
    let logs = Logs {
        period,
        newest: crate::link::service(data.name()),
        command: CommandLine::new("", format!("swarm service logs {options} {}", data.name())),
        new_version: data.new_version().filter(|_| is_updating),
    };
    Part::new("logs", &logs)
}
