//! Offers the context `swarm` to the `docker` command of root and of the user of `sudo`. The engine's own socket, and the
//! current context, stay unchanged. Docker only stores contexts for single users, so its own command writes the files.

use std::path::{Path, PathBuf};

use nix::unistd::User;

use crate::layout::RECORDS;
use crate::machine;

pub const NAME: &str = "swarm";
const ENDPOINT: &str = "host=unix:///run/swarm/swarm.sock";
/// Folders that the `docker` command creates for a context, from the inside out.
const FOLDERS: [&str; 3] = [".docker/contexts/meta", ".docker/contexts", ".docker"];

/// Creates the context for the users who have none with this name. Returns `true` if it has created one.
pub fn create() -> anyhow::Result<bool> {
    system::disk::create_private_dir(Path::new(RECORDS))?;
    let mut users = machine::read_lines(&record())?;
    let known = users.len();
    for user in ["root".to_owned()].into_iter().chain(std::env::var("SUDO_USER")) {
        let create = ["context", "create", NAME, "--description", "Swarm cluster", "--docker", ENDPOINT];
        if !users.contains(&user) && docker_of(&user, &create).is_some() {
            users.push(user);
            machine::replace_file(&record(), users.join("\n").as_bytes(), 0o600)?;
        }
    }
    Ok(users.len() > known)
}

/// Removes the contexts that `create` has created. A user who has selected the context returns to the default one.
pub fn remove() -> anyhow::Result<()> {
    for user in machine::read_lines(&record())? {
        // The user may have removed the context or Docker, so errors are ignored.
        if let Some(home) = docker_of(&user, &["context", "rm", "--force", NAME]) {
            let empty = FOLDERS.map(|folder| home.join(folder).to_string_lossy().into_owned());
            let _ = machine::run(&["runuser", "-u", &user, "--", "rmdir", &empty[0], &empty[1], &empty[2]]);
        }
    }
    machine::remove(&record())
}

/// Runs `docker` as a user. Returns the user's home folder if the command has succeeded.
fn docker_of(user: &str, arguments: &[&str]) -> Option<PathBuf> {
    let home = User::from_name(user).ok()??.dir;
    let config = home.join(".docker");
    let docker = ["runuser", "-u", user, "--", "docker", "--config", config.to_str()?];
    machine::run(&[&docker, arguments].concat()).ok().map(|_| home)
}

fn record() -> PathBuf {
    Path::new(RECORDS).join("docker-contexts")
}
