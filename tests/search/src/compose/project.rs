//! Generates a small project: its files, the mounts of its services, what their containers write, and the user's edits.

use std::collections::BTreeSet;

use model::object::mount_groups::paths_overlap;
use model::random::{Random, SeededRandom};

const FILES: [&str; 6] = ["a/f", "a/g", "a/b/f", "c/f", "c/g", "top.ini"];
/// The project does not have the folder `data`.
const SOURCES: [&str; 9] = ["a", "a", "a", "a/b", "c", "c", "data", "a/f", "top.ini"];

pub struct RandomProject {
    /// The mounted paths of each service, with `true` if they are writable.
    services: Vec<Vec<(&'static str, bool)>>,
    has_git: bool,
    writes: Vec<ContainerWrite>,
    /// Paths with the command that changes them.
    edits: Vec<(String, &'static str)>,
}

struct ContainerWrite {
    service: usize,
    path: String,
}

impl RandomProject {
    pub fn new(seed: u64) -> Self {
        let mut random = SeededRandom::new(seed, "project");
        let mut below = |limit: usize| (random.next_u64() % limit as u64) as usize;
        let mut services: Vec<Vec<(&str, bool)>> = vec![Vec::new(); 2 + below(3) / 2];
        let mut writes = Vec::new();
        for (service, mounts) in services.iter_mut().enumerate() {
            for _ in 0..2 {
                let (source, is_writable) = (SOURCES[below(SOURCES.len())], below(3) > 0);
                // G5 only concerns different services.
                if mounts.iter().any(|(other, _)| paths_overlap(other, source)) {
                    continue;
                }
                mounts.push((source, is_writable));
                let path = if FILES.contains(&source) {
                    (below(3) == 0).then(|| source.into())
                } else {
                    Some(format!("{source}/{}", ["new", "new", "other", "f", "g"][below(5)]))
                };
                writes.extend(
                    path.filter(|_| is_writable && below(3) > 0).map(|path| ContainerWrite { service, path }),
                );
            }
        }
        let edit = |_| match below(5) {
            0 => (format!("{}/added", ["a", "a/b", "c"][below(3)]), "echo added >"),
            1 => (["a/g", "c/g"][below(2)].into(), "rm -f"),
            _ => (FILES[below(FILES.len())].into(), "echo edited >"),
        };
        Self { edits: (0..3).map(edit).collect(), services, has_git: below(3) > 0, writes }
    }

    pub fn compose_file(&self) -> String {
        let service = |(index, mounts): (usize, &Vec<(&str, bool)>)| {
            let mount = |(source, is_writable): &(&str, bool)| {
                format!("./{source}:/m/{source}{}", if *is_writable { "" } else { ":ro" })
            };
            let volumes = Vec::from_iter(mounts.iter().map(mount));
            format!(
                "  s{index}: {{image: app, command: sleep 999, stop_signal: SIGKILL, network_mode: none, volumes: {volumes:?}}}\n"
            )
        };
        format!("services:\n{}", String::from_iter(self.services.iter().enumerate().map(service)))
    }

    /// Returns the steps, with the functions of `steps.sh`.
    pub fn script(&self) -> String {
        let track = if self.has_git { "git init -q && git add" } else { "true" };
        let mut lines = vec![format!("create {}", FILES.join(" ")), format!("{track} ."), "up".into()];
        lines.extend(self.writes.iter().map(|ContainerWrite { service, path }| {
            format!("inside s{service} 'echo s{service} >/m/{path}'")
        }));
        lines.extend(self.writes_mounted_file().then(|| "wait_for_reports".into()));
        lines.extend(self.edits.iter().map(|(path, command)| format!("{command} {path}")));
        lines.extend([format!("{track} ."), "up".into()]);
        lines.extend((0..self.services.len()).map(|service| format!("record_files s{service}")));
        lines.join("\n")
    }

    /// Returns the files that both a container and the user have changed. With Compose, the edit destroys the write.
    pub fn contested_files(&self) -> BTreeSet<&str> {
        let is_edited = |path: &&str| self.edits.iter().any(|(edited, _)| edited == path);
        self.writes.iter().map(|write| write.path.as_str()).filter(is_edited).collect()
    }

    /// Returns `true` if a container changes a file that a service mounts without its folder.
    pub fn writes_mounted_file(&self) -> bool {
        self.writes
            .iter()
            .any(|write| self.services.iter().flatten().any(|(source, _)| *source == write.path))
    }
}
