//! Rule: the modules of the API, of the agent and of the decisions about services have no circular imports.

use std::collections::{BTreeMap, BTreeSet};

use tidy::{identifiers, without_comments_and_strings, without_tests};

use super::{SourceFile, Violations, rust};

/// Folders whose modules are checked: their subfolders and files. Each of them can only import modules of lower levels.
const FOLDERS: [&str; 3] = ["manager/api/src/", "worker/agent/src/", "manager/control/src/services/"];

type Imports = BTreeMap<String, BTreeSet<String>>;

pub fn modules_have_no_circular_imports(files: &[SourceFile]) -> Violations {
    FOLDERS.iter().flat_map(|folder| circular_imports(files, folder)).collect()
}

fn circular_imports(files: &[SourceFile], folder: &str) -> Violations {
    let imports = imports(files, folder);
    let mut complaints = Vec::new();
    for module in imports.keys() {
        if let Some(path) = path_to(module, module, &imports, &mut BTreeSet::new()) {
            complaints.push(format!("{folder}{module}: circular import: {module} -> {}", path.join(" -> ")));
        }
    }
    complaints
}

/// Returns the modules that each module imports. The root file of the folder is not a module of a level.
fn imports(files: &[SourceFile], folder: &str) -> Imports {
    let mut imports = Imports::new();
    let absolute = format!("crate::{}", folder.split_once("src/").unwrap_or_default().1.replace('/', "::"));
    for file in rust(files).filter(|file| !file.path.ends_with("/tests.rs") && !file.path.contains("/tests/"))
    {
        let Some(inside) = file.path.strip_prefix(folder).filter(|path| !["lib.rs", "mod.rs"].contains(path))
        else {
            continue;
        };
        let module = inside.split('/').next().unwrap_or_default().trim_end_matches(".rs");
        let code = without_comments_and_strings(&file.text);
        let code = without_tests(&code);
        // Files directly in the folder can also import their neighbours with `super::`.
        let prefixes = if inside.trim_end_matches("/mod.rs").contains('/') {
            &[&*absolute][..]
        } else {
            &[&*absolute, "use super::"]
        };
        let parts = prefixes.iter().flat_map(|prefix| code.split(prefix).skip(1));
        let imported = parts.filter_map(|rest| Some(identifiers(rest).next()?.1.to_owned()));
        imports.entry(module.into()).or_default().extend(imported.filter(|name| name != module));
    }
    imports
}

/// Returns the modules on a path of imports from `from` to `to`, if there is one.
fn path_to<'a>(
    from: &str,
    to: &str,
    imports: &'a Imports,
    visited: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    for next in imports.get(from)? {
        if next == to {
            return Some(vec![next]);
        }
        if visited.insert(next)
            && let Some(mut path) = path_to(next, to, imports, visited)
        {
            path.insert(0, next);
            return Some(path);
        }
    }
    None
}

#[test]
fn circular_imports_are_found() {
    let file =
        |path: &str, text: &str| SourceFile { path: format!("{}{path}", FOLDERS[1]), text: text.into() };
    let tree = |engine: &str| {
        [
            file("lib.rs", "mod router;\nuse crate::router::Router;\n"),
            file("router.rs", "use super::events::stream;\nuse crate::engine;\n"),
            file("events/rules.rs", "use crate::engine::Proxy;\nuse crate::events::x;\n"),
            file("engine/proxy.rs", engine),
        ]
    };
    assert!(modules_have_no_circular_imports(&tree("// use crate::events;\n")).is_empty());
    let complaints = modules_have_no_circular_imports(&tree("use crate::events::stream;\n"));
    assert_eq!(complaints.len(), 2, "{complaints:?}");
    assert!(complaints[0].ends_with("engine -> events -> engine"), "{complaints:?}");
}
