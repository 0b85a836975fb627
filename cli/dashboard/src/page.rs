//! A page of the dashboard: a title and parts, within the frame that all pages share.

use askama::Template;
use model::object::AccessRole;
use model::time::Timestamp;

use crate::cluster_options::ClusterOptions;
use crate::component::ClockTime;
use crate::part::Part;

/// What all pages need in addition to their own data.
#[derive(Clone, Debug)]
pub struct PageContext {
    /// Name of the context or lab, or hostname of the connected node. The header shows it.
    pub cluster: String,
    /// Options that select this cluster. All commands on the pages contain them, because users paste the commands into
    /// terminals with another default cluster.
    pub options: ClusterOptions,
    /// Role of the user. Pages omit actions that the role does not permit.
    pub role: AccessRole,
    /// Time of the data. Pages calculate ages, such as `ready for 3 d`, relative to this time.
    pub now: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Title of the browser window, without the names of the cluster and of the product.
    pub title: String,
    /// Breadcrumbs from the overview to this page. Empty for the overview.
    pub crumbs: Vec<Crumb>,
    pub rows: Vec<Row>,
}

/// A breadcrumb in the header of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crumb {
    pub text: String,
    /// Address of the page, or `None` for the current page.
    pub link: Option<String>,
}

/// A row of a page: one part, or two parts side by side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    Full(Part),
    Halves(Part, Part),
    /// Two parts whose panels have the same height.
    EvenHalves(Part, Part),
}

#[derive(Template)]
#[template(path = "page.html")]
struct PageTemplate<'a> {
    page: &'a Page,
    context: &'a PageContext,
    time: ClockTime,
}

impl Page {
    /// Returns the complete HTML document.
    pub fn to_html(&self, context: &PageContext) -> String {
        let template = PageTemplate { page: self, context, time: ClockTime(context.now) };
        context.options.add_to_html(&template.render().expect("templates only write to memory"))
    }

    /// Returns the title of the browser window.
    pub fn full_title(&self, context: &PageContext) -> String {
        format!("{} · {} · Swarm", self.title, context.cluster)
    }

    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.rows
            .iter()
            .flat_map(|row| match row {
                Row::Full(part) => [Some(part), None],
                Row::Halves(left, right) | Row::EvenHalves(left, right) => [Some(left), Some(right)],
            })
            .flatten()
    }

    /// Returns the content of the element `main`.
    pub fn main(&self) -> String {
        let row = |row: &Row| match row {
            Row::Full(part) => part.to_html(),
            Row::Halves(left, right) => {
                format!("<div class=\"halves\">{}{}</div>", left.to_html(), right.to_html())
            }
            Row::EvenHalves(left, right) => {
                format!("<div class=\"halves even\">{}{}</div>", left.to_html(), right.to_html())
            }
        };
        self.rows.iter().map(row).collect()
    }
}
