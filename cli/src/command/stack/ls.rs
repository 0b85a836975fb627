//! `swarm stack ls`: lists stacks.

use std::collections::BTreeMap;

use model::engine_api::service::Service;
use model::object::stack::STACK_LABEL;
use serde_json::{Value, json};

use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{natural, print};
use crate::parse::filter::{FilterOption, with_filters};

/// List stacks
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Name .Services

Example:
  swarm stack ls --format '{{.Name}}: {{.Services}}'")]
pub struct Args {
    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> =
    Listing { columns: &[("Name", "NAME"), ("Services", "SERVICES")], table: "{{.Name}}\t{{.Services}}" };

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let filter = FilterOption { key: "label".into(), value: STACK_LABEL.into() };
    let services: Vec<Service> =
        client.get(&with_filters("/services", &args.selector.and(&[filter]))).await?;
    print(&LISTING.show(&args.list, false, &rows(&services))?)?;
    Ok(())
}

fn rows(services: &[Service]) -> Vec<Value> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for stack in services.iter().filter_map(|service| service.spec.labels.get(STACK_LABEL)) {
        *counts.entry(stack).or_default() += 1;
    }
    let mut stacks: Vec<(&str, u64)> = counts.into_iter().collect();
    stacks.sort_by(|(left, _), (right, _)| natural::compare(left, right));
    stacks.iter().map(|(name, services)| json!({"Name": name, "Services": services.to_string()})).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::listing::ListFormat;

    #[test]
    fn services_are_counted_for_each_stack() {
        let services = ["shop", "app10", "shop", "app2"].map(|stack| {
            let mut service = Service::default();
            service.spec.labels.insert(STACK_LABEL.into(), stack.into());
            service
        });
        let flags = ListFlags { format: ListFormat::Table, no_trunc: true };
        let shown = LISTING.show(&flags, false, &rows(&services)).expect("format the list");
        assert_eq!(shown, "NAME      SERVICES\napp2      1\napp10     1\nshop      2\n");
    }
}
