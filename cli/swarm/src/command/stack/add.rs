//! `swarm stack add`: writes a ready-made service into the project. Its files are in `cli/swarm/recipes`.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use model::random::SystemRandom;

use super::files::FileFlags;
use crate::command::secret_and_config::data::Alphabet;
use crate::output::note;
use crate::stack::{FILE_NAMES, YamlMap, parse_yaml};

/// The placeholder for the name of the service in the files of a recipe.
const PLACEHOLDER: &str = "__NAME__";
const PASSWORD_CHARS: u32 = 32;
/// The name is part of hostnames and of the names of other objects.
const NAME_CHARS_MAX: usize = 24;

const POSTGRES_FILES: &[(&str, &str)] = &[
    (".gitignore", "/secrets/\n"),
    (".dockerignore", "secrets\ncompose.yaml\n"),
    ("compose.yaml", include_str!("../../../recipes/postgres/compose.yaml")),
    ("Dockerfile", include_str!("../../../recipes/postgres/Dockerfile")),
    ("patroni.yml", include_str!("../../../recipes/postgres/patroni.yml")),
    ("initdb.d/README", include_str!("../../../recipes/postgres/initdb.d/README")),
    ("member/start.py", include_str!("../../../recipes/postgres/member/start.py")),
    ("member/database.py", include_str!("../../../recipes/postgres/member/database.py")),
    ("member/election.py", include_str!("../../../recipes/postgres/member/election.py")),
    ("member/peers.py", include_str!("../../../recipes/postgres/member/peers.py")),
    ("member/watch.py", include_str!("../../../recipes/postgres/member/watch.py")),
    ("member/load.sh", include_str!("../../../recipes/postgres/member/load.sh")),
];
const POSTGRES_SECRETS: [&str; 2] = ["secrets/password", "secrets/member-key"];

/// Add a replicated database to the project
///
/// Writes a new folder with a Compose file, a Dockerfile, settings and generated passwords, and includes it in the Compose file
/// of the current directory. The database needs three nodes, and survives the loss of any one of them. The cluster only
/// changes with the next deployment. See `swarm help databases`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack add postgres
  swarm stack add postgres orders")]
pub struct Args {
    /// Database to add
    #[arg(value_parser = ["postgres"])]
    pub recipe: String,

    /// Name of the service and of its folder
    #[arg(default_value = "db", value_parser = parse_name)]
    pub name: String,
}

fn parse_name(text: &str) -> anyhow::Result<String> {
    let is_valid = text.len() <= NAME_CHARS_MAX
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'));
    ensure!(is_valid, "use up to {NAME_CHARS_MAX} small letters, digits and '-', and begin with a letter");
    Ok(text.into())
}

pub fn run(Args { recipe, name }: &Args) -> anyhow::Result<()> {
    let main = FILE_NAMES.into_iter().find(|file| Path::new(file).exists());
    let project =
        main.map(|main| load_project().or_else(|error| read_alone(main).ok_or(error))).transpose()?;
    let folder = Path::new(name);
    if let Some(used) = project
        .and_then(|project| used_name(&project, name))
        .or(folder.exists().then(|| format!("the folder {name}")))
    {
        bail!(
            "cannot add {recipe} as {name}: the project already has {used}. Choose another name: `swarm stack add {recipe} NAME`"
        );
    }
    fs::create_dir(folder).with_context(|| format!("cannot create the folder {name}"))?;
    if let Err(error) = write_files(folder, name) {
        let _ = fs::remove_dir_all(folder); // the first error is more important
        return Err(error);
    }
    note(&format!(
        "Created the folder {name}. Git ignores its passwords in {name}/secrets: keep a copy of them."
    ));
    let main = main.unwrap_or(FILE_NAMES[0]);
    if include(main, name).is_err() {
        note(&format!("Add {name}/compose.yaml to the list `include` in {main}."));
    }
    note(&format!(
        "Set the names of the database and of its user in {name}/compose.yaml. Give this to each service that connects:\n\n    \
         environment: {{PGHOST: {name}, PGUSER: postgres, PGDATABASE: app}}\n    \
         secrets: [{{source: {name}-password, target: \"env:PGPASSWORD\"}}]\n\n\
         Then run `swarm stack deploy --build`. The database needs three nodes."
    ));
    Ok(())
}

fn load_project() -> anyhow::Result<YamlMap> {
    Ok(FileFlags { profiles: vec!["*".into()], ..FileFlags::default() }.load(false)?.file)
}

/// A project that already refers to the new service or to its password cannot be loaded yet.
fn read_alone(main: &str) -> Option<YamlMap> {
    parse_yaml(0, &fs::read_to_string(main).ok()?).ok()?.as_map().cloned()
}

/// The main file would silently override an included object with the same name.
fn used_name(project: &YamlMap, name: &str) -> Option<String> {
    let objects = [("service", ""), ("volume", "-data"), ("secret", "-password"), ("secret", "-member-key")];
    objects.into_iter().find_map(|(kind, suffix)| {
        project.get(&format!("{kind}s"))?.get(&format!("{name}{suffix}"))?;
        Some(format!("the {kind} {name}{suffix}"))
    })
}

fn write_files(folder: &Path, name: &str) -> anyhow::Result<()> {
    for (path, text) in POSTGRES_FILES {
        create_file(&folder.join(path), text.replace(PLACEHOLDER, name).as_bytes(), 0o666)?;
    }
    let alphabet: Alphabet = "alnum".parse()?;
    for path in POSTGRES_SECRETS {
        create_file(
            &folder.join(path),
            alphabet.generate(PASSWORD_CHARS, &mut SystemRandom).reveal(),
            0o600,
        )?;
    }
    Ok(())
}

fn create_file(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    let create = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?.write_all(content)
    };
    create().with_context(|| format!("cannot write {}", path.display()))
}

/// Appends an `include` to the main file. Rewriting the file would lose its comments, so an existing list is left to the user.
fn include(main: &str, name: &str) -> anyhow::Result<()> {
    let line = format!("include: [{name}/compose.yaml]\n");
    if !Path::new(main).exists() {
        return Ok(fs::write(main, line)?);
    }
    let before = fs::read_to_string(main)?;
    ensure!(!before.lines().any(|line| line.starts_with("include:")), "the file has a list already");
    let separator = if before.ends_with('\n') { "" } else { "\n" };
    fs::write(main, format!("{before}{separator}{line}"))?;
    // Appending a line does not work for every file, such as one in JSON.
    if !load_project().is_ok_and(|project| used_name(&project, name).is_some()) {
        fs::write(main, before)?;
        bail!("the line has no effect");
    }
    Ok(())
}
