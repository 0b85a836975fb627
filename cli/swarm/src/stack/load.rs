//! Finds and reads the files of a stack, resolves `extends` and `include`, and merges the files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::interpolate::{Interpolation, Variables};
use super::problem::{Problems, Severity};
use super::yaml_node::{SourcePosition, YamlMap, YamlNode, YamlValue};
use super::{StackRequest, check, env_file, keys, merge, normalize, resolve, yaml};

pub const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yaml",
    "compose.override.yml",
    "docker-compose.override.yaml",
    "docker-compose.override.yml",
];
/// Maximum number of files of a stack, including environment files.
const FILES_MAX: usize = 200;
/// Maximum length of a chain of services that extend each other, or of files that include each other.
const CHAIN_MAX: usize = 32;
/// Maximum number of values that services copy from the services that they extend, and from environment files. Without
/// this limit, a small file could expand to an excessive size.
const COPIED_NODES_MAX: usize = 500_000;
/// Position of errors that do not belong to a line of a file, for example if there is no Compose file.
pub const NOWHERE: SourcePosition = SourcePosition { file: usize::MAX, line: 1, column: 1 };

pub struct Loader<'a> {
    pub request: &'a StackRequest<'a>,
    pub problems: Problems,
    /// Environment variables and the variables of `.env`. `load` sets them at its end.
    pub variables: Variables,
    /// Folder of the first Compose file. `load` sets it at its end.
    pub folder: PathBuf,
    copied_nodes: usize,
    /// Index in `problems` and content of the environment files of services. Many services can use the same file.
    service_env_files: BTreeMap<PathBuf, (usize, Rc<str>)>,
}

/// Context in which a file is read: the folder for relative paths, and the variables that the file can use.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// Folder to which the paths in the file are relative.
    folder: &'a Path,
    variables: &'a Variables,
}

/// Files that contain extended services, by path. Each file is read only once, even if several services extend its
/// services.
type ExtendedFiles = BTreeMap<PathBuf, Rc<YamlMap>>;

impl<'a> Loader<'a> {
    pub fn new(request: &'a StackRequest<'a>) -> Self {
        Self {
            request,
            problems: Problems::default(),
            variables: Variables::new(),
            folder: PathBuf::new(),
            copied_nodes: 0,
            service_env_files: BTreeMap::new(),
        }
    }

    /// Returns all Compose files merged into one, or `None` if an error prevents this. All errors are in `problems`,
    /// which can also contain errors if a file is returned.
    pub fn load(&mut self) -> Option<YamlMap> {
        // `.env` is in the folder of the first file. Without `-c`, it is in the current directory, and its variable
        // `COMPOSE_FILE` can select the files.
        let first_folder = self.request.files.first().and_then(|file| file.parent());
        let folder = self.request.folder.join(first_folder.unwrap_or(Path::new("")));
        let mut variables = self.variables(&folder, self.request.env_files, self.request.environment)?;
        let files = self.files(&variables)?;
        let folder = self.request.folder.join(files[0].parent().unwrap_or(Path::new("")));
        let folder = PathBuf::from(normalize::absolute(&folder, None, ""));
        let name = self.name(&files, &folder, &variables)?;
        variables.insert("COMPOSE_PROJECT_NAME".into(), name.clone());

        let mut merged = YamlMap::new();
        for path in &files {
            let scope = Scope { folder: &folder, variables: &variables };
            let file = self.file(path, scope, NOWHERE, &mut Vec::new())?;
            merge::merge(&mut merged, file, keys::FILE);
        }
        merge::remove_resets(&mut merged);
        merged.insert("name".into(), YamlNode::text(NOWHERE, name));
        resolve::select_profiles(&mut merged, self.request.profiles, &variables);
        resolve::set_build_contexts(&mut merged, &folder);
        if self.request.interpolate {
            self.read_env_files(&mut merged, &variables);
        }
        // After an error, these checks would mostly report consequences of the same error.
        if !self.problems.has(Severity::Error) {
            resolve::refer_to_services(&mut merged);
            check::check(&merged, &mut self.problems);
            super::volumes_from::copy_mounts(&mut merged, &mut self.problems);
        }
        resolve::remove_ignored(&mut merged, keys::FILE);
        self.variables = variables;
        self.folder = folder;
        Some(merged)
    }

