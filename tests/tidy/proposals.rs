//! Checks that no handler of the API can write to the store without the check of its proposal.

use tidy::{contains_identifier, without_comments_and_strings, without_tests};

use crate::{SourceFile, Violations, is_within, rust};

/// The function that authorizes each proposal, and the definitions of the methods.
const PERMITTED: [&str; 3] =
    ["manager/api/src/context/change.rs", "manager/api/src/host.rs", "manager/api/src/tests/"];

pub fn api_proposes_in_one_place(files: &[SourceFile]) -> Violations {
    let of_api = rust(files).filter(|file| file.path.starts_with("manager/api/src/"));
    let proposing = of_api.filter(|file| !is_within(&file.path, &PERMITTED)).filter(|file| {
        let code = without_comments_and_strings(&file.text);
        ["propose", "propose_in_term"].iter().any(|method| contains_identifier(without_tests(&code), method))
    });
    proposing.map(|file| format!("{}: proposes without a check: use `context::change`", file.path)).collect()
}

#[test]
fn a_handler_that_proposes_is_reported() {
    let file = |path: &str| SourceFile { path: path.into(), text: "control.propose(changes).await?;".into() };
    let files = [file("manager/api/src/payload/handlers.rs"), file("manager/api/src/context/change.rs")];
    assert_eq!(api_proposes_in_one_place(&files).len(), 1);
}
