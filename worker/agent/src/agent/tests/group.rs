//! The order in which a node starts and stops a group, and when the group is ready.

use std::time::Duration;

use model::object::TaskState::{self, Failed, Ready, Running, Shutdown};
use model::object::group::{GroupMember, GroupRole};
use model::object::{ServiceId, TaskId};

use crate::testing::AgentFixture;

const MAIN: u128 = 1;

async fn assign(node: &mut AgentFixture, task: u128, desired: TaskState) {
    node.set_desired(task, desired);
    node.assigned_tasks.get_mut(&TaskId(task)).unwrap().group = match task {
        MAIN => GroupRole::of_main(vec![GroupMember { service: ServiceId(1), spec: 1 }]),
        _ => Some(Box::new(GroupRole::Member { main: TaskId(MAIN) })),
    };
    node.assign_all();
    tokio::time::sleep(Duration::from_secs(5)).await;
}

fn accepts_connections(node: &AgentFixture) -> bool {
    let mut tasks = node.agent.take_mesh_tasks(true).into_iter();
    tasks.any(|(id, task)| id == TaskId(MAIN) && task.is_some_and(|task| task.is_ready))
}

#[tokio::test(start_paused = true)]
async fn main_task_starts_first_and_stops_last() {
    let mut node = AgentFixture::new(&[]);
    assign(&mut node, MAIN, Ready).await;
    assign(&mut node, 2, Running).await;
    assert_eq!(node.engine.running(), 0);
    assign(&mut node, MAIN, Running).await;
    node.wait_for_state(2, Running).await;
    assign(&mut node, MAIN, Shutdown).await;
    assert_eq!(node.engine.running(), 2);
    assign(&mut node, 2, Shutdown).await;
    assert_eq!(node.engine.running(), 0);
}

#[tokio::test(start_paused = true)]
async fn group_accepts_no_connections_while_a_member_is_down() {
    let mut node = AgentFixture::new(&[]);
    assign(&mut node, MAIN, Running).await;
    node.wait_for_state(MAIN, Running).await;
    for member in [2, 3] {
        assert!(!accepts_connections(&node));
        assign(&mut node, member, Running).await;
        node.wait_for_state(member, Running).await;
        assert!(accepts_connections(&node));
        node.engine.end(TaskId(member), 1);
        node.wait_for_state(member, Failed).await;
    }
}
