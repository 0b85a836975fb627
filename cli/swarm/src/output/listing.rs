//! Output of commands that list objects: the options `--format` (`table`, `table TEMPLATE`, `json` or a template),
//! `--no-trunc` and `-q`.

use std::str::FromStr;
use std::sync::Arc;

use model::object::id::SHORT_ID_LENGTH;
use serde_json::Value as Json;

use super::template::{OutputTemplateError, Template};
use super::{printable, table};
use crate::exit::CommandFailure;

/// Options that most commands have if they print a list.
#[derive(Clone, Debug, clap::Args)]
pub struct ListFlags {
    /// Format output using a custom template: `table`, `table TEMPLATE`, `json`, or a Go template for each row
    #[arg(long, default_value = "table", hide_default_value = true)]
    pub format: ListFormat,

    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
}

impl ListFlags {
    /// Returns the ID of an object as lists show it: short, unless the user has set `--no-trunc`.
    pub fn id<'a>(&self, id: &'a str) -> &'a str {
        let short = if self.no_trunc { None } else { id.get(..SHORT_ID_LENGTH) };
        short.unwrap_or(id)
    }
}

/// Value of `--format` for a list. It is parsed with the other options, so that an invalid template fails before the
/// first request to the daemon.
#[derive(Clone, Debug)]
pub enum ListFormat {
    /// Table with the default columns of the command.
    Table,
    TableOf(Arc<Template>),
    /// Prints each row as a JSON object on its own line.
    Json,
    Rows(Arc<Template>),
}

impl FromStr for ListFormat {
    type Err = CommandFailure;

    fn from_str(text: &str) -> Result<Self, CommandFailure> {
        let template = |text: &str| {
            // Replaces `\t` and `\n`, which users write in templates, because the shell does not replace them.
            let text = text.trim_matches(' ').replace("\\t", "\t").replace("\\n", "\n");
            Template::parse(&text).map(Arc::new).map_err(parsing_error)
        };
        match text {
            "" | "table" => Ok(Self::Table),
            "json" => Ok(Self::Json),
            text => match text.strip_prefix("table ") {
                Some(columns) => template(columns).map(Self::TableOf),
                None => template(text).map(Self::Rows),
            },
        }
    }
}

/// Returns the usage error for an invalid template, with Docker's message.
pub fn parsing_error(error: OutputTemplateError) -> CommandFailure {
    CommandFailure::usage(format!("template parsing error: {error}"))
}

/// Columns of one kind of list.
pub struct Listing<'a> {
    /// Name and title of each column. Rows and templates refer to a column by its name. The first column identifies the
    /// object, and is the only column that `--quiet` prints.
    pub columns: &'a [(&'a str, &'a str)],
    /// Template with the columns of the default table.
    pub table: &'a str,
}

impl Listing<'_> {
    /// Formats `rows`, which are JSON objects with the names in `columns`. `quiet` prints only the first column, unless
    /// the user has set a format.
    pub fn show(&self, flags: &ListFlags, quiet: bool, rows: &[Json]) -> Result<String, CommandFailure> {
        match &flags.format {
            ListFormat::Table if quiet => lines(&built_in(&format!("{{{{.{}}}}}", self.columns[0].0)), rows),
            ListFormat::Table => self.table(&built_in(self.table), flags.no_trunc, rows),
            ListFormat::TableOf(template) => self.table(template, flags.no_trunc, rows),
            ListFormat::Rows(template) => lines(template, rows),
            ListFormat::Json => Ok(rows.iter().map(|row| format!("{row}\n")).collect()),
        }
    }

    /// Returns the default table with a tab between two cells, for a caller that lays it out itself.
    pub fn cells(&self, rows: &[Json]) -> Result<String, CommandFailure> {
        self.cells_of(&built_in(self.table), rows)
    }

    fn table(&self, template: &Template, no_trunc: bool, rows: &[Json]) -> Result<String, CommandFailure> {
        Ok(table::show(&self.cells_of(template, rows)?, no_trunc))
    }

    fn cells_of(&self, template: &Template, rows: &[Json]) -> Result<String, CommandFailure> {
        let titles = self.columns.iter().map(|(key, title)| ((*key).to_owned(), Json::from(*title)));
        let header = template.render_header(&Json::Object(titles.collect())).map_err(parsing_error)?;
        let mut rows = rows.to_vec();
        rows.iter_mut().for_each(printable::escape_all);
        Ok(format!("{header}\n{}", lines(template, &rows)?))
    }
}

fn built_in(template: &str) -> Template {
    Template::parse(template).expect("tests check all built-in templates")
}

fn lines(template: &Template, rows: &[Json]) -> Result<String, CommandFailure> {
    let mut text = String::new();
    for row in rows {
        text.push_str(&template.render(row).map_err(parsing_error)?);
        text.push('\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const LISTING: Listing<'_> =
        Listing { columns: &[("ID", "ID"), ("Name", "NAME"), ("Self", "")], table: "{{.ID}}\t{{.Name}}" };

    #[test]
    fn every_list_format() {
        let rows = [
            json!({"ID": "a", "Name": "Web", "Self": true}),
            json!({"ID": "b", "Name": "db", "Self": false}),
        ];
        #[rustfmt::skip]
        let cases = [
            ("table", false, Ok("ID        NAME\na         Web\nb         db\n")),
            ("table", true,  Ok("a\nb\n")),
            ("json",  false, Ok("{\"ID\":\"a\",\"Name\":\"Web\",\"Self\":true}\n{\"ID\":\"b\",\"Name\":\"db\",\"Self\":false}\n")),
            ("{{.Name}}", true, Ok("Web\ndb\n")),
            (r"{{.ID}}\t{{.Name}}\n", false, Ok("a\tWeb\n\nb\tdb\n\n")),
            (r"table {{lower .Name}}\t{{.ID}}{{if .Self}} *{{end}}", false, Ok("NAME      ID\nweb       a *\ndb        b\n")),
            ("{{.Nope}}", false, Err("template parsing error: template: :1:2: executing \"\" at <.Nope>: map has no entry for key \"Nope\"")),
        ];
        for (format, quiet, expected) in cases {
            let flags = ListFlags { format: format.parse().expect("a format"), no_trunc: true };
            let shown = LISTING.show(&flags, quiet, &rows);
            let shown = shown.map_err(|failure| failure.text);
            assert_eq!(
                shown.as_deref(),
                expected.map_err(str::to_owned).as_ref().map(|text| *text),
                "{format}"
            );
        }
        let flags = ListFlags { format: ListFormat::Table, no_trunc: true };
        let table = LISTING.show(&flags, false, &[json!({"ID": "a", "Name": "x\ny\t\u{1b}[2J"})]);
        assert_eq!(
            table.map_err(|failure| failure.text),
            Ok("ID        NAME\na         x\\ny\\t\\u{1b}[2J\n".into())
        );
        assert_eq!(
            "table {{.ID".parse::<ListFormat>().unwrap_err().to_string(),
            "template parsing error: template: :1: unclosed action"
        );
    }
}
