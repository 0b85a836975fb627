//! Endpoint `/swarm/x/entry`: the entry addresses and the entry program (`swarm entry`).
//!
//! Only admins may change them, because the program runs on the managers with the rights of the daemon.

use std::net::IpAddr;

use control::entry::{faults, is_settled};
use model::engine_api::entry::{EntryRequest, EntryStatus};
use model::foreign_text;
use model::object::Cluster;
use model::object::entry::{ClusterEntry, EntryCall};
use model::policy::node_age::program_path;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::cluster::client_certs::no_cluster;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Maximum number of entry addresses. More are rejected.
const ADDRESSES_MAX: usize = 8;
/// Nodes provide parts of the texts. Longer ones are truncated.
const TEXT_CHARS_MAX: usize = 500;

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let tables = &view.tables;
    let clean = |text: String| foreign_text::clean(&text, TEXT_CHARS_MAX);
    let entry = &tables.cluster().ok_or_else(no_cluster)?.entry;
    let status = EntryStatus {
        addresses: entry.addresses.iter().map(IpAddr::to_string).collect(),
        program: entry.program.clone().unwrap_or_default(),
        node: entry.holder.map(|node| clean(tables.hostname_or_id(node))).unwrap_or_default(),
        published: if let EntryCall::Published(targets) = &entry.call { targets.clone() } else { Vec::new() },
        is_settled: is_settled(tables, view.control.now()),
        faults: faults::find(tables).into_iter().map(|(text, _)| clean(text)).collect(),
    };
    Ok(view.add_consistency_headers(response::json(&status)?))
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: EntryRequest = call.json(context).await?;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let mut next = Cluster::clone(tables.cluster().ok_or_else(no_cluster)?);
        let entry = &mut next.entry;
        entry.changed_at = control.now();
        if let Some(text) = &request.addresses {
            entry.addresses = parse_addresses(tables, text)?;
        }
        if let Some(text) = &request.program {
            if std::mem::replace(&mut entry.program, program_path(text)) != entry.program {
                entry.call = EntryCall::NotCalled;
            }
            if entry.program.is_none() && !text.is_empty() {
                return Err(ApiError::invalid(
                    "invalid entry program: use its absolute path on the managers",
                ));
            }
        }
        if !entry.is_configured() {
            *entry = ClusterEntry::default();
        }
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    Ok(response::no_content())
}

fn parse_addresses(tables: &Tables, text: &str) -> Result<Vec<IpAddr>, ApiError> {
    let mut addresses = Vec::new();
    for word in text.split_terminator(',').map(str::trim) {
        let refuse = |reason: &str| {
            ApiError::invalid(format!(
                "invalid entry address '{word}': {reason}. Use an unused address in the subnet of the nodes"
            ))
        };
        let address = word.parse::<IpAddr>().map_err(|_| refuse("it is no IP address"))?.to_canonical();
        let is_special = match address {
            IpAddr::V4(address) => address.is_broadcast() || address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        if is_special || address.is_loopback() || address.is_multicast() || address.is_unspecified() {
            return Err(refuse("it has a special purpose"));
        }
        if let Some(node) = tables.nodes.iter().find(|node| node.status.addr.parse() == Ok(address)) {
            return Err(refuse(&format!("it belongs to node {}", node.hostname_or_id())));
        }
        if addresses.contains(&address) || addresses.len() == ADDRESSES_MAX {
            return Err(ApiError::invalid(format!(
                "use at most {ADDRESSES_MAX} entry addresses, and each only once"
            )));
        }
        addresses.push(address);
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ordinary_addresses_are_accepted() {
        let count = |text| parse_addresses(&Tables::default(), text).ok().map(|addresses| addresses.len());
        assert_eq!((count(""), count("10.0.0.9, fd00::9")), (Some(0), Some(2)));
        for text in
            ["10.0.0", "10.0.0.9/24", "127.0.0.2", "::", "fe80::1", "224.0.0.1", "10.0.0.9,::ffff:10.0.0.9"]
        {
            assert_eq!(count(text), None, "{text}");
        }
    }
}
