//! `swarm dashboard`: serves the dashboard to the browser of this user.

use dashboard::cluster_options::ClusterOptions;
use model::engine_api::system::Info;

use crate::client::ApiClient;
use crate::command::exec::terminal::TerminationSignals;
use crate::dashboard::{DashboardServer, browser, request_role};
use crate::output::{note, print_line};

/// Open the dashboard in the browser
///
/// The page shows problems, nodes, services and events, and updates itself. Only this machine can access the page. The
/// command runs until you press Ctrl-C.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm dashboard
  swarm --context prod dashboard --no-open
  swarm dashboard --port 8888")]
pub struct Args {
    /// Port on the loopback interface [default: a free port]
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    pub port: u16,

    /// Only print the address, and do not open the browser
    #[arg(long)]
    pub no_open: bool,
}

/// Serves the dashboard until a signal arrives, such as Ctrl-C. `name` is the name of the selected context or lab.
/// Without a name, the pages show the hostname of the connected node. The pages add `options` to their commands, so
/// that the commands also reach this cluster from a new terminal.
pub async fn run(
    args: Args,
    client: &ApiClient,
    name: Option<String>,
    options: ClusterOptions,
) -> anyhow::Result<()> {
    client.prepare().await?;
    let role = request_role(client).await?;
    let cluster = match name {
        Some(name) => name,
        None => client.get::<Info>("/info").await?.name, // hostname of the node
    };
    let mut signals = TerminationSignals::register()?;
    let server = DashboardServer::start(client.clone(), cluster, options, role, args.port).await?;
    print_line(&format!("Dashboard: {}", server.address()))?;
    note("Press Ctrl-C to stop.");
    // Open a browser only on Linux. The URL for the browser relies on checking which user has opened a connection,
    // which only Linux shows.
    if !args.no_open && cfg!(target_os = "linux") {
        browser::open(&server.opening_address());
    }
    tokio::select! {
        () = server.run() => {}
        _ = signals.next() => {}
    }
    server.stop().await;
    Ok(())
}
