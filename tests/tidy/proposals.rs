//! Rule: only the control loop and one function of the API propose changes to the store.
//!
//! No handler of the API can therefore skip the check of its proposal. Effects and topics need no rule, because their
//! crates cannot name a writer.

use tidy::{contains_identifier, without_comments_and_strings, without_tests};

use crate::{SourceFile, Violations, is_test, is_within, rust};

const CRATES_WITH_WRITER: [&str; 3] = ["manager/api", "manager/server", "cli/daemon"];
const PERMITTED: [&str; 10] = [
    "manager/api/src/context/change.rs",
    "manager/server/src/leader/writer.rs",
    // These files define the methods.
    "manager/api/src/host.rs",
    "manager/api/src/context/limited.rs",
    "manager/server/src/forward.rs",
    "manager/server/src/manager/cluster_control.rs",
    // The control loop only starts when the first objects of a cluster exist.
    "manager/server/src/manager.rs",
    // These requests of nodes each write one object: joining, renewing a certificate, attaching a container, and leaving.
    "manager/server/src/ca/serve.rs",
    "manager/server/src/dispatch/attach.rs",
    "cli/daemon/src/host/leave.rs",
];

pub fn changes_are_proposed_in_few_places(files: &[SourceFile]) -> Violations {
    let others = rust(files)
        .filter(|file| is_within(&file.path, &CRATES_WITH_WRITER))
        .filter(|file| !is_test(&file.path) && !is_within(&file.path, &PERMITTED));
    let proposing = others.filter(|file| file.text.contains("propose")).filter(|file| {
        let code = without_comments_and_strings(&file.text);
        ["propose", "propose_by", "propose_in_term"]
            .iter()
            .any(|method| contains_identifier(without_tests(&code), method))
    });
    let complaint = "proposes a change: use `context::change`, or a decision of the control loop";
    proposing.map(|file| format!("{}: {complaint}", file.path)).collect()
}

#[test]
fn proposal_that_bypasses_its_writer_is_reported() {
    let file = |path: &str| SourceFile { path: path.into(), text: "control.propose(changes).await?;".into() };
    let paths = [
        "manager/api/src/payload/handlers.rs",
        "manager/server/src/leader/term.rs",
        "manager/api/src/context/change.rs",
    ];
    assert_eq!(changes_are_proposed_in_few_places(&paths.map(file)).len(), 2);
}
