//! The option `-l`, which selects objects by their labels. The daemon applies the selectors, as filters of a list.

use std::io::{self, IsTerminal};

use model::engine_api::service::Service;
use model::selector::{SELECTOR_FILTER, Selector};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::edit::text;
use crate::client::ApiClient;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{natural, note, problem};
use crate::parse::filter::{FilterOption, with_filters};
use crate::prompt;

#[derive(Clone, Debug, clap::Args)]
pub struct SelectorFlag {
    /// Select by labels, such as 'team=shop,tier in (web,api),!canary'
    #[arg(short = 'l', long = "selector", value_name = "SELECTOR")]
    selectors: Vec<Selector>,
}

/// Options of the commands that change the selected objects.
#[derive(Clone, Debug, clap::Args)]
pub struct SelectionFlags {
    #[command(flatten)]
    pub selector: SelectorFlag,

    /// Do not ask on a terminal before the selected objects are changed
    #[arg(short, long)]
    yes: bool,
}

/// An object that a command changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedObject {
    /// Identifies the object in requests. After a selection, this is the ID, because a name can refer to another object.
    pub reference: String,
    pub name: String,
}

impl SelectorFlag {
    pub fn is_set(&self) -> bool {
        !self.selectors.is_empty()
    }

    /// Returns the filters together with the selectors.
    pub fn and(&self, filters: &[FilterOption]) -> Vec<FilterOption> {
        let filter =
            |selector: &Selector| FilterOption { key: SELECTOR_FILTER.into(), value: selector.to_string() };
        filters.iter().cloned().chain(self.selectors.iter().map(filter)).collect()
    }

    /// Returns the selected services, or an error if there are none.
    pub async fn services(&self, client: &ApiClient) -> anyhow::Result<Vec<Service>> {
        self.find(client, "service").await
    }

    async fn find<T: DeserializeOwned>(&self, client: &ApiClient, kind: &str) -> anyhow::Result<Vec<T>> {
        anyhow::ensure!(self.is_set(), "no selector given");
        let objects: Vec<T> = client.get(&with_filters(&format!("/{kind}s"), &self.and(&[]))).await?;
        if objects.is_empty() {
            return Err(
                CommandFailure::new(ExitReason::NotFound, format!("no {kind} matches the selector")).into()
            );
        }
        Ok(objects)
    }
}

impl SelectionFlags {
    /// Returns the named services. With a selector, lists and returns the selected services instead.
    pub async fn services(
        &self,
        client: &ApiClient,
        named: &[String],
    ) -> anyhow::Result<Vec<SelectedObject>> {
        self.select(client, named, "service", &["Spec", "Name"]).await
    }

    /// Like `services`, for nodes.
    pub async fn nodes(&self, client: &ApiClient, named: &[String]) -> anyhow::Result<Vec<SelectedObject>> {
        self.select(client, named, "node", &["Description", "Hostname"]).await
    }

    async fn select(
        &self,
        client: &ApiClient,
        named: &[String],
        kind: &str,
        name_path: &[&str],
    ) -> anyhow::Result<Vec<SelectedObject>> {
        if !self.selector.is_set() {
            return Ok(named.iter().map(|name| SelectedObject::named(name)).collect());
        }
        let found: Vec<Value> = self.selector.find(client, kind).await?;
        let mut objects = Vec::from_iter(found.iter().map(|object| SelectedObject::of(object, name_path)));
        objects.sort_by(|left, right| natural::compare(&left.name, &right.name));
        let names = Vec::from_iter(objects.iter().map(|object| object.name.as_str()));
        note(&format!("Selected {kind}s: {}", names.join(", ")));
        // If standard error is redirected, the user cannot see a question.
        if !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal() && !prompt::confirm()? {
            return Err(CommandFailure::new(ExitReason::Failed, format!("no {kind} was changed")).into());
        }
        Ok(objects)
    }
}

impl SelectedObject {
    pub fn named(name: &str) -> Self {
        Self { reference: name.into(), name: name.into() }
    }

    fn of(object: &Value, name_path: &[&str]) -> Self {
        let id = text(object, &["ID"]);
        match text(object, name_path) {
            "" => Self::named(id),
            name => Self { reference: id.into(), name: problem::printable(name) },
        }
    }
}

/// Changes one object after the other. Stops at the first error, so that a bad change does not reach all objects.
pub async fn change_in_turn(
    objects: &[SelectedObject],
    change: impl AsyncFn(&SelectedObject) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for (index, object) in objects.iter().enumerate() {
        if let Err(error) = change(object).await {
            let rest = Vec::from_iter(objects[index + 1..].iter().map(|object| object.name.as_str()));
            if !rest.is_empty() {
                note(&format!("Stopped at {}. Not changed: {}", object.name, rest.join(", ")));
            }
            return Err(error);
        }
    }
    Ok(())
}
