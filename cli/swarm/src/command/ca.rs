//! `swarm ca`: displays the certificate of the root CA, or rotates the root CA and waits until the rotation is
//! complete.

use std::path::{Path, PathBuf};
use std::time::Duration;

use model::engine_api::node::Node;
use model::engine_api::swarm::{Swarm, TlsInfo};
use model::identity::token::{root_digest, to_hex};
use model::object::NodeState;
use model::object::sensitive::Sensitive;
use serde_json::{Value, json};

use super::cluster_flags::member;
use super::edit::{self, KeysToRotate};
use crate::client::ApiClient;
use crate::output::{note, print_line};
use crate::parse::duration::Nanoseconds;
use crate::parse::external_ca;

/// Maximum size of a certificate or key file that a user passes to `swarm ca`.
const CA_FILE_BYTES_MAX: u64 = 1 << 20;
/// Interval at which the CLI polls the progress of a CA rotation.
const CA_POLL: Duration = Duration::from_millis(200);

/// Display and rotate the root CA
///
/// A rotation does not interrupt connections: all nodes trust both root CAs until every node has a new certificate.
/// Nodes that are down receive their certificates when they reconnect. A rotation also replaces the join tokens.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm ca                                              # display the root certificate in PEM format
  swarm ca --rotate                                     # let the cluster generate a new root CA
  swarm ca --rotate --ca-cert root.pem --ca-key root.key
  swarm ca --rotate --ca-cert root.pem --external-ca protocol=cfssl,url=https://ca.example/api/v1/cfssl/sign")]
pub struct Args {
    /// Rotate the cluster CA - if no certificate or key are provided, new ones will be generated
    #[arg(long)]
    pub rotate: bool,

    /// Path to the PEM-formatted root CA certificate to use for the cluster
    #[arg(long, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,

    /// Path to the PEM-formatted root CA key to use for the cluster (not encrypted)
    #[arg(long, value_name = "FILE")]
    pub ca_key: Option<PathBuf>,

    /// Validity period for node certificates (ns|us|ms|s|m|h)
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<Nanoseconds>,

    /// Specifications of one or more certificate signing endpoints
    #[arg(long = "external-ca", value_name = "protocol=cfssl,url=URL[,cacert=FILE]", value_parser = external_ca::parse)]
    pub external_cas: Vec<Value>,

    /// Exit immediately instead of waiting for the root rotation to converge
    #[arg(short, long)]
    pub detach: bool,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    check_options(&args)?;
    if args.rotate {
        let request = CaRotationRequest::read(&args)?;
        edit::cluster(client, KeysToRotate::default(), |spec| request.apply(spec)).await?;
        if args.detach {
            return Ok(());
        }
        wait(client, args.quiet).await?;
        if args.quiet {
            return Ok(());
        }
    }
    let swarm: Swarm = client.get("/swarm").await?;
    let root = swarm.tls_info.trust_root.trim();
    anyhow::ensure!(!root.is_empty(), "No CA information available");
    print_line(root)?;
    Ok(())
}

/// Returns an error if the options cannot be combined. The rules and the error messages are the same as in Docker.
fn check_options(args: &Args) -> anyhow::Result<()> {
    let set_options = [
        ("ca-cert", args.ca_cert.is_some()),
        ("ca-key", args.ca_key.is_some()),
        ("cert-expiry", args.cert_expiry.is_some()),
        ("external-ca", !args.external_cas.is_empty()),
    ];
    if let Some((flag, _)) = set_options.into_iter().find(|(_, is_set)| *is_set && !args.rotate) {
        anyhow::bail!("`--{flag}` flag requires the `--rotate` flag to update the CA");
    }
    anyhow::ensure!(
        args.external_cas.is_empty() || args.ca_cert.is_some(),
        "rotating to an external CA requires the `--ca-cert` flag to specify the external CA's cert - to add an external CA with the current root CA certificate, use the `update` command instead"
    );
    anyhow::ensure!(
        args.ca_cert.is_none() || args.ca_key.is_some() || !args.external_cas.is_empty(),
        "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided as well"
    );
    Ok(())
}

/// The root CA rotation that the user has requested. Contains the content of the certificate and key files, not their
/// names.
struct CaRotationRequest {
    certificate: String,
    key: Sensitive,
    expiry: Option<i64>,
    external: Vec<Value>,
}

impl CaRotationRequest {
    fn read(args: &Args) -> anyhow::Result<Self> {
        let certificate = args.ca_cert.as_deref().map(read).transpose()?;
        let key = args.ca_key.as_deref().map(read).transpose()?;
        Ok(Self {
            certificate: certificate.unwrap_or_default(),
            key: Sensitive::new(key.unwrap_or_default()),
            expiry: args.cert_expiry.map(|Nanoseconds(expiry)| expiry),
            external: args.external_cas.clone(),
        })
    }

