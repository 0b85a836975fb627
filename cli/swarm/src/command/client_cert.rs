//! `swarm client-cert`: creates, lists and revokes the certificates that clients need to use the API over TCP.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Subcommand;
use model::engine_api::access::{ClientCert, ClientCertIssued, ClientCertRequest, ClientCertsRevoked};
use model::engine_api::program::ManagerList;
use model::identity::NodeKey;
use model::identity::client::request_to_pem;
use serde_json::{Value, json};

use super::cluster_flags::ClusterFlags;
use super::edit::{self, KeysToRotate};
use crate::client::connect::MANAGERS_PATH;
use crate::client::{ApiClient, escape};
use crate::context::access_line::AccessLine;
use crate::context::endpoint::{DaemonAddress, PORT, host_and_port};
use crate::context::store;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::listing::{ListFlags, Listing};
use crate::output::{note, print, print_line};
use crate::parse::duration::Nanoseconds;
use crate::prompt;

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Create(CreateClientCertArgs),
    /// List client certificates
    #[command(visible_alias = "list")]
    Ls(ListClientCertsArgs),
    Revoke(RevokeArgs),
}

/// Create a client certificate for the API on TCP
///
/// Prints an access line with the addresses of the managers, the certificate and its private key. Keep the line secret.
/// A CI job needs it in the variable SWARM_ACCESS, and a colleague stores it with `swarm context import`.
///
/// Also writes the files that Docker's client expects: ca.pem, cert.pem and key.pem. The private key is generated on this
/// machine and is not sent to the cluster.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Roles:
  viewer    reads its stacks or the whole cluster, except secrets and the values of environment variables
  operator  also deploys and changes its stacks, and runs commands in their tasks
  admin     does everything, and has root access to all nodes

The stacks of operators have no privileged settings, and only use their own objects and those of `swarm stack share`.

Examples:
  swarm client-cert create --role operator --stack shop --expires 30d alice
  docker --tlsverify --tlscacert alice/ca.pem --tlscert alice/cert.pem --tlskey alice/key.pem -H tcp://m1:2376 node ls
  swarm client-cert create --role operator --stack shop --no-files --yes ci | gh secret set SWARM_ACCESS")]
pub struct CreateClientCertArgs {
    /// Name of the user or program that the certificate is for, as shown in the audit log
    pub name: String,

    /// Role of the client, which determines its permissions
    #[arg(long, value_enum, value_name = "ROLE")]
    pub role: ClientRoleArg,

    /// Limit the role to a stack, or to a pattern such as 'preview-*' (can be repeated; required for operators)
    #[arg(long = "stack", value_name = "STACK")]
    pub stacks: Vec<String>,

    /// Validity period of the certificate, for example 12h or 30d
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    pub expires: ValidityPeriod,

    /// Directory for the certificate files [default: ./NAME]
    #[arg(short, long, value_name = "DIR")]
    pub out: Option<PathBuf>,

    /// Only print the access line
    #[arg(long, conflicts_with = "out")]
    pub no_files: bool,

    /// Address at which the client reaches a manager (can be repeated) [default: the advertised addresses]
    #[arg(long = "address", value_name = "HOST[:PORT]", value_parser = parse_address)]
    pub addresses: Vec<(String, Option<u16>)>,

    /// Open the TCP port of the API on all managers without asking, if it is closed
    #[arg(short, long)]
    pub yes: bool,
}

fn parse_address(text: &str) -> Result<(String, Option<u16>), &'static str> {
    host_and_port(text).ok_or("use HOST or HOST:PORT, with an IPv6 address in brackets")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ClientRoleArg {
    Viewer,
    Operator,
    Admin,
}

