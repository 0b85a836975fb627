//! IDs of commands in process tasks. Pure.
//!
//! An ID contains the ID of the task, so that every manager can find the node of the command. It has the format of
//! Docker's IDs, because some clients check it.

use model::object::TaskId;

/// Creates the ID of a command from 128 random bits and the ID of its task.
pub(crate) fn new(random: u128, task: TaskId) -> String {
    format!("{random:032x}{:032x}", task.0)
}

/// Returns the task of a command, or `None` if the ID has another format. The ID of a command in a container looks the
/// same, but contains no existing task.
pub(crate) fn task_of(id: &str) -> Option<TaskId> {
    let is_valid =
        id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
    is_valid.then(|| u128::from_str_radix(&id[32..], 16).ok().map(TaskId))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_contains_its_task() {
        let id = new(5, TaskId(u128::MAX - 3));
        assert_eq!((id.len(), task_of(&id)), (64, Some(TaskId(u128::MAX - 3))));
        for invalid in ["", &id[1..], &id.to_uppercase(), &format!("{id}0"), &"é".repeat(32), &"+".repeat(64)]
        {
            assert_eq!(task_of(invalid), None, "{invalid}");
        }
    }
}
