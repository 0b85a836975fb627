//! Rules: the tests reuse the build of the program, and a release has no features for tests.

use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn tests_use_the_same_features_as_the_program() {
    let of_program = crates_with_features(&["--package=swarm", "--edges=no-dev"]);
    let of_tests = crates_with_features(&["--workspace"]);
    let rebuilt = Vec::from_iter(of_program.difference(&of_tests));
    assert!(
        rebuilt.is_empty(),
        "tests enable further features of these crates. Add them to common/dependency-features: {rebuilt:#?}"
    );
}

#[test]
fn release_has_no_features_for_tests() {
    for line in crates_with_features(&["--package=swarm", "--edges=no-dev", "--no-default-features"]) {
        assert!(!line.contains("test-util") && !line.contains("fake-runtime"), "{line}");
    }
}

fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} {f}"]).args(selection);
    let output = cargo.output().expect("start cargo");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").into()).collect()
}
