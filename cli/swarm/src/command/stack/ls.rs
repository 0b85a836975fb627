//! `swarm stack ls`: lists stacks.

use std::collections::BTreeMap;

use model::engine_api::service::Service;
use model::engine_api::stack::{RevisionState, StackRevision};
use model::object::stack::STACK_LABEL;
use serde_json::{Value, json};

use super::revisions;
use crate::client::ApiClient;
use crate::command::selection::SelectorFlag;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{natural, print};
use crate::parse::filter::{FilterOption, with_filters};

/// List stacks
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Name .Services .Revision .Author .Commit

Example:
  swarm stack ls --format '{{.Name}}: {{.Services}}'")]
pub struct Args {
    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Name", "NAME"),
        ("Services", "SERVICES"),
        ("Revision", "REVISION"),
        ("Author", "AUTHOR"),
        ("Commit", "COMMIT"),
    ],
    table: "{{.Name}}\t{{.Services}}\t{{.Revision}}\t{{.Author}}\t{{.Commit}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let filter = FilterOption { key: "label".into(), value: STACK_LABEL.into() };
    let services: Vec<Service> =
        client.get(&with_filters("/services", &args.selector.and(&[filter]))).await?;
    let mut rows = rows(&services);
    for row in &mut rows {
        let history = revisions(client, row["Name"].as_str().unwrap_or_default()).await?;
        add_release(row, &history.into_iter().find(|revision| revision.current).unwrap_or_default());
    }
    print(&LISTING.show(&args.list, false, &rows)?)?;
    Ok(())
}

/// The columns are empty for a stack that Docker's client has deployed.
fn add_release(row: &mut Value, current: &StackRevision) {
    row["Revision"] = match (current.number, current.state) {
        (0, _) => "".into(),
        (number, RevisionState::Succeeded) => number.to_string().into(),
        (number, _) => format!("{number} ({})", current.state_text()).into(),
    };
    row["Author"] = current.release.person_with(&current.author).into();
    row["Commit"] = current.release.to_string().into();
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
        let mut rows = rows(&services);
        for (number, row) in (0..).zip(&mut rows) {
            let state = if number == 2 { RevisionState::Failed } else { RevisionState::Succeeded };
            add_release(row, &StackRevision { number, state, ..StackRevision::default() });
        }
        let shown = LISTING.show(&flags, false, &rows).expect("format the list");
        let lines = Vec::from_iter(shown.lines().skip(1).map(str::trim_end));
        assert_eq!(lines, ["app2      1", "app10     1          1", "shop      2          2 (failed)"]);
    }
}
