//! Reads the Compose files of a command, and determines the name of the stack.

use std::io::{ErrorKind, Read, stdin};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};

use crate::exit::{CommandFailure, ExitReason};
use crate::stack::{self, ConvertedStack, LoadedStack, StackRequest, Variables};

/// Maximum number of bytes that are read from a file. The loader and the cluster have lower limits, so a file that is
/// too large is rejected with their error messages.
const FILE_BYTES_READ_MAX: u64 = 2 * 1024 * 1024;
const STDIN: &str = "-";
/// Variable that determines the name of the stack, as in Docker Compose.
const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// Options that select the Compose files of a stack.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct FileFlags {
    /// Compose file, or - for STDIN. Later files override earlier ones [default: compose.yaml and
    /// compose.override.yaml, or their other standard names]
    #[arg(short = 'c', visible_short_alias = 'f', long = "compose-file", value_name = "FILE")]
    pub files: Vec<PathBuf>,

    /// File with variables, instead of .env
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,

    /// Profile to activate, or * for all [env: COMPOSE_PROFILES]
    #[arg(long = "profile", value_name = "PROFILE")]
    pub profiles: Vec<String>,

    /// Treat warnings as errors
    #[arg(long)]
    pub strict: bool,
}

impl FileFlags {
    /// Loads the Compose files and converts them to the request that deploys them. Also returns the name of the stack:
    /// `name`, or else the name from the files or the current directory.
    pub fn convert(&self, name: Option<String>) -> anyhow::Result<(String, ConvertedStack)> {
        self.load_and_convert(name).map(|(_, name, converted)| (name, converted))
    }

    /// Like `convert`, but also returns the loaded files.
    pub fn load_and_convert(
        &self,
        name: Option<String>,
    ) -> anyhow::Result<(LoadedStack, String, ConvertedStack)> {
        let input = StackInput::open(self, name.as_deref())?;
        let mut loaded = input.load(self, true)?;
        let name = name.unwrap_or_else(|| name_of(&loaded));
        let mut converted = stack::to_request(&loaded, &name, &|path| input.read(path))?;
        converted.warnings.splice(0..0, loaded.warnings.drain(..));
        Ok((loaded, name, converted))
    }

    /// Loads the Compose files with the same variables as `convert` for the stack `name`.
    pub fn load_as(&self, name: &str) -> anyhow::Result<LoadedStack> {
        StackInput::open(self, Some(name))?.load(self, true)
    }

    pub fn load(&self, interpolate: bool) -> anyhow::Result<LoadedStack> {
        StackInput::open(self, None)?.load(self, interpolate)
    }
}

/// Returns the stack that the user has specified, or the stack of the Compose file in the current directory.
pub fn stack_name(given: Option<String>) -> anyhow::Result<String> {
    if let Some(name) = given {
        return Ok(name);
    }
    match FileFlags::default().load(true) {
        Ok(loaded) => Ok(name_of(&loaded)),
        Err(error) => {
            let text =
                format!("no stack name: pass STACK, or correct the Compose file of this directory\n{error}");
            Err(CommandFailure::new(ExitReason::Usage, text).into())
        }
    }
}

/// Returns the name in the cluster, such as `shop_web`, if the Compose file of the current directory has the service `key`.
pub fn service_of_project(key: &str) -> Option<String> {
    let loaded = FileFlags { profiles: vec!["*".into()], ..FileFlags::default() }.load(true).ok()?;
    loaded.file.get("services")?.get(key)?;
    Some(format!("{}_{}", name_of(&loaded), stack::service_key(key)))
}

/// Returns the name of a loaded stack. The loader always sets a name.
fn name_of(loaded: &LoadedStack) -> String {
    loaded.file.get("name").and_then(|name| name.as_text()).unwrap_or_default().to_owned()
}

/// Inputs in addition to the Compose files: the current directory, the environment variables and standard input.
struct StackInput {
    folder: PathBuf,
    environment: Variables,
    /// Content of standard input, if the user has specified `-` as a Compose file. The content is needed several times,
    /// but standard input can only be read once.
    stdin: Option<Vec<u8>>,
}

impl StackInput {
    fn open(flags: &FileFlags, name: Option<&str>) -> anyhow::Result<Self> {
        let variables = std::env::vars_os();
        let mut environment: Variables = variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        if let Some(name) = name {
            environment.insert(NAME_VARIABLE.into(), project_name(name));
        }
        let reads_stdin = flags.files.iter().any(|file| file == Path::new(STDIN));
        Ok(Self {
            folder: std::env::current_dir().context("cannot read the current directory")?,
            environment,
            stdin: reads_stdin
                .then(|| read_all(&mut stdin().lock()))
                .transpose()
                .context("cannot read STDIN")?,
        })
    }

