//! Runs random projects with the real Docker Compose on one machine and with Swarm on two others, and compares the files
//! that their containers see (G5).

mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;

use anyhow::ensure;
use harness::require;

use self::project::RandomProject;
use crate::table::cluster::{ClusterShape, TableCluster};

/// Each deployment waits some seconds for its tasks.
const PARALLEL_PROJECTS: usize = 5;

#[derive(clap::Args)]
pub struct ComposeOptions {
    /// Number of projects
    #[arg(long, default_value_t = 100)]
    projects: u64,
    /// Seed of the first project
    #[arg(long, default_value_t = 1)]
    first: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ComparisonResult {
    SameFiles,
    /// The user has deleted a file that a container had changed. Swarm has kept it as data.
    KeptWrittenFile,
    /// The user has edited a file that a container had changed.
    RefusedConflict,
    /// A container has changed a single file of which other services have copies.
    RefusedCopiedFile,
    Failed,
}

pub fn run(options: &ComposeOptions, out: &Path) -> anyhow::Result<ExitCode> {
    require::root();
    require::programs(&["dockerd", "containerd", "docker-init", "busybox", "pgrep", "git"]);
    fs::create_dir_all(out)?;
    let cluster = TableCluster::without_kinds(ClusterShape::Workers, &out.join("compose.log"))?;
    cluster.run("set_availability drain 1")?;
    let (seeds, counts) =
        (Mutex::new(options.first..options.first + options.projects), Mutex::new(BTreeMap::new()));
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().expect("no thread panics").next()) {
            let result = compare(&cluster, seed).unwrap_or_else(|error| {
                let project = RandomProject::new(seed);
                println!(
                    "FAILED project {seed}: {error:#}\n{}{}\n",
                    project.compose_file(),
                    project.script()
                );
                ComparisonResult::Failed
            });
            *counts.lock().expect("no thread panics").entry(result).or_insert(0) += 1;
        }
    };
    std::thread::scope(|scope| (0..PARALLEL_PROJECTS).for_each(|_| drop(scope.spawn(work))));
    let counts = counts.into_inner()?;
    println!("{} projects: {counts:?}. The log is in {}.", options.projects, out.display());
    Ok(if counts.contains_key(&ComparisonResult::Failed) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn compare(cluster: &TableCluster, seed: u64) -> anyhow::Result<ComparisonResult> {
    let (project, name) = (RandomProject::new(seed), format!("p{seed}"));
    let folder = cluster.project().join(&name);
    let files_with = |tool: &str| -> anyhow::Result<BTreeSet<String>> {
        fs::create_dir_all(folder.join(tool))?;
        fs::write(folder.join(tool).join("compose.yaml"), project.compose_file())?;
        fs::write(folder.join("steps"), [include_str!("steps.sh"), &project.script()].concat())?;
        cluster.run(&format!("cd {name}/{tool}; NAME={name} TOOL={tool}; . ../steps"))?;
        Ok(fs::read_to_string(folder.join(format!("{tool}.files")))?.lines().map(Into::into).collect())
    };
    let (expected, found, contested) =
        (files_with("compose")?, files_with("swarm"), project.contested_files());
    let Ok(found) = found else {
        let output = fs::read_to_string(folder.join("swarm.output"))?;
        if project.writes_mounted_file() && output.contains("have their own copy") {
            return Ok(ComparisonResult::RefusedCopiedFile);
        }
        let is_conflict = ["both a task and the project", "that a task has changed"]
            .iter()
            .any(|text| output.contains(text));
        ensure!(is_conflict && !contested.is_empty(), "{output}");
        return Ok(ComparisonResult::RefusedConflict);
    };
    // A line consists of the service, the path and the content. Containers write the name of their service.
    let is_kept = |line: &String| contested.iter().any(|path| line.contains(&format!(" {path}:s")));
    ensure!(
        expected.is_subset(&found) && found.difference(&expected).all(is_kept),
        "Compose: {expected:?}, Swarm: {found:?}"
    );
    Ok(if found == expected { ComparisonResult::SameFiles } else { ComparisonResult::KeptWrittenFile })
}