    /// Returns the variables in `environment`, together with those in `files`, or in `.env` if `files` is empty.
    /// `environment` takes precedence.
    fn variables(&mut self, folder: &Path, files: &[PathBuf], environment: &Variables) -> Option<Variables> {
        let mut variables = Variables::new();
        let default = [folder.join(".env")];
        for path in if files.is_empty() { &default } else { files } {
            match self.read(path, NOWHERE)? {
                Some((file, text)) => {
                    if let Err((line, error)) = env_file::parse(&text, environment, &mut variables) {
                        self.problems.environment_error(file, line, format!("{error:#}"));
                        return None;
                    }
                }
                None if files.is_empty() => {}
                None => {
                    self.not_found(path, NOWHERE);
                    return None;
                }
            }
        }
        variables.extend(environment.clone());
        Some(variables)
    }

    /// Returns the Compose files: those of the command line, or else those in `COMPOSE_FILE`, or else those with a
    /// default name in the current directory.
    fn files(&mut self, variables: &Variables) -> Option<Vec<PathBuf>> {
        if !self.request.files.is_empty() {
            return Some(self.request.files.to_vec());
        }
        if let Some(files) = variables.get("COMPOSE_FILE").filter(|files| !files.is_empty()) {
            let separator = variables.get("COMPOSE_PATH_SEPARATOR").map_or(":", String::as_str);
            return Some(files.split(separator).map(PathBuf::from).collect());
        }
        let exists = |name: &&str| {
            matches!((self.request.read)(&self.request.folder.join(name)), Ok(Some(_)) | Err(_))
        };
        let Some(file) = FILE_NAMES.iter().copied().find(exists) else {
            let folder = self.request.folder.display();
            let text = format!("no Compose file in {folder}. Create compose.yaml, or pass a file with -c");
            self.problems.error(NOWHERE, text);
            return None;
        };
        let later = OVERRIDE_NAMES.iter().copied().find(exists);
        Some([Some(file), later].into_iter().flatten().map(PathBuf::from).collect())
    }

