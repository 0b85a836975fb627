//! Reads the commit of a project, and which of its files Git tracks. A project does not need Git.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use model::object::release::GitCommit;

/// Files that only exist because Git cannot store an empty folder.
pub const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The part of a Git repository that contains a project.
pub struct GitCheckout {
    folder: PathBuf,
    /// Absolute paths of files and submodules.
    tracked: BTreeSet<PathBuf>,
}

impl GitCheckout {
    /// Returns `None` if Git tracks no file of the folder. Fails if Git cannot read the repository, because all untracked
    /// files would then count as code.
    pub fn open(folder: &Path) -> anyhow::Result<Option<Self>> {
        let tracked = match list_files(folder, &[]) {
            Err(_) if !folder.ancestors().any(|parent| parent.join(".git").exists()) => return Ok(None),
            listed => listed
                .with_context(|| format!("cannot list the files that Git tracks in {}", folder.display()))?,
        };
        Ok((!tracked.is_empty()).then(|| Self { folder: folder.into(), tracked }))
    }

    pub fn commit(&self) -> Option<GitCommit> {
        let last = git(&self.folder, &["log", "-1", "--no-show-signature", "--format=%H %s"]).ok()?;
        let (hash, title) = last.split_once(' ')?;
        // The context of a build can be outside of the project's folder, so the whole repository counts.
        let status = git(&self.folder, &["status", "--porcelain", "--untracked-files=normal"]).ok()?;
        Some(GitCommit {
            hash: hash.into(),
            title: title.trim().into(),
            has_uncommitted_changes: !status.is_empty(),
        })
    }

    /// Returns `true` if the commit is not in the history of the checkout. A shallow clone, as in CI, cannot tell.
    pub fn lacks(&self, commit: &GitCommit) -> bool {
        let run = |arguments: &[&str]| git(&self.folder, arguments);
        commit.hash.bytes().all(|digit| digit.is_ascii_hexdigit())
            && run(&["merge-base", "--is-ancestor", &commit.hash, "HEAD"]).is_err()
            && run(&["rev-parse", "--is-shallow-repository"]).is_ok_and(|answer| answer.trim() == "false")
    }

    /// Returns `true` for a tracked file, a folder that contains one, and the content of a submodule.
    pub fn tracks(&self, path: &Path) -> bool {
        let next = self.tracked.range(path.to_owned()..).next();
        next.is_some_and(|next| next.starts_with(path))
            || path.ancestors().any(|parent| self.tracked.contains(parent))
    }

    /// Returns `true` if Git ignores all files of a folder. An untracked folder that Git cannot read counts as ignored: it
    /// often belongs to the user of a local database.
    pub fn ignores(&self, folder: &Path) -> bool {
        !self.tracks(folder)
            && list_files(folder, &["--cached", "--others", "--exclude-standard"])
                .unwrap_or_default()
                .is_empty()
    }
}

/// Returns the name of the user according to Git, or else the login name.
pub fn person(folder: &Path) -> String {
    let login = || ["SUDO_USER", "USER", "USERNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    git(folder, &["config", "user.name"]).ok().or_else(login).unwrap_or_default().trim().into()
}

fn list_files(folder: &Path, options: &[&str]) -> anyhow::Result<BTreeSet<PathBuf>> {
    let listed = git(folder, &[&["ls-files", "-z"], options].concat())?;
    let files = listed.split_terminator('\0').map(|name| folder.join(name));
    Ok(files.filter(|file| !PLACEHOLDERS.iter().any(|name| file.ends_with(name))).collect())
}

/// The settings of a repository could name a program that watches files, which a deployment must not start.
fn git(folder: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("git");
    command.current_dir(folder).args(["--no-optional-locks", "-c", "core.fsmonitor="]).args(arguments);
    let output = command.stdin(Stdio::null()).output().context("cannot run git")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkout_that_is_behind_lacks_the_newer_commit() {
        let project = tempfile::tempdir().unwrap();
        let run = |line: &str| git(project.path(), &Vec::from_iter(line.split(' '))).unwrap();
        std::fs::write(project.path().join("compose.yaml"), "").unwrap();
        run("init");
        run("add .");
        let checkout = GitCheckout::open(project.path()).unwrap().unwrap();
        let [old, new] = ["old", "new"].map(|title| {
            run(&format!(
                "-c user.name=a -c user.email=a@example.com commit --allow-empty --no-gpg-sign -m {title}"
            ));
            checkout.commit().unwrap()
        });
        assert!(!checkout.lacks(&old) && !checkout.lacks(&new));
        run("reset HEAD~");
        assert!(!checkout.lacks(&old) && checkout.lacks(&new));
    }

    #[test]
    fn unreadable_repository_is_an_error() {
        let project = tempfile::tempdir().unwrap();
        assert!(GitCheckout::open(project.path()).unwrap().is_none());
        git(project.path(), &["init"]).unwrap();
        std::fs::write(project.path().join(".git/index"), "damaged").unwrap();
        assert!(GitCheckout::open(project.path()).is_err());
    }
}
