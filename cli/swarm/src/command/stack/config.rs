//! `swarm stack config`: prints the resolved Compose file of a stack. It does not connect to a daemon.

use std::fmt::Display;

use model::object::AccessRole;

use super::changes::Remarks;
use super::files::FileFlags;
use super::{grant, project};
use crate::output::{note, print};
use crate::stack::{self, ConvertedStack};

/// Print the resolved Compose file
///
/// Merges the files, replaces variables, and resolves `extends`, `include` and profiles. Reports everything in the
/// files that Swarm does not support, with the position and an alternative. Fails if a deployment would refuse the files.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack config
  swarm stack config -c compose.yaml -c compose.prod.yaml --strict
  swarm stack config | docker stack deploy -c - shop")]
pub struct Args {
    #[command(flatten)]
    pub files: FileFlags,

    /// Keep variables and environment files as they are
    #[arg(long, alias = "no-interpolate")]
    pub skip_interpolation: bool,
}

pub async fn run(args: Args) -> anyhow::Result<()> {
    let warn = |warning: &dyn Display| note(&format!("warning: {warning}"));
    let loaded = if args.skip_interpolation {
        let loaded = args.files.load(false)?;
        loaded.warnings.iter().for_each(|warning| warn(warning));
        loaded
    } else {
        let (loaded, name, ConvertedStack { mut request, project, warnings, .. }) =
            args.files.load_and_convert(None)?;
        warnings.iter().for_each(|warning| warn(warning));
        grant::apply(&mut request.services, Some(AccessRole::Viewer))?;
        let mut remarks = Remarks::default();
        project::add_files(None, &name, project, &mut request, false, &mut remarks).await?;
        remarks.print_warnings();
        // The checks of a deployment are part of the daemon, which is only compiled for Linux.
        #[cfg(target_os = "linux")]
        daemon::check_stack(&name, request, model::time::Clock::now(&system::clock::SystemClock))?;
        loaded
    };
    print(&stack::to_yaml(&loaded.file, !args.skip_interpolation))?;
    Ok(())
}
