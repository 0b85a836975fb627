//! Plays the written scenarios in the simulation. Random seeds are no tests, because any run can find something new.

use std::process::Command;

use harness::require;

fn search(name: &str, options: &[&str]) -> (bool, String) {
    require::root();
    let out = harness::run::folder();
    let mut command = Command::new(env!("CARGO_BIN_EXE_search"));
    command
        .arg(format!("{}/scenarios/{name}.txt", env!("CARGO_MANIFEST_DIR")))
        .args(options)
        .arg("--out")
        .arg(&out);
    let output = command.env("SWARM_BIN", harness::binary::swarm()).output().unwrap();
    let log = std::fs::read(out.join(format!("{name}.log"))).unwrap_or_default();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr, log].concat()).into())
}

fn passes(name: &str, options: &[&str]) {
    let (has_passed, output) = search(name, &[options, &["--keep-going"]].concat());
    assert!(has_passed, "{output}");
}

#[test]
fn no_row_is_lost_in_any_fault() {
    passes("every-fault", &[]);
}

#[test]
#[ignore = "long"]
fn no_row_is_lost_in_any_fault_of_real_machines() {
    passes("every-fault", &["--real"]);
}

#[test]
fn task_leaves_its_deleted_volume_after_a_recovery() {
    passes("recover-after-prune", &[]);
}

#[test]
fn anonymous_volume_has_one_writer_if_its_stack_is_deployed_again() {
    passes("anonymous-volume-deployed-again", &[]);
}

#[test]
fn failed_job_does_not_revive_the_source_of_a_forgotten_move() {
    passes("restored-cluster-fails-to-copy", &[]);
}

#[test]
fn restored_cluster_waits_for_the_node_of_a_recovered_copy() {
    passes("restored-cluster-misses-a-recovery", &[]);
}

#[test]
fn cancelled_task_leaves_no_record_of_data() {
    passes("cancelled-task-has-no-data", &[]);
}

#[test]
fn ordinary_events_do_no_harm() {
    passes("ordinary-events", &[]);
}

#[test]
fn broken_path_is_reported() {
    passes("broken-path", &[]);
}

#[test]
fn one_node_keeps_the_entry_address() {
    passes("entry-address", &[]);
}

#[test]
fn one_node_meets_its_budgets() {
    passes("budgets-of-one-node", &[]);
}

#[test]
fn three_managers_meet_their_budgets() {
    passes("budgets-of-three-managers", &[]);
}

#[test]
fn counterexample_is_found_and_reduced() {
    let (has_passed, output) = search("two-writers", &[]);
    let reduced =
        "same data\nmanagers 1\nservice db data=volume replicas=2 swarm.volume.writers=many\ndeploy\nwait";
    assert!(!has_passed && output.contains("# G3: ") && output.contains(reduced), "{output}");
}
