//! Rule: packages have few test programs.

use std::collections::BTreeSet;

use super::{SourceFile, Violations};

/// Maximum number of test programs in a package. Each one links the whole product, which takes longer than most of its
/// tests.
const TEST_PROGRAMS_MAX: usize = 3;

pub fn packages_have_few_test_programs(files: &[SourceFile]) -> Violations {
    let mut complaints = Vec::new();
    let is_package = |file: &&SourceFile| file.text.contains("[package]");
    let manifests = files.iter().filter(|file| file.path.ends_with("/Cargo.toml")).filter(is_package);
    for manifest in manifests {
        let programs = test_programs(files, manifest);
        if programs.len() > TEST_PROGRAMS_MAX {
            complaints.push(format!(
                "{}: {} test programs, but at most {TEST_PROGRAMS_MAX} are allowed. Turn them into modules of one program: {}",
                manifest.path,
                programs.len(),
                programs.into_iter().collect::<Vec<_>>().join(" ")
            ));
        }
    }
    complaints
}

/// Returns the source files of a package's integration test programs: those in its manifest, and those that Cargo
/// finds.
fn test_programs(files: &[SourceFile], manifest: &SourceFile) -> BTreeSet<String> {
    let folder = manifest.path.trim_end_matches("Cargo.toml");
    let mut programs = BTreeSet::new();
    for table in manifest.text.split("\n[").filter_map(|table| table.strip_prefix("[test]]")) {
        let value = |key: &str| {
            let line = table.lines().find_map(|line| line.trim().strip_prefix(key)?.trim().strip_prefix('='));
            line.map(|value| value.trim().trim_matches('"'))
        };
        let path = value("path").map(str::to_owned);
        programs.extend(path.or_else(|| Some(format!("tests/{}.rs", value("name")?))));
    }
    if !manifest.text.contains("autotests = false") {
        let inside = files.iter().filter_map(|file| file.path.strip_prefix(folder));
        let is_program = |path: &&str| match path.strip_prefix("tests/").map(|path| path.split_once('/')) {
            Some(Some((_, file))) => file == "main.rs",
            Some(None) => path.ends_with(".rs"),
            None => false,
        };
        programs.extend(inside.filter(is_program).map(str::to_owned));
    }
    programs
}

#[test]
fn packages_with_too_many_test_programs_are_found() {
    let package = "[package]\nname = \"a\"\n";
    let listed = "[package]\nautotests = false\n[[test]]\nname = \"v\"\n[[test]]\nname = \"x\"\n[[test]]\nname = \"y\"\npath = \"y/main.rs\"\n";
    let with = |manifest: &str, tests: &[&str]| {
        let tests = tests.iter().map(|path| (format!("a/{path}"), String::new()));
        let files = tests.chain([("a/Cargo.toml".into(), manifest.to_owned())]);
        let files: Vec<_> = files.map(|(path, text)| SourceFile { path, text }).collect();
        packages_have_few_test_programs(&files).len()
    };
    assert_eq!(
        with(package, &["tests/v.rs", "tests/x.rs", "tests/y/main.rs", "tests/y/z.rs", "src/tests/w.rs"]),
        0
    );
    assert_eq!(with(package, &["tests/x.rs", "tests/y/main.rs", "tests/z.rs", "tests/w.rs"]), 1);
    assert_eq!(with(listed, &["tests/w.rs"]), 0);
    assert_eq!(with(&format!("{listed}[[test]]\nname = \"z\"\n"), &[]), 1);
    assert_eq!(
        with(&listed.replace("autotests = false\n", ""), &["tests/x.rs"]),
        0,
        "listed and discovered programs count"
    );
}
