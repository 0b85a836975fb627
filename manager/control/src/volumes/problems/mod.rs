//! Problems with the data of tasks: lost copies, late backups, and second writers.

mod anonymous_data;
pub(crate) mod backups;
pub(crate) mod copied_files;
pub(crate) mod copies;
pub(crate) mod data;
mod labels;
mod ways_back;
mod writers;

use model::engine_api::problem::Problem;

use crate::problems::ProblemView;

pub(super) fn find(view: &ProblemView<'_>) -> Vec<Problem> {
    let rules = [
        copied_files::problems,
        data::failed_standby_copies,
        copies::lost_copies,
        copies::unknown_copies,
        copies::unconfirmed_copies,
        copies::outdated_members,
        copies::rejoined_nodes,
        backups::problems,
        labels::problems,
        writers::problems,
        writers::foreign_servers,
        anonymous_data::problems,
    ];
    rules.map(|rule| rule(view)).concat()
}
