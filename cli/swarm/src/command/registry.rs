//! `swarm registry`: manages the cluster's credentials for image registries.

use std::io::{self, IsTerminal};

use clap::Subcommand;
use model::engine_api::registry::{RegistryLoginRequest, RegistryLoginResult, RegistrySummary};
use model::object::registry::{DOCKER_HUB, parse_registry};
use serde_json::{Value, json};

use crate::client::{ApiClient, escape};
use crate::exit::CommandFailure;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print, print_line};
use crate::prompt;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Login(LoginArgs),
    Logout(LogoutArgs),
    /// List the registries for which the cluster has credentials
    #[command(visible_alias = "list")]
    Ls(ListRegistriesArgs),
}

/// Store the credentials for a registry in the cluster
///
/// All services use them to pull images from this registry, in preference to the credentials that a service was created
/// with. Only nodes that have to pull an image receive them. A new login replaces the credentials without changing or
/// restarting any service.
///
/// Stacks of operators can use the registry after `swarm stack share STACK registry=HOST`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm registry login -u alice
  pass show registry | swarm registry login -u deploy --password-stdin registry.example.com:5000")]
pub struct LoginArgs {
    /// Host of the registry [default: Docker Hub]
    #[arg(value_name = "HOST", default_value = "", hide_default_value = true)]
    pub registry: String,

    /// Username
    #[arg(short, long, value_name = "USER")]
    pub username: Option<String>,

    /// Take the password from stdin
    #[arg(long, requires = "username")]
    pub password_stdin: bool,
}

/// Remove the credentials for a registry from the cluster
///
/// Services that were created with their own credentials use these again.
#[derive(Clone, Debug, clap::Args)]
pub struct LogoutArgs {
    /// Host of the registry [default: Docker Hub]
    #[arg(value_name = "HOST", default_value = DOCKER_HUB, hide_default_value = true, value_parser = host)]
    pub registry: String,
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Registry .Username .UpdatedAt")]
pub struct ListRegistriesArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Print hosts only
    #[arg(short, long)]
    pub quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[("Registry", "REGISTRY"), ("Username", "USERNAME"), ("UpdatedAt", "UPDATED")],
    table: "{{.Registry}}\t{{.Username}}\t{{.UpdatedAt}}",
};

const PATH: &str = "/swarm/x/registries";

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Login(args) => login(args, client).await,
        Command::Logout(args) => {
            client.delete(&format!("{PATH}/{}", escape(&args.registry))).await?;
            print_line(&format!("Removed the credentials for {}", args.registry))?;
            Ok(())
        }
        Command::Ls(args) => ls(&args, client).await,
    }
}

/// Returns the host of a registry, which users can also specify as a URL.
fn host(text: &str) -> Result<String, &'static str> {
    parse_registry(text)
        .map(Into::into)
        .ok_or("expected the host of a registry, such as registry.example.com:5000")
}

async fn login(args: LoginArgs, client: &ApiClient) -> anyhow::Result<()> {
    if !args.password_stdin && !io::stdin().is_terminal() {
        let text = "standard input is not a terminal: pass --username and --password-stdin";
        return Err(CommandFailure::usage(text).into());
    }
    let username = match args.username {
        Some(username) => username,
        None => prompt::read_text("Username: ")?,
    };
    let password = prompt::read_secret("Password: ")?;
    let request = RegistryLoginRequest { username, password: Some(password), server_address: args.registry };
    let result: RegistryLoginResult = client.post_for(PATH, &request).await?;
    match result.warnings.as_slice() {
        [] => print_line(&format!("Login succeeded for {}", result.registry))?,
        reasons => note(&format!("Login stored, but not verified: {}", reasons.join(", "))),
    }
    Ok(())
}

async fn ls(args: &ListRegistriesArgs, client: &ApiClient) -> anyhow::Result<()> {
    let registries: Vec<RegistrySummary> = client.get(PATH).await?;
    let row = |registry: &RegistrySummary| {
        json!({
            "Registry": registry.registry,
            "Username": registry.username,
            "UpdatedAt": registry.updated_at,
        })
    };
    let rows: Vec<Value> = registries.iter().map(row).collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}