    fn apply(&self, spec: &mut Value) {
        if let Some(expiry) = self.expiry {
            *member(spec, &["CAConfig", "NodeCertExpiry"]) = expiry.into();
        }
        if !self.external.is_empty() {
            let external = self.external.iter().map(|external| {
                let mut external = external.clone();
                external["CACert"] = self.certificate.as_str().into();
                external
            });
            *member(spec, &["CAConfig", "ExternalCAs"]) = json!(external.collect::<Vec<_>>());
        }
        *member(spec, &["CAConfig", "SigningCACert"]) = self.certificate.as_str().into();
        *member(spec, &["CAConfig", "SigningCAKey"]) = self.key.reveal().into();
        if self.certificate.is_empty() && self.key.reveal().is_empty() {
            let count = member(spec, &["CAConfig", "ForceRotate"]);
            *count = (count.as_u64().unwrap_or_default() + 1).into();
        }
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    use anyhow::Context;
    let name = || format!("cannot read {}", path.display());
    let size = std::fs::metadata(path).with_context(name)?.len();
    anyhow::ensure!(size <= CA_FILE_BYTES_MAX, "{} is larger than {CA_FILE_BYTES_MAX} bytes", path.display());
    std::fs::read_to_string(path).with_context(name)
}

/// Waits until all nodes that are up have a certificate from the new root CA and trust no other root CA.
async fn wait(client: &ApiClient, quiet: bool) -> anyhow::Result<()> {
    let mut shown = String::new();
    loop {
        let swarm: Swarm = client.get_with_retries("/swarm").await?;
        let nodes: Vec<Node> = client.get_with_retries("/nodes").await?;
        let progress = CaRotationProgress::of(&swarm, &nodes);
        let lines = progress.lines(&swarm);
        if !quiet && lines != shown {
            note(&lines);
            shown = lines;
        }
        if progress.is_done(&swarm) {
            if progress.down_outdated > 0 && !quiet {
                note(&format!(
                    "{} nodes are down and will receive new certificates when they reconnect",
                    progress.down_outdated
                ));
            }
            return Ok(());
        }
        tokio::time::sleep(CA_POLL).await;
    }
}

/// Progress of a root CA rotation, as numbers of nodes. The rotation does not wait for nodes that are down.
#[derive(Debug, PartialEq, Eq)]
struct CaRotationProgress {
    /// Number of nodes that are not down.
    nodes_up: usize,
    /// Number of nodes that are not down and have a certificate from the new root CA.
    with_new_certificate: usize,
    /// Number of nodes that are not down and trust only the new root CA.
    with_new_root_only: usize,
    /// Number of nodes that are down and still have a certificate from the old root CA.
    down_outdated: usize,
}

impl CaRotationProgress {
    fn of(swarm: &Swarm, nodes: &[Node]) -> Self {
        let wanted = &swarm.tls_info;
        let issued = |tls: &TlsInfo| {
            tls.cert_issuer_subject == wanted.cert_issuer_subject
                && tls.cert_issuer_public_key == wanted.cert_issuer_public_key
        };
        let living = || nodes.iter().filter(|node| node.status.state != NodeState::Down);
        let of_living =
            |has: &dyn Fn(&TlsInfo) -> bool| living().filter(|node| has(&node.description.tls_info)).count();
        let down = nodes.iter().filter(|node| node.status.state == NodeState::Down);
        Self {
            nodes_up: living().count(),
            with_new_certificate: of_living(&issued),
            with_new_root_only: if swarm.root_rotation_in_progress {
                0
            } else {
                of_living(&|tls| tls.trust_root == wanted.trust_root)
            },
            down_outdated: down.filter(|node| !issued(&node.description.tls_info)).count(),
        }
    }

    fn is_done(&self, swarm: &Swarm) -> bool {
        !swarm.root_rotation_in_progress
            && self.with_new_certificate == self.nodes_up
            && self.with_new_root_only == self.nodes_up
    }

    fn lines(&self, swarm: &Swarm) -> String {
        let digest = to_hex(&root_digest(&swarm.tls_info.trust_root));
        format!(
            "desired root digest: sha256:{digest}\n  rotated TLS certificates: {}/{} nodes\n  rotated CA certificates: {}/{} nodes",
            self.with_new_certificate, self.nodes_up, self.with_new_root_only, self.nodes_up
        )
    }
}

#[cfg(test)]
mod tests;
