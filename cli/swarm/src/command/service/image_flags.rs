//! Options for access to the registry of a service's image.

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Image")]
pub struct ImageFlags {
    /// Send registry authentication details to swarm agents
    #[arg(long)]
    pub with_registry_auth: bool,

    /// Do not query the registry to resolve image digest and supported platforms
    #[arg(long)]
    pub no_resolve_image: bool,
}

impl ImageFlags {
    /// Returns `true` if the command must request the digest of `image` from its registry. `image` is empty for a
    /// process.
    pub fn resolves(&self, image: &str) -> bool {
        !self.no_resolve_image && !image.is_empty()
    }
}