    fn load(&self, flags: &FileFlags, interpolate: bool) -> anyhow::Result<LoadedStack> {
        let read = |path: &Path| match self.read(path)? {
            Some(content) => {
                String::from_utf8(content).map(Some).map_err(|_| anyhow!("the file is not UTF-8 text"))
            }
            None => Ok(None),
        };
        Ok(stack::load(&StackRequest {
            folder: &self.folder,
            files: &flags.files,
            env_files: &flags.env_files,
            profiles: &flags.profiles,
            environment: &self.environment,
            interpolate,
            strict: flags.strict,
            read: &read,
        })?)
    }

    /// Returns the content of a file, or `None` if it does not exist.
    fn read(&self, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        if path == Path::new(STDIN) {
            return Ok(self.stdin.clone());
        }
        if is_named_pipe(path) {
            bail!("the file is a named pipe, and reading it could block forever. Use a regular file");
        }
        match std::fs::File::open(path).and_then(|mut file| read_all(&mut file)) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns `true` if the path is a pipe in a folder. Other pipes are already open, for example `/dev/stdin` and the result
/// of `<(command)` in a shell. They always have a writer.
fn is_named_pipe(path: &Path) -> bool {
    let is_open = ["/dev", "/proc"].iter().any(|folder| path.starts_with(folder));
    !is_open && std::fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo())
}

fn read_all(source: &mut dyn Read) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    source.take(FILE_BYTES_READ_MAX).read_to_end(&mut content)?;
    Ok(content)
}

/// Converts the name of a stack to a valid name for Docker Compose, which permits fewer characters than `docker stack`:
/// for example, no capital letters.
fn project_name(stack: &str) -> String {
    let name = stack.to_lowercase();
    let name = name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    name.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_name_becomes_a_valid_project_name() {
        #[rustfmt::skip]
        let cases = [("shop", "shop"), ("My.Shop-2", "myshop-2"), ("_a_b", "a_b"), ("-", "")];
        for (stack, expected) in cases {
            assert_eq!(project_name(stack), expected, "{stack}");
        }
    }

    #[test]
    fn options_c_and_f_select_files_in_their_order() {
        use clap::{Args, FromArgMatches};
        let command = FileFlags::augment_args(clap::Command::new("deploy"));
        let matches = command.get_matches_from(["deploy", "-f", "a", "-c", "b", "-f", "c"]);
        let flags = FileFlags::from_arg_matches(&matches).expect("valid options");
        assert_eq!(flags.files, ["a", "b", "c"].map(PathBuf::from));
    }

    #[test]
    fn named_pipes_are_rejected_instead_of_waiting_for_a_writer() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let made = std::process::Command::new("mkfifo").arg(folder.path().join("pipe")).status();
        assert!(made.expect("mkfifo is installed").success());
        let service = "services:\n  web:\n    image: nginx\n";
        let uses = |name: &str, text: String| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("write the file");
            path
        };
        for file in [
            folder.path().join("pipe"),
            uses("env.yaml", format!("{service}    env_file: pipe\n")),
            uses("secret.yaml", format!("{service}secrets:\n  s:\n    file: pipe\n")),
            uses("config.yaml", format!("{service}configs:\n  c:\n    file: pipe\n")),
        ] {
            let flags = FileFlags { files: vec![file.clone()], ..FileFlags::default() };
            let error = flags.convert(Some("shop".into())).err().expect("a pipe").to_string();
            assert!(error.contains("named pipe"), "{}: {error}", file.display());
        }
    }

    #[test]
    fn argument_precedes_the_name_in_the_file() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let path = folder.path().join("compose.yaml");
        std::fs::write(&path, "name: shop\nservices:\n  web:\n    image: nginx\n").expect("write the file");
        let flags = FileFlags { files: vec![path], ..FileFlags::default() };
        for (given, stack) in [(None, "shop"), (Some("Test"), "Test")] {
            let (name, converted) = flags.convert(given.map(str::to_owned)).expect("a valid file");
            assert_eq!(name, stack);
            assert_eq!(converted.request.services[0].spec.name, format!("{stack}_web"));
        }
    }
}
