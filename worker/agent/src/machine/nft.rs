//! Applies packet filter rules with the program `nft`.

use tokio::process::Command;

use super::program;

/// Returns a script that deletes a table if it exists.
pub fn delete_table(family: &str, table: &str) -> String {
    // The first line creates the table if it does not exist, because deleting a missing table is an error.
    format!("table {family} {table}\ndelete table {family} {table}\n")
}

/// Applies all rules of the script, or none of them after an error. The error text is shown to users.
pub async fn apply(script: &str) -> anyhow::Result<()> {
    program::run(Command::new("nft").args(["-f", "-"]).kill_on_drop(true), "nftables", script).await.map(drop)
}
