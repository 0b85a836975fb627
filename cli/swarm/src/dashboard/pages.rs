//! Requests the data of a page from the daemon.

use dashboard::charts::{self, ChartRange};
use dashboard::events::{EventFilter, EventKind};
use dashboard::node::NodePageData;
use dashboard::page::{Page, PageContext};
use dashboard::stack::StackPageData;
use model::engine_api::history::UsageHistory;
use model::engine_api::load::NodeLoad;
use model::engine_api::node::Node;
use model::engine_api::overview::ClusterOverview;
use model::engine_api::task::Task;
use model::error_chain::Report;
use model::limits::DASHBOARD_LOAD_WAIT;
use model::time::{Clock, Timestamp};
use percent_encoding::percent_decode_str;
use system::clock::SystemClock;

use super::{Dashboard, service};
use crate::client::{ClientError, escape};
use crate::parse::filter::{FilterOption, with_filters};

/// Page that an address of the dashboard selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageAddress {
    /// Overview of the cluster. `filter` selects the displayed services. An empty filter selects all of them.
    Overview {
        filter: String,
    },
    Events(EventFilter),
    /// The hostname or ID of a node.
    Node(String, ChartRange),
    Stack(String),
    /// The name or ID of a service, and the period of its logs in seconds since 1970.
    Service(String, ChartRange, Option<(u64, u64)>),
}

impl PageAddress {
    /// Returns the page that a path and its query select, or `None` if there is no such page. `path` is the part after
    /// the token.
    pub fn parse(path: &str, query: &str) -> Option<Self> {
        let filter = || parameter(query, "filter").unwrap_or_default();
        let range = parameter(query, "range").and_then(|name| ChartRange::parse(&name)).unwrap_or_default();
        let time = |name| parameter(query, name)?.parse::<u64>().ok();
        match path {
            "" => Some(Self::Overview { filter: filter() }),
            "events" => {
                let kind = parameter(query, "type").and_then(|kind| EventKind::parse(&kind));
                Some(Self::Events(EventFilter { kind, text: filter() }))
            }
            "node" => parameter(query, "name").map(|name| Self::Node(name, range)),
            "stack" => parameter(query, "name").map(Self::Stack),
            "service" => {
                parameter(query, "name").map(|name| Self::Service(name, range, time("from").zip(time("to"))))
            }
            _ => None,
        }
    }
}

/// Returns the value of a parameter in a query.
pub fn parameter(query: &str, name: &str) -> Option<String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    // Browsers encode a space as `+`.
    Some(percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
}

/// Explains to the user why the data of a page is not available.
pub fn describe(error: &ClientError) -> String {
    let text = Report(error).to_string();
    if error.is_transient() { format!("No connection to the cluster: {text}") } else { text }
}

impl Dashboard {
    /// Requests the data of a page, and returns the page.
    pub async fn page(&self, address: &PageAddress) -> Result<(Page, PageContext), ClientError> {
        match address {
            PageAddress::Overview { filter } => {
                let path = format!("/swarm/x/overview?filter={}", escape(filter));
                let data: ClusterOverview = self.client.get(&path).await?;
                let context = self.context(&data.time);
                let page = dashboard::overview::page(&data, &self.changes.events(), filter, &context);
                self.with_application(page, context, "filter", filter).await
            }
            PageAddress::Events(filter) => {
                // The events are already in memory, and the page needs no other data. This request only detects a lost
                // connection.
                self.client.ping().await?;
                let context = self.context(&SystemClock.now().to_rfc3339());
                Ok((dashboard::events::page(&self.changes.events(), filter), context))
            }
            PageAddress::Node(name, range) => {
                let data = self.node(name).await?;
                let context = self.context(&data.overview.time);
                let mut page = dashboard::node::page(&data, &context);
                if let Some(history) = self.history("nodes", &data.node.id, *range).await {
                    charts::insert_for_node(&mut page, name, &history, *range);
                }
                Ok((page, context))
            }
            PageAddress::Stack(name) => {
                let data = self.stack(name).await?;
                let context = self.context(&data.overview.time);
                self.with_application(dashboard::stack::page(&data, &context), context, "stack", name).await
            }
            PageAddress::Service(name, range, log_period) => {
                match service::request(&self.client, name).await? {
                    Some(mut data) => {
                        data.log_period = *log_period;
                        let context = self.context(&data.explanation.time);
                        let page = dashboard::service::page(&data, &context);
                        let (mut page, context) =
                            self.with_application(page, context, "service", &data.service.spec.name).await?;
                        if let Some(history) = self.history("services", &data.service.id, *range).await {
                            charts::insert_for_service(&mut page, &history, *range);
                        }
                        Ok((page, context))
                    }
                    None => {
                        let context = self.context(&SystemClock.now().to_rfc3339());
                        Ok((dashboard::service::missing_page(name), context))
                    }
                }
            }
        }
    }

