//! Rule: only tests and the parsers of command line options have the error type `String`.

use tidy::{without_comments_and_strings, without_tests};

use crate::{SourceFile, Violations, is_test, is_within, rust};

const PERMITTED: [&str; 1] = ["cli/swarm/src/parse/"];

pub fn errors_have_types(files: &[SourceFile]) -> Violations {
    let others = rust(files).filter(|file| !is_test(&file.path) && !is_within(&file.path, &PERMITTED));
    let untyped =
        others.filter(|file| has_string_error(without_tests(&without_comments_and_strings(&file.text))));
    untyped.map(|file| format!("{}: `String` is no error type: use an enum or `anyhow`", file.path)).collect()
}

fn has_string_error(code: &str) -> bool {
    let code = code.split_whitespace().collect::<String>().replace("->", "").replace(",>", ">");
    let mut results =
        code.match_indices("Result<").map(|(at, found)| type_arguments(&code[at + found.len()..]));
    results.any(|arguments| arguments.ends_with(",String"))
        || ["typeErr=String;", "typeError=String;"].iter().any(|alias| code.contains(alias))
}

/// Returns the code before the `>` that closes the list in which `code` begins.
fn type_arguments(code: &str) -> &str {
    let mut depth = 0;
    for (at, letter) in code.char_indices() {
        match letter {
            '<' => depth += 1,
            '>' if depth == 0 => return &code[..at],
            '>' => depth -= 1,
            _ => {}
        }
    }
    code
}

#[test]
fn string_errors_are_found() {
    #[rustfmt::skip]
    let cases = [ // path, code, number of violations
        ("worker/agent/src/a.rs",    "fn a() -> Result<Vec<u8>, String> {}",               1),
        ("worker/agent/src/a.rs",    "fn a() -> Result<\n fn() -> u8,\n String,\n> {}",    1),
        ("worker/agent/src/a.rs",    "type Err = String;",                                 1),
        ("worker/agent/src/a.rs",    "fn a() -> io::Result<BTreeMap<String, String>> {}",  0),
        ("cli/swarm/src/parse/a.rs", "fn a() -> Result<u8, String> {}",                    0),
    ];
    for (path, code, count) in cases {
        assert_eq!(
            errors_have_types(&[SourceFile { path: path.into(), text: code.into() }]).len(),
            count,
            "{code}"
        );
    }
}
