//! Loads Compose files: the Compose Specification, and Docker's files for stacks (version 3).
//!
//! This folder is pure. The caller reads the files (`StackRequest::read`). Each file passes these steps:
//!
//! 1. `yaml` parses the file into `yaml_node`, with positions.
//! 2. `interpolate` replaces variables, also with the values of `.env` (`env_file`).
//! 3. `normalize` converts all short forms (`short_form`) by the table in `keys`.
//! 4. `load` resolves `extends` and `include`, and merges the files (`merge`).
//! 5. `resolve` selects the active profiles, and `load` reads the environment files of services. `volumes_from` copies mounts.
//! 6. `check` reports what Swarm does not support, with the position in the file (`problem`).
//!
//! `print` writes the result as YAML, and `convert` converts it to the request that deploys the stack. `project` then
//! replaces the bind mounts of this request with project files and data volumes, according to earlier deployments
//! (`deployed`) and to the paths that services share (`sharing`, `generated`).

mod check;
mod convert;
mod deployed;
mod env_file;
mod external;
mod generated;
mod interpolate;
mod keys;
mod load;
mod merge;
mod normalize;
mod print;
mod problem;
mod project;
mod resolve;
mod sharing;
mod short_form;
#[cfg(test)]
mod tests;
mod volumes_from;
mod yaml;
mod yaml_node;

use std::path::{Path, PathBuf};

pub use convert::{ConvertedStack, ImageBuild, service_key, to_request};
pub use deployed::DeployedStack;
pub use external::ExternalObjects;
pub use interpolate::Variables;
pub use load::FILE_NAMES;
pub use print::to_yaml;
pub use project::{LocalContent, PathVolume, Project, ProjectPath};
pub use sharing::ChosenPath;
pub use yaml::parse as parse_yaml;
pub use yaml_node::YamlMap;

use load::Loader;
use problem::Problems;
use yaml_node::YamlNode;

/// Parameters for loading the Compose files of a stack.
pub struct StackRequest<'a> {
    /// Absolute path of the current directory.
    pub folder: &'a Path,
    /// Compose files, or none to search the current directory.
    pub files: &'a [PathBuf],
    /// Files to read instead of `.env`.
    pub env_files: &'a [PathBuf],
    /// Active profiles, in addition to those in `COMPOSE_PROFILES`.
    pub profiles: &'a [String],
    /// Environment of the command. Its variables take precedence over those in `.env`.
    pub environment: &'a Variables,
    /// If `false`, variables such as `${TAG}` are not replaced.
    pub interpolate: bool,
    /// Treats warnings as errors.
    pub strict: bool,
    /// Returns the content of a file, or `None` if it does not exist. The path `-` is standard input.
    pub read: &'a dyn Fn(&Path) -> anyhow::Result<Option<String>>,
}

/// A stack whose variables, files and profiles have been resolved.
#[derive(Debug)]
pub struct LoadedStack {
    /// The merged Compose file, with all values in their long form. `name` is the name of the stack.
    pub file: YamlMap,
    pub warnings: Vec<String>,
    /// Folder of the project.
    folder: PathBuf,
    /// The environment together with the variables of `.env`.
    variables: Variables,
    /// The files that were read. Later steps quote their lines in messages.
    sources: Problems,
    strict: bool,
}

/// Why a stack could not be loaded: all errors in all files.
#[derive(Debug, thiserror::Error)]
#[error("{}", messages.join("\n"))]
pub struct StackFileError {
    pub messages: Vec<String>,
}

pub fn load(request: &StackRequest) -> Result<LoadedStack, StackFileError> {
    let mut loader = Loader::new(request);
    let file = loader.load();
    let warnings = loader.problems.result(request.strict)?;
    // The default value is never used. If `load` returns `None`, it has also reported an error, which the line above
    // has returned.
    let file = file.unwrap_or_default();
    let Loader { problems, variables, folder, .. } = loader;
    Ok(LoadedStack {
        file,
        warnings,
        folder,
        variables,
        sources: problems.into_sources(),
        strict: request.strict,
    })
}

/// Returns the names and values of all objects in the top-level section `kind`, for example in `services`.
fn members<'a>(file: &'a YamlMap, kind: &str) -> impl Iterator<Item = (&'a String, &'a YamlNode)> + use<'a> {
    file.get(kind).and_then(YamlNode::as_map).into_iter().flatten()
}
