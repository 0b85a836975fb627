//! Tests the files that `swarm stack add` writes. `tests/databases` deploys them in a cluster.

use std::fs;
use std::process::Command;

#[test]
fn database_is_added_once_to_a_project_that_already_refers_to_it() {
    let project = tempfile::tempdir().unwrap();
    let file = "name: shop\nservices:\n  web: {image: web, depends_on: [db], secrets: [db-password]}\n";
    fs::write(project.path().join("compose.yaml"), file).unwrap();
    let stack = |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarm"));
        let output = command.arg("stack").args(words).current_dir(project.path()).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let password = || fs::read_to_string(project.path().join("db/secrets/password")).unwrap();

    assert!(stack(&["add", "postgres"]).0);
    let (is_valid, config) = stack(&["config"]);
    assert!(is_valid && config.contains("swarm.primary.http"), "{config}");

    let first = password();
    for name in ["db", "web"] {
        let (is_added, error) = stack(&["add", "postgres", name]);
        assert!(!is_added && error.contains(&format!("already has the service {name}")), "{error}");
    }
    assert_eq!(password(), first);
}