impl ClientRoleArg {
    fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// Validity period of a client certificate, in nanoseconds. On the command line, the value can also be in days, for
/// example `30d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidityPeriod(i64);

impl FromStr for ValidityPeriod {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        const DAY: i64 = 86_400_000_000_000;
        let days = text.strip_suffix('d').and_then(|days| days.parse::<i64>().ok());
        let nanoseconds = match days {
            Some(days) => days.checked_mul(DAY).ok_or_else(|| anyhow::anyhow!("{text} is too long"))?,
            None => {
                text.parse::<Nanoseconds>().map_err(|error| anyhow::anyhow!("{error}, or days as in 30d"))?.0
            }
        };
        if nanoseconds > 0 {
            Ok(Self(nanoseconds))
        } else {
            Err(anyhow::anyhow!("{text} is not a positive duration"))
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Serial .Name .Role .Stacks .Issued .Expires .Revoked .State")]
pub struct ListClientCertsArgs {
    #[command(flatten)]
    pub list: ListFlags,

    /// Print serial numbers only
    #[arg(short, long)]
    pub quiet: bool,
}

/// Revoke one or more client certificates
///
/// Connections that use the certificates are closed. A name revokes all certificates with this name.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokeArgs {
    #[arg(required = true, value_name = "NAME|SERIAL")]
    pub certificates: Vec<String>,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Serial", "SERIAL"),
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Stacks", "STACKS"),
        ("Issued", "ISSUED"),
        ("Expires", "EXPIRES"),
        ("Revoked", "REVOKED"),
        ("State", "STATE"),
    ],
    table: "{{.Serial}}\t{{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.State}}\t{{.Expires}}",
};

const PATH: &str = "/swarm/x/client-certs";

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => create(&args, client).await,
        Command::Ls(args) => ls(&args, client).await,
        Command::Revoke(args) => revoke(&args, client).await,
    }
}

async fn create(args: &CreateClientCertArgs, client: &ApiClient) -> anyhow::Result<()> {
    let folder = args.out.clone().unwrap_or_else(|| Path::new(".").join(&args.name));
    let files = ["key.pem", "cert.pem", "ca.pem"].map(|file| folder.join(file));
    if let Some(there) = files.iter().find(|file| !args.no_files && file.exists()) {
        let text = format!(
            "{} already exists: choose another directory with --out, or move the file",
            there.display()
        );
        return Err(CommandFailure::new(ExitReason::Conflict, text).into());
    }
    let addresses = manager_addresses(args, client).await?;
    let key = NodeKey::generate()?;
    let [key_file, certificate_file, ca_file] = files;
    // Write the key before the request for the certificate. If the key cannot be written, the cluster issues no
    // certificate, which would be useless without its key.
    if !args.no_files {
        store::write(&key_file, key.to_pem().reveal())?;
    }
    let request = ClientCertRequest {
        name: args.name.clone(),
        role: args.role.as_str().into(),
        stacks: args.stacks.clone(),
        valid_for: args.expires.0,
        csr: request_to_pem(&key)?,
        hosts: addresses.iter().map(|(host, _)| host.clone()).collect(),
    };
    let issued: ClientCertIssued = match client.post_for(PATH, &request).await {
        Ok(issued) => issued,
        Err(error) if args.no_files => return Err(error.into()),
        Err(error) => {
            let _ = std::fs::remove_file(&key_file); // the key is useless without a certificate
            let _ = std::fs::remove_dir(&folder); // fails if the directory contains other files, which must be kept
            return Err(error.into());
        }
    };
    note(&format!(
        "Created client certificate {} for {} ({}), valid until {}.",
        issued.serial,
        args.name,
        args.role.as_str(),
        issued.expires,
    ));
    if matches!(args.role, ClientRoleArg::Operator) {
        note(
            "The first change of an operator restarts all services of a stack in the sandbox (`swarm help security`).",
        );
    }
    if !args.no_files {
        store::write(&certificate_file, &issued.certificate)?;
        store::write(&ca_file, &issued.ca)?;
        note(&format!("Wrote ca.pem, cert.pem and key.pem for Docker's client to {}.", folder.display()));
    }
    let port = match issued.api_port {
        0 => offer_to_open_port(args, client).await.map(|()| PORT)?,
        port => port,
    };
    let url = |(host, own): (String, Option<u16>)| DaemonAddress::Tcp(host, own.unwrap_or(port)).to_string();
    let managers: Vec<_> = addresses.into_iter().map(url).collect();
    note(&format!(
        "The access line connects to {}.\nKeep it secret. Set it as SWARM_ACCESS, or store it with `swarm context import NAME`.",
        managers.join(", ")
    ));
    let line = AccessLine { managers, ca: issued.ca, certificate: issued.certificate, key: key.to_pem() };
    Ok(print_line(&line.encode())?)
}

