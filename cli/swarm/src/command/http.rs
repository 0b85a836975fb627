//! `swarm http`: shows the routes by domain, and changes their settings.

use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use model::engine_api::http::{AcmeRequest, HttpRouteStatus, HttpSettingsRequest, HttpStatus};
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print, print_line};
use crate::prompt;

/// Route domains to services, with certificates for HTTPS
///
/// The label swarm.http.host gives a service a domain. Without a command, `swarm http` changes the given settings, and
/// shows all of them. `swarm help https` explains the labels.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Port on which all nodes accept HTTP while a route exists
    #[arg(long, value_name = "PORT")]
    pub http_port: Option<u16>,

    /// Port on which all nodes accept HTTPS while a route uses it
    #[arg(long, value_name = "PORT")]
    pub https_port: Option<u16>,

    /// Load balancers whose X-Forwarded-* and PROXY protocol headers are accepted, separated by commas
    #[arg(long, value_name = "RANGES")]
    pub trusted_proxies: Option<String>,

    /// Also create routes from the labels for Traefik
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub traefik_labels: Option<bool>,

    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Acme(AcmeArgs),
    /// List the routes, and why they do not work
    #[command(visible_alias = "list")]
    Ls(ListRoutesArgs),
}

/// Get certificates from a certificate authority
///
/// With this command, you accept the terms of the certificate authority. The cluster then orders and renews a
/// certificate for each domain. The command replaces all earlier options, and repeats failed orders at once.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm http acme --email admin@example.com
  swarm http acme --email admin@example.com --dns-program /usr/local/bin/acme-dns")]
pub struct AcmeArgs {
    /// Address at which the certificate authority can reach you
    #[arg(long, value_name = "ADDRESS", required_unless_present = "off")]
    pub email: Option<String>,

    /// Directory of the ACME server
    #[arg(long, value_name = "URL", default_value = "https://acme-v02.api.letsencrypt.org/directory")]
    pub directory: String,

    /// Root certificates for the connection to a private ACME server
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,

    /// Use only this challenge [default: another one after each failure]
    #[arg(long, value_name = "TYPE", value_parser = ["http-01", "tls-alpn-01", "dns-01"])]
    pub challenge: Option<String>,

    /// Program on each manager that creates DNS records, which wildcards need
    #[arg(long, value_name = "PATH")]
    pub dns_program: Option<String>,

    /// Key ID of an external account, whose HMAC key is read from standard input
    #[arg(long, value_name = "ID", conflicts_with = "off")]
    pub eab_key_id: Option<String>,

    /// Stop ordering and renewing certificates
    #[arg(long, conflicts_with = "email")]
    pub off: bool,
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Host .Path .Schemes .Service .Port .State .Expires .Problem")]
pub struct ListRoutesArgs {
    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Host", "HOST"),
        ("Path", "PATH"),
        ("Schemes", "SCHEMES"),
        ("Service", "SERVICE"),
        ("Port", "PORT"),
        ("State", "STATE"),
        ("Expires", "EXPIRES"),
        ("Problem", "PROBLEM"),
    ],
    table: "{{.Host}}\t{{.Path}}\t{{.Schemes}}\t{{.Service}}\t{{.Port}}\t{{.State}}\t{{.Expires}}\t{{.Problem}}",
};

const PATH: &str = "/swarm/x/http";

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let Args { http_port, https_port, trusted_proxies, traefik_labels, command } = args;
    let acme = match &command {
        Some(Command::Acme(args)) => Some(acme_request(args.clone())?),
        Some(Command::Ls(_)) | None => None,
    };
    let request = HttpSettingsRequest { http_port, https_port, traefik_labels, trusted_proxies, acme };
    if request != HttpSettingsRequest::default() {
        client.post(PATH, &request).await?;
    }
    let status: HttpStatus = client.get(PATH).await?;
    match command {
        Some(Command::Ls(args)) => {
            let rows: Vec<Value> = status.routes.iter().map(row).collect();
            print(&LISTING.show(&args.list, false, &rows)?)?;
        }
        Some(Command::Acme(args)) if !args.off => {
            print_line(&format!("Accepted the terms of {}", status.acme_directory))?;
            note("`swarm http ls` shows the progress of the certificates.");
        }
        Some(Command::Acme(_)) | None => print(&settings(&status))?,
    }
    Ok(())
}

fn acme_request(args: AcmeArgs) -> anyhow::Result<AcmeRequest> {
    let read = |file: PathBuf| {
        std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    };
    Ok(AcmeRequest {
        directory: if args.off { String::new() } else { args.directory },
        email: args.email.unwrap_or_default(),
        roots: args.ca_file.map(read).transpose()?.unwrap_or_default(),
        challenge: args.challenge.unwrap_or_default(),
        dns_program: args.dns_program.unwrap_or_default(),
        eab_hmac_key: args.eab_key_id.as_ref().map(|_| prompt::read_secret("HMAC key: ")).transpose()?,
        eab_key_id: args.eab_key_id.unwrap_or_default(),
    })
}

fn settings(status: &HttpStatus) -> String {
    let or_none = |text: String| if text.is_empty() { "none".into() } else { text };
    let lines = [
        ("HTTP port:", status.http_port.to_string()),
        ("HTTPS port:", status.https_port.to_string()),
        ("Trusted proxies:", or_none(status.trusted_proxies.join(","))),
        ("Traefik labels:", status.traefik_labels.to_string()),
        ("ACME directory:", or_none(status.acme_directory.clone())),
    ];
    lines.map(|(name, value)| format!("{name:<17}{value}\n")).concat()
}

fn row(route: &HttpRouteStatus) -> Value {
    json!({
        "Host": route.host,
        "Path": route.path,
        "Schemes": route.schemes,
        "Service": route.service,
        "Port": route.port,
        "State": route.state,
        "Expires": route.expires_at.split('T').next(),
        "Problem": route.problem,
    })
}