    /// Returns the name of the stack from the first source that contains it: `COMPOSE_PROJECT_NAME`, `name` in the last
    /// file that has a name, or the name of the folder.
    fn name(&mut self, files: &[PathBuf], folder: &Path, variables: &Variables) -> Option<String> {
        let mut name = variables.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty()).cloned();
        for path in if name.is_none() { files } else { &[] } {
            // Ignores errors, because they are reported when the whole file is loaded later.
            let text = (self.request.read)(&self.path(path)).ok().flatten().unwrap_or_default();
            let file = yaml::parse(0, &text).ok();
            if let Some(text) = file.as_ref().and_then(|file| file.text_of("name")) {
                name = Interpolation::new(variables).text(text).ok().or(name);
            }
        }
        let is_valid = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c))
        };
        let name = name.unwrap_or_else(|| {
            let folder = folder.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
            let kept = folder.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c));
            kept.collect::<String>().trim_start_matches(['-', '_']).to_owned()
        });
        if !is_valid(&name) {
            let text = format!(
                "invalid stack name `{name}`. Set `name` in the Compose file to lower-case letters, digits, - and _"
            );
            self.problems.error(NOWHERE, text);
            return None;
        }
        Some(name)
    }

    /// Loads a file with the services that it extends and the files that it includes. `including` contains the chain of
    /// files that include this one, to detect cycles.
    fn file(
        &mut self,
        path: &Path,
        scope: Scope,
        at: SourcePosition,
        including: &mut Vec<PathBuf>,
    ) -> Option<YamlMap> {
        let path = self.path(path);
        if including.contains(&path) {
            self.problems.error(at, "the file includes itself. Remove one `include` of the cycle");
            return None;
        }
        if including.len() >= CHAIN_MAX {
            self.problems.error(at, format!("more than {CHAIN_MAX} files include each other"));
            return None;
        }
        let mut file = self.parsed(&path, scope, at)?;
        self.extend_services(&path, &mut file, scope);
        including.push(path);
        let mut merged = YamlMap::new();
        for entry in file.remove("include").iter().flat_map(include_entries) {
            let included = self.included(&entry, scope, including)?;
            self.import(&mut merged, included, entry.at);
        }
        including.pop();
        // A Compose file overrides the objects from its `include` section, like a later file on the command line.
        merge::merge(&mut merged, file, keys::FILE);
        Some(merged)
    }

    /// Reads and parses one file, replaces its variables, and normalizes it.
    fn parsed(&mut self, path: &Path, scope: Scope, at: SourcePosition) -> Option<YamlMap> {
        let Some((index, text)) = self.read(path, at)? else {
            self.not_found(path, at);
            return None;
        };
        let mut node = match yaml::parse(index, &text) {
            Ok(node) => node,
            Err((at, error)) => {
                self.problems.error(at, error);
                return None;
            }
        };
        if self.request.interpolate {
            Interpolation::new(scope.variables).node(&mut node, &mut self.problems);
        }
        let at = node.at;
        let kind = node.kind();
        let YamlValue::Map(mut file) = node.value else {
            self.problems.error(at, format!("the file must contain `services`, but is {kind}"));
            return None;
        };
        let home = scope.variables.get("HOME").map(String::as_str);
        normalize::normalize(&mut file, scope.folder, home, &mut self.problems);
        if self.request.interpolate {
            resolve::copy_environment(&mut file, scope.variables);
        }
        Some(file)
    }

    fn extend_services(&mut self, path: &Path, file: &mut YamlMap, scope: Scope) {
        let names: Vec<String> = super::members(file, "services")
            .filter(|(_, service)| service.get("extends").is_some())
            .map(|(name, _)| name.clone())
            .collect();
        if names.is_empty() {
            return;
        }
        let original = Rc::new(file.clone());
        let mut files = ExtendedFiles::from([(path.to_owned(), original)]);
        for name in names {
            let service = self.extended(path, &name, scope, &mut files, &mut Vec::new());
            let services = file.get_mut("services").and_then(YamlNode::as_map_mut);
            if let (Some(service), Some(services)) = (service, services) {
                services.insert(name, service);
            }
        }
    }

    /// Returns a service, merged with the services that it extends. `chain` contains the services that extend this one,
    /// to detect cycles.
    fn extended(
        &mut self,
        path: &Path,
        name: &str,
        scope: Scope,
        files: &mut ExtendedFiles,
        chain: &mut Vec<(PathBuf, String)>,
    ) -> Option<YamlNode> {
        let mut service = files.get(path)?.get("services")?.get(name)?.clone();
        let Some(extends) = service.as_map_mut().and_then(|service| service.remove("extends")) else {
            return Some(service);
        };
        let this = (path.to_owned(), name.to_owned());
        if chain.contains(&this) {
            let text = format!("the service `{name}` extends itself. Remove one `extends` of the cycle");
            self.problems.error(extends.key_at, text);
            return None;
        }
        if chain.len() >= CHAIN_MAX {
            self.problems.error(extends.key_at, format!("more than {CHAIN_MAX} services extend each other"));
            return None;
        }
        let base_name = extends.text_of("service").unwrap_or(name);
        let base_path = extends.text_of("file").map_or_else(|| path.to_owned(), PathBuf::from);
        if !files.contains_key(&base_path) {
            let folder = base_path.parent().unwrap_or(Path::new("/")).to_owned();
            let file = self.parsed(&base_path, Scope { folder: &folder, ..scope }, extends.at)?;
            files.insert(base_path.clone(), Rc::new(file));
        }
        let services = files.get(&base_path).and_then(|file| file.get("services"));
        if services.and_then(|services| services.get(base_name)).is_none() {
            let text = format!("the service `{base_name}` does not exist in {}", base_path.display());
            self.problems.error(extends.at, text);
            return None;
        }
        chain.push(this);
        let base = self.extended(&base_path, base_name, scope, files, chain);
        chain.pop();
        let mut base = base?;
        self.copied_nodes += base.size();
        if self.copied_nodes > COPIED_NODES_MAX {
            self.problems.error(extends.at, "extended services expand to too many values");
            return None;
        }
        if let (Some(base), YamlValue::Map(service)) = (base.as_map_mut(), service.value) {
            merge::merge(base, service, keys::SERVICE);
        }
        Some(YamlNode {
            at: service.at,
            key_at: service.key_at,
            on_merge: service.on_merge,
            value: base.value,
        })
    }

    fn included(
        &mut self,
        entry: &IncludeEntry,
        scope: Scope,
        including: &mut Vec<PathBuf>,
    ) -> Option<YamlMap> {
        let Some(first) = entry.paths.first() else {
            self.problems
                .error(entry.at, "`include` needs a `path`, for example `include: [other/compose.yaml]`");
            return None;
        };
        if entry.paths.iter().any(|path| path.contains("://") || path.starts_with("git@")) {
            let text = "remote files are not supported. Download the file, and include its path";
            self.problems.error(entry.at, text);
            return None;
        }
        let home = scope.variables.get("HOME").map(String::as_str);
        let absolute = |path: &str| PathBuf::from(normalize::absolute(scope.folder, home, path));
        let folder = match entry.folder {
            Some(folder) => absolute(folder),
            None => absolute(first).parent().unwrap_or(Path::new("/")).to_owned(),
        };
        let env_files: Vec<PathBuf> = entry.env_files.iter().map(|path| absolute(path)).collect();
        let variables = self.variables(&folder, &env_files, scope.variables)?;
        let mut merged = YamlMap::new();
        for path in &entry.paths {
            let scope = Scope { folder: &folder, variables: &variables };
            let file = self.file(&absolute(path), scope, entry.at, including)?;
            merge::merge(&mut merged, file, keys::FILE);
        }
        Some(merged)
    }

    /// Adds the services, networks and other objects of an included file to `file`. An object that two included files
    /// define differently is an error, because it would not be clear which definition applies.
    fn import(&mut self, file: &mut YamlMap, included: YamlMap, at: SourcePosition) {
        for (kind, section) in included {
            let YamlValue::Map(members) = section.value else { continue };
            if kind.starts_with("x-") {
                continue;
            }
            let empty = || YamlNode::new(section.at, YamlValue::Map(YamlMap::new()));
            let Some(own) = file.entry(kind.clone()).or_insert_with(empty).as_map_mut() else { continue };
            for (name, member) in members {
                if own.get(&name).is_some_and(|own| *own != member) {
                    let text = format!(
                        "`{kind}.{name}` is also defined in another included file. Rename it in one of the files"
                    );
                    self.problems.error(at, text);
                } else {
                    own.insert(name, member);
                }
            }
        }
    }

    /// Adds the variables of `env_file` and the labels of `label_file` to the services. Values in the Compose file take
    /// precedence.
    fn read_env_files(&mut self, file: &mut YamlMap, variables: &Variables) {
        let services = file.get_mut("services").and_then(YamlNode::as_map_mut);
        for service in services.into_iter().flat_map(|services| services.values_mut()) {
            let Some(service) = service.as_map_mut() else { continue };
            for (files, target) in [("env_file", "environment"), ("label_file", "labels")] {
                let Some(files) = service.remove(files) else { continue };
                let mut values = Variables::new();
                for entry in files.items() {
                    self.read_env_file(entry, variables, &mut values);
                }
                self.copied_nodes += values.len();
                if self.copied_nodes > COPIED_NODES_MAX {
                    self.problems.error(files.at, "environment files expand to too many values");
                    return;
                }
                let values = values.into_iter().map(|(key, value)| (key, YamlNode::text(files.at, value)));
                let mut all: YamlMap = values.collect();
                if let Some(YamlValue::Map(own)) = service.remove(target).map(|node| node.value) {
                    all.extend(own);
                }
                service.insert(target.into(), YamlNode::new(files.at, YamlValue::Map(all)));
            }
        }
    }

    fn read_env_file(&mut self, entry: &YamlNode, variables: &Variables, values: &mut Variables) {
        let Some(path) = entry.text_of("path").or(entry.as_text()) else {
            self.problems.error(entry.at, "`env_file` needs a `path`");
            return;
        };
        match self.read_service_env_file(Path::new(path), entry.at) {
            Some(Some((_, text))) if entry.text_of("format") == Some("raw") => {
                env_file::parse_raw(&text, variables, values);
            }
            Some(Some((file, text))) => {
                if let Err((line, error)) = env_file::parse(&text, variables, values) {
                    self.problems.environment_error(file, line, format!("{error:#}"));
                }
            }
            Some(None) if entry.text_of("required") == Some("false") => {}
            Some(None) => self.not_found(Path::new(path), entry.at),
            None => {}
        }
    }

    /// Returns the same as `read`, but reads each file only once.
    fn read_service_env_file(&mut self, path: &Path, at: SourcePosition) -> Option<Option<(usize, Rc<str>)>> {
        if let Some(known) = self.service_env_files.get(path) {
            return Some(Some(known.clone()));
        }
        let file = self.read(path, at)?.map(|(file, text)| (file, Rc::from(text)));
        self.service_env_files.extend(file.clone().map(|file| (path.to_owned(), file)));
        Some(file)
    }

    /// Reads a file, and returns its index in `problems` and its content. Returns `Some(None)` if the file does not
    /// exist. Reports all other errors, and then returns `None`.
    fn read(&mut self, path: &Path, at: SourcePosition) -> Option<Option<(usize, String)>> {
        if self.problems.files() >= FILES_MAX {
            self.problems.error(at, format!("the stack has more than {FILES_MAX} files"));
            return None;
        }
        let path = self.path(path);
        match (self.request.read)(&path) {
            Ok(None) => Some(None),
            Ok(Some(text)) if text.len() > yaml::FILE_BYTES_MAX => {
                let text = format!("{} is larger than {} KiB", path.display(), yaml::FILE_BYTES_MAX / 1024);
                self.problems.error(at, text);
                None
            }
            Ok(Some(text)) => {
                let name = path.strip_prefix(self.request.folder).unwrap_or(&path);
                let name = if name == Path::new("-") { "STDIN".into() } else { name.display().to_string() };
                Some(Some((self.problems.add_file(name, text.clone()), text)))
            }
            Err(error) => {
                self.problems.error(at, format!("cannot read {}: {error:#}", path.display()));
                None
            }
        }
    }

    fn not_found(&mut self, path: &Path, at: SourcePosition) {
        self.problems.error(at, format!("{} does not exist", path.display()));
    }

    /// Returns the absolute path of a file, or `-` for standard input.
    fn path(&self, path: &Path) -> PathBuf {
        if path == Path::new("-") {
            return path.to_owned();
        }
        PathBuf::from(normalize::absolute(self.request.folder, None, &path.to_string_lossy()))
    }
}

/// An entry of `include`, which is a path or a mapping.
struct IncludeEntry<'a> {
    at: SourcePosition,
    paths: Vec<&'a str>,
    folder: Option<&'a str>,
    env_files: Vec<&'a str>,
}

fn include_entries<'a>(include: &'a YamlNode) -> Vec<IncludeEntry<'a>> {
    let single = std::slice::from_ref(include);
    let entries = if include.items().is_empty() { single } else { include.items() };
    let entry = |entry: &'a YamlNode| IncludeEntry {
        at: entry.at,
        paths: texts(entry.get("path").or(Some(entry)).filter(|node| node.as_map().is_none())),
        folder: entry.text_of("project_directory"),
        env_files: texts(entry.get("env_file")),
    };
    entries.iter().map(entry).collect()
}

/// Returns the strings of a list. A single string is treated like a list with one element.
fn texts(node: Option<&YamlNode>) -> Vec<&str> {
    let Some(node) = node else { return Vec::new() };
    node.as_text().into_iter().chain(node.items().iter().filter_map(YamlNode::as_text)).collect()
}
