//! `swarm stack history`: lists the revisions of a stack.

use model::engine_api::stack::StackRevision;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::changes::with_short_digests;
use super::files::stack_name;
use super::path;
use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{human, print};

/// Show the history of a stack
///
/// Each deployment that changes a stack creates a revision. The newest revisions are kept and listed first. Use `swarm
/// stack rollback --to NUMBER` to restore one of them.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Number .State .Since .At .Author .Commit .Images .Services .Changes

Examples:
  swarm stack history
  swarm stack history --format '{{.Number}} {{.Changes}}' shop")]
pub struct Args {
    /// Name of the stack [default: the stack of the Compose file in this directory]
    pub stack: Option<String>,

    #[command(flatten)]
    pub list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Number", "NUMBER"),
        ("State", "STATE"),
        ("Since", "SINCE"),
        ("At", "AT"),
        ("Author", "AUTHOR"),
        ("Commit", "COMMIT"),
        ("Images", "IMAGES"),
        ("Services", "SERVICES"),
        ("Changes", "CHANGES"),
    ],
    table: "{{.Number}}\t{{.State}}\t{{.Since}}\t{{.Author}}\t{{.Commit}}\t{{.Changes}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let stack = stack_name(args.stack)?;
    let revisions: Vec<StackRevision> = client.get(&format!("{}/history", path(&stack))).await?;
    let now = SystemClock.now();
    let rows: Vec<Value> = revisions.iter().map(|revision| row(revision, now)).collect();
    print(&LISTING.show(&args.list, false, &rows)?)?;
    Ok(())
}

fn row(revision: &StackRevision, now: Timestamp) -> Value {
    let restored = revision.restored.map(|number| format!("revision {number} restored"));
    let changes: Vec<String> = restored
        .into_iter()
        .chain(revision.failure.iter().map(|failure| failure.reason.clone()))
        .chain(revision.changes.iter().cloned())
        .collect();
    json!({
        "Number": revision.number,
        "State": revision.state_text(),
        "Since": human::ago(&revision.created_at, now),
        "At": revision.created_at,
        "Author": revision.release.person_with(&revision.author),
        "Commit": revision.release.to_string(),
        "Images": Vec::from_iter(revision.images.iter().map(|(service, image)| format!("{service}={image}"))).join(" "),
        "Services": revision.services,
        "Changes": with_short_digests(&changes.join("; ")),
    })
}

#[cfg(test)]
mod tests {
    use model::engine_api::stack::RevisionState;

    use super::*;
    use crate::output::listing::ListFormat;

    #[test]
    fn revisions_are_listed_with_their_changes() {
        let revision = |number: u64, restored: Option<u64>, changes: &[&str]| StackRevision {
            number,
            restored,
            created_at: Timestamp(number * 60_000_000_000).to_rfc3339(),
            current: number == 3,
            state: if number == 2 { RevisionState::Failed } else { RevisionState::Succeeded },
            author: "ann".into(),
            services: 2,
            changes: changes.iter().map(|change| (*change).to_owned()).collect(),
            ..StackRevision::default()
        };
        let image = "service shop_web: Image nginx:1 -> nginx:2";
        let revisions = [revision(3, Some(1), &["network shop_a removed"]), revision(2, None, &[image])];
        let rows: Vec<Value> =
            revisions.iter().map(|revision| row(revision, Timestamp(240_000_000_000))).collect();
        let flags = ListFlags { format: ListFormat::Table, no_trunc: true };
        let shown = LISTING.show(&flags, false, &rows).expect("format the list");
        let expected = "\
NUMBER    STATE     SINCE                AUTHOR    COMMIT    CHANGES
3         current   About a minute ago   ann                 revision 1 restored; network shop_a removed
2         failed    2 minutes ago        ann                 service shop_web: Image nginx:1 -> nginx:2
";
        assert_eq!(shown, expected);
    }
}
