//! `swarm completion` and `swarm man`: generate completion scripts and manual pages from the command tree.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::Context;
use clap_complete::Shell as Completer;
use install::InstalledFile;

use crate::arguments;
use crate::output::{print, print_line};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CompletionShell {
    Bash,
    Zsh,
    Fish,
}

/// Generate the autocompletion script for the specified shell
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm completion bash > /usr/share/bash-completion/completions/swarm
  swarm completion zsh > \"${fpath[1]}/_swarm\"
  swarm completion fish > ~/.config/fish/completions/swarm.fish")]
pub struct CompletionArgs {
    #[arg(value_enum)]
    pub shell: CompletionShell,
}

/// Generate the manual pages
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Example:
  swarm man /usr/local/share/man/man1")]
pub struct ManArgs {
    /// Directory for the manual pages, created if it does not exist
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

pub fn completion(args: CompletionArgs) -> anyhow::Result<()> {
    let shell = match args.shell {
        CompletionShell::Bash => Completer::Bash,
        CompletionShell::Zsh => Completer::Zsh,
        CompletionShell::Fish => Completer::Fish,
    };
    print(&String::from_utf8_lossy(&completion_script(shell)))?;
    Ok(())
}

pub fn man(args: ManArgs) -> anyhow::Result<()> {
    let folder = &args.folder;
    match std::fs::create_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            return Err(error).with_context(|| format!("cannot create {}", folder.display()));
        }
        _ => {}
    }
    for (name, page) in manual_pages()? {
        std::fs::write(folder.join(name), page)
            .with_context(|| format!("cannot write manual pages to {}", folder.display()))?;
    }
    print_line(&format!("Manual pages written to {}.", folder.display()))?;
    Ok(())
}

/// Returns the manual pages and completions of an installation without a package.
pub fn installed_files() -> anyhow::Result<Vec<InstalledFile>> {
    let completions = [
        ("bash-completion/completions/swarm", Completer::Bash),
        ("zsh/site-functions/_swarm", Completer::Zsh),
        ("fish/vendor_completions.d/swarm.fish", Completer::Fish),
    ];
    let completions = completions.map(|(path, shell)| (path.to_owned(), completion_script(shell)));
    let pages = manual_pages()?.into_iter().map(|(name, page)| (format!("man/man1/{name}"), page));
    let file = |(path, text)| InstalledFile::text(format!("/usr/local/share/{path}"), text);
    Ok(pages.chain(completions).map(file).collect())
}

fn completion_script(shell: Completer) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut arguments::tree(), "swarm", &mut script);
    script
}

/// Returns the file name and the content of each page.
fn manual_pages() -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    // Hides the topics of `swarm help`, which are subcommands, so that they get no manual pages of their own.
    let mut program =
        arguments::tree().mut_subcommand("help", |help| help.mut_subcommands(|topic| topic.hide(true)));
    program.build();
    let mut waiting = vec![&program];
    let mut pages = Vec::new();
    while let Some(command) = waiting.pop() {
        waiting.extend(command.get_subcommands().filter(|command| !command.is_hide_set()));
        let page = clap_mangen::Man::new(command.clone());
        let mut text = Vec::new();
        page.render(&mut text)?;
        pages.push((page.get_filename(), text));
    }
    Ok(pages)
}