    /// Requests the values of the charts. A page has no charts if this fails, for example with an older manager.
    async fn history(&self, kind: &str, id: &str, range: ChartRange) -> Option<UsageHistory> {
        let path = format!("/swarm/x/history/{kind}/{id}?seconds={}&consistency=local", range.seconds());
        self.client.get(&path).await.ok()
    }

    /// Adds the domains, volumes and schedules of the services that the parameter `key` selects.
    async fn with_application(
        &self,
        mut page: Page,
        context: PageContext,
        key: &str,
        value: &str,
    ) -> Result<(Page, PageContext), ClientError> {
        let parts = self.client.get(&format!("/swarm/x/application?{key}={}", escape(value))).await?;
        dashboard::application::insert(&mut page, &parts, &context);
        Ok((page, context))
    }

    /// Requests the data for the page of a node. Uses the state that the connected manager has stored, so that the page
    /// also works without a quorum.
    async fn node(&self, name: &str) -> Result<NodePageData, ClientError> {
        let node: Node = self.client.get(&format!("/nodes/{}?consistency=local", escape(name))).await?;
        let tasks = with_filters("/tasks", &[FilterOption { key: "node".into(), value: node.id.clone() }]);
        let tasks = format!("{tasks}&consistency=local");
        let (overview, tasks): (ClusterOverview, Vec<Task>) =
            tokio::try_join!(self.client.get("/swarm/x/overview"), self.client.get(&tasks))?;
        // Only the leader has the load values. The page also works without a leader, so errors and timeouts result in
        // empty values.
        let load = async {
            let path = format!("/swarm/x/load/nodes/{}?consistency=local", node.id);
            let response =
                tokio::time::timeout(DASHBOARD_LOAD_WAIT, self.client.get::<NodeLoad>(&path)).await;
            response.ok().and_then(Result::ok).unwrap_or_default()
        };
        let nodes = async {
            let is_needed = tasks.iter().any(dashboard::node::has_constraints);
            if is_needed { self.client.get("/nodes?consistency=local").await } else { Ok(Vec::new()) }
        };
        let (load, nodes) = tokio::join!(load, nodes);
        Ok(NodePageData { load, nodes: nodes?, node, overview, tasks })
    }

    async fn stack(&self, name: &str) -> Result<StackPageData, ClientError> {
        let name_in_path = escape(name);
        let history = format!("/swarm/x/stacks/{name_in_path}/history?consistency=local");
        let overview = format!("/swarm/x/overview?stack={name_in_path}");
        let (revisions, overview) = tokio::try_join!(self.client.get(&history), self.client.get(&overview))?;
        Ok(StackPageData { name: name.into(), overview, revisions })
    }

    /// Returns the context of a page. `time` is the time of the managers if the page contains their data, so that the
    /// displayed durations are correct even if the clock of this machine is wrong.
    fn context(&self, time: &str) -> PageContext {
        self.context_at(Timestamp::from_rfc3339(time).unwrap_or_default())
    }

    pub fn context_at(&self, now: Timestamp) -> PageContext {
        PageContext { cluster: self.cluster.clone(), options: self.options.clone(), role: self.role(), now }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_selects_the_page() {
        let overview = |filter: &str| Some(PageAddress::Overview { filter: filter.into() });
        #[rustfmt::skip]
        let cases = [ // path, query, page
            ("",        "",                       overview("")),
            ("",        "filter=a+b%2Bc%26&x=1",  overview("a b+c&")),
            ("node",    "filter=x&name=n1",       Some(PageAddress::Node("n1".into(), ChartRange::Hour))),
            ("service", "name=%ff",               Some(PageAddress::Service("\u{fffd}".into(), ChartRange::Hour, None))),
            ("service", "name=a&range=day&from=1&to=2", Some(PageAddress::Service("a".into(), ChartRange::Day, Some((1, 2))))),
            ("service", "names=web",              None),
            ("live/",   "",                       None),
        ];
        for (path, query, expected) in cases {
            assert_eq!(PageAddress::parse(path, query), expected, "{path}?{query}");
        }
    }
}
