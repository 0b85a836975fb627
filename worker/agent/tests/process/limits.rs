//! Tests the limits and the user of process tasks.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use agent::runtime::TaskSetup;
use model::object::container::{Privileges, Ulimit};

use crate::world::{ProcessTestNode, shell, shell_with};

#[tokio::test]
async fn ulimits_do_not_apply_to_supervisor() {
    let world = ProcessTestNode::new();
    let ulimit = |name: &str, soft, hard| Ulimit { name: name.into(), soft, hard };
    let job = shell_with("ulimit -n; ulimit -c; ulimit -f; echo $(seq 1 1000) > big", |spec| {
        spec.ulimits = vec![ulimit("nofile", 40, 50), ulimit("core", 0, 0), ulimit("fsize", 512, 512)];
    });
    world.start(&job).await;
    world.exit(&job).await;
    assert!(world.output(&job).await.starts_with("40\n0\n1\n"), "{}", world.output(&job).await);
    assert_eq!(fs::metadata(world.work(&job).join("big")).unwrap().len(), 512);
    world.end().await;
}

#[tokio::test]
async fn a_task_does_not_inherit_the_daemons_limit_for_open_files() {
    let world = ProcessTestNode::after("ulimit -Sn 2048");
    let job = shell("ulimit -Sn");
    world.start(&job).await;
    assert_eq!(world.output(&job).await, "1024\n");
    world.end().await;
}

#[tokio::test]
async fn no_new_privileges_is_applied() {
    let world = ProcessTestNode::new();
    for (given_up, expected) in [(false, "NoNewPrivs:\t0\n"), (true, "NoNewPrivs:\t1\n")] {
        let job = shell_with("grep NoNewPrivs /proc/self/status", |spec| {
            spec.privileges = Some(Privileges { no_new_privileges: given_up, ..Privileges::default() });
        });
        world.start(&job).await;
        assert_eq!(world.output(&job).await, expected);
    }
    world.end().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn task_runs_as_its_user_in_its_own_folder() {
    let world = ProcessTestNode::new();
    let job = shell_with("id -u; id -g; id -G; umask; touch mine && stat -c %u:%g $PWD/mine", |spec| {
        spec.user = "12345:12346".into();
        spec.groups = vec!["12347".into()];
    });
    world.start(&job).await;
    assert_eq!(world.output(&job).await, "12345\n12346\n12346 12347\n0022\n12345:12346\n");
    let closed = tempfile::tempdir().unwrap();
    fs::set_permissions(closed.path(), fs::Permissions::from_mode(0o700)).unwrap();
    let kept_out = shell_with("true", |spec| {
        spec.user = "12345:12346".into();
        spec.dir = closed.path().display().to_string();
    });
    let error = world.try_start(&kept_out).await.unwrap_err().to_string();
    assert!(error.contains("enter folder"), "{error}");
    world.end().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn memory_and_pids_limits_are_enforced() {
    let world = ProcessTestNode::new();
    let hog = limited("x=$(head -c 200000000 /dev/zero | tr '\\0' x); echo ${#x}", 32 << 20, 0);
    assert!(world_has_groups(&world, &hog, "memory").await, "cannot create a control group");
    world.start(&hog).await;
    let exit = world.exit(&hog).await;
    assert!(exit.reason.starts_with("out of memory"), "{exit:?}");
    assert_ne!(exit.code, 0);
    let many = limited("for i in 1 2 3 4 5 6 7 8; do sleep 1000 & done; wait", 0, 4);
    assert!(world_has_groups(&world, &many, "pids").await, "cannot create a control group");
    world.start(&many).await;
    assert_ne!(world.exit(&many).await.code, 0);
    assert!(world.output(&many).await.contains("fork"), "{}", world.output(&many).await);
    let sleeping = limited("sleep 1000", 32 << 20, 0);
    world.start(&sleeping).await;
    assert_ne!(groups_of(&sleeping), [""; 0], "the group of a running task should be found");
    // If a command was still running inside the task at its end, the group is only removed together with the task.
    world.end().await;
    assert_eq!([groups_of(&hog), groups_of(&many), groups_of(&sleeping)].concat(), [""; 0]);
}

fn limited(line: &str, memory_bytes: i64, pids: i64) -> TaskSetup {
    let mut setup = shell(line);
    let limits = &mut Arc::make_mut(&mut setup.spec).resources.limits;
    (limits.memory_bytes, limits.pids) = (memory_bytes, pids);
    setup
}

/// Returns `true` if the runtime has planned a control group for this limit, which it only does if it can create
/// groups.
async fn world_has_groups(world: &ProcessTestNode, setup: &TaskSetup, controller: &str) -> bool {
    world.prepare(setup).await.unwrap();
    let record = fs::read_to_string(world.folder(setup).join("setup")).unwrap();
    record.contains(&format!("{controller}.max")) || record.contains(&format!("{controller}.limit_in_bytes"))
}

/// Returns the existing control groups of a task. Searches all hierarchies, because their version determines where the
/// runtime creates the groups.
fn groups_of(setup: &TaskSetup) -> Vec<String> {
    let name = setup.task.to_string();
    let mut found = Vec::new();
    let mut folders = vec![PathBuf::from("/sys/fs/cgroup")];
    while let Some(folder) = folders.pop() {
        // A group can disappear while this function searches it.
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                if entry.file_name() == name.as_str() {
                    found.push(entry.path().display().to_string());
                }
                folders.push(entry.path());
            }
        }
    }
    found
}
