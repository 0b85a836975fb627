//! `swarm node promote` and `swarm node demote`: change the roles of nodes.

use crate::client::ApiClient;
use crate::command::cluster_flags::member;
use crate::command::edit::{self, EditOutcome, text};
use crate::exit::join_errors;
use crate::output::print_line;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Hostnames, IDs or ID prefixes of the nodes
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    Promote,
    Demote,
}

pub async fn run(args: Args, direction: RoleChange, client: &ApiClient) -> anyhow::Result<()> {
    let role = match direction {
        RoleChange::Promote => "manager",
        RoleChange::Demote => "worker",
    };
    let mut errors = Vec::new();
    for reference in &args.nodes {
        let edited = edit::node(client, reference, |node, spec| {
            if text(spec, &["Role"]) == role {
                print_line(&format!("Node {} is already a {role}.", text(node, &["ID"])))?;
                return Ok(EditOutcome::Unchanged);
            }
            *member(spec, &["Role"]) = role.into();
            Ok(EditOutcome::Changed)
        });
        match (edited.await, direction) {
            (Ok(None), _) => {}
            (Ok(Some(_)), RoleChange::Promote) => {
                print_line(&format!("Node {reference} promoted to a manager in the swarm."))?;
            }
            (Ok(Some(_)), RoleChange::Demote) => {
                print_line(&format!("Manager {reference} demoted in the swarm."))?;
            }
            (Err(error), _) => errors.push(error),
        }
    }
    join_errors(errors)
}
