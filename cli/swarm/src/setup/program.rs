//! Copies the program to the machines that lack it: this program if it fits, and otherwise a verified release.

use std::collections::BTreeMap;

use anyhow::Context;
use bytes::Bytes;
use install::Version;
use install::layout::{self, InstallMethod, SETUP_PROGRAM};

use super::{CheckedServer, SetupProgress};
use crate::releases::Releases;

struct ProgramSource {
    content: Bytes,
    /// Shell command that reads `content` from standard input, and writes the `swarm` binary to standard output.
    unpack: &'static str,
}

pub async fn copy(
    machines: &[CheckedServer],
    version: &Version,
    progress: &SetupProgress,
) -> anyhow::Result<()> {
    let lacking = || machines.iter().filter(|machine| machine.server.installed_program.is_none());
    let mut sources = BTreeMap::new();
    for architecture in lacking().map(|machine| &machine.server.architecture) {
        if !sources.contains_key(architecture) {
            let source = source(version, architecture).await;
            sources.insert(
                architecture,
                source.with_context(|| format!("cannot get Swarm {version} for {architecture}"))?,
            );
        }
    }
    let copy = async |machine: &CheckedServer| {
        let ProgramSource { content, unpack } = &sources[&machine.server.architecture];
        let script =
            format!("rm -f {SETUP_PROGRAM}; umask 077; {unpack} >{SETUP_PROGRAM}; chmod u+x {SETUP_PROGRAM}");
        machine.server.run(&script, content).await.context("cannot copy the program")
    };
    progress.on_all(lacking(), "copying the program", copy).await.map(drop)
}

async fn source(version: &Version, architecture: &str) -> anyhow::Result<ProgramSource> {
    if cfg!(target_os = "linux") && architecture == std::env::consts::ARCH && *version == install::version() {
        return Ok(ProgramSource { content: layout::own_program()?.into(), unpack: "cat" });
    }
    let suffix = InstallMethod::Archive.file_suffix(architecture);
    Ok(ProgramSource {
        content: Releases::fetch().await?.file(version, &suffix).await?,
        unpack: "tar -xzOf - swarm",
    })
}