async fn manager_addresses(
    args: &CreateClientCertArgs,
    client: &ApiClient,
) -> anyhow::Result<Vec<(String, Option<u16>)>> {
    if !args.addresses.is_empty() {
        return Ok(args.addresses.clone());
    }
    let list: ManagerList = client.get(MANAGERS_PATH).await?;
    let advertised = list.addresses.values().filter_map(|address| address.parse::<SocketAddr>().ok());
    Ok(advertised.map(|address| (address.ip().to_string(), None)).collect())
}

/// Opens the default port of the API if the user agrees. Otherwise, names the command that opens the port.
async fn offer_to_open_port(args: &CreateClientCertArgs, client: &ApiClient) -> anyhow::Result<()> {
    let mut agrees = args.yes;
    if !agrees && std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
        note(&format!(
            "Clients need TCP port {PORT}. All managers will open this port for clients with a certificate."
        ));
        agrees = prompt::confirm()?;
    }
    if agrees {
        let flags = ClusterFlags { api_port: Some(PORT), ..ClusterFlags::default() };
        edit::cluster(client, KeysToRotate::default(), |spec| flags.apply(spec)).await?;
        note(&format!(
            "The managers now open TCP port {PORT}. Also permit this port in firewalls that Swarm has not set up."
        ));
    } else {
        let text = format!("Warning: clients cannot connect until you run `swarm update --api-port {PORT}`.");
        note(&client.options.add_to_text(&text));
    }
    Ok(())
}

async fn ls(args: &ListClientCertsArgs, client: &ApiClient) -> anyhow::Result<()> {
    let mut certificates: Vec<ClientCert> = client.get(PATH).await?;
    certificates.sort_by(|left, right| (&left.name, &left.issued).cmp(&(&right.name, &right.issued)));
    let rows: Vec<Value> = certificates
        .iter()
        .map(|certificate| {
            json!({
                "Serial": certificate.serial,
                "Name": certificate.name,
                "Role": certificate.role,
                "Stacks": certificate.stacks.join(","),
                "Issued": certificate.issued,
                "Expires": certificate.expires,
                "Revoked": certificate.revoked,
                "State": certificate.state,
            })
        })
        .collect();
    print(&LISTING.show(&args.list, args.quiet, &rows)?)?;
    Ok(())
}

async fn revoke(args: &RevokeArgs, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for text in &args.certificates {
        match client.delete_for::<ClientCertsRevoked>(&format!("{PATH}/{}", escape(text))).await {
            Ok(revoked) => {
                for serial in revoked.serials {
                    print_line(&serial)?;
                }
            }
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_period_accepts_days() {
        #[rustfmt::skip]
        let cases = [
            ("30d", Ok(2_592_000_000_000_000)), ("12h", Ok(43_200_000_000_000)), ("90s", Ok(90_000_000_000)),
            ("0", Err(())), ("-1h", Err(())), ("-3d", Err(())), ("d", Err(())), ("30", Err(())),
            ("9999999999d", Err(())),
        ];
        for (text, expected) in cases {
            assert_eq!(
                text.parse::<ValidityPeriod>().map(|expires| expires.0).map_err(drop),
                expected,
                "{text}"
            );
        }
    }
}
