//! Applies packet filter rules with the program `nft`.

use model::limits::MESH_LATE_RESPONSE_WAIT;
use tokio::process::Command;
use tokio::sync::OnceCell;

use super::{program, ruleset};

/// Returns a script that deletes a table if it exists.
pub fn delete_table(family: &str, table: &str) -> String {
    // The first line creates the table if it does not exist, because deleting a missing table is an error.
    format!("table {family} {table}\ndelete table {family} {table}\n")
}

/// Applies all rules of the script, or none of them after an error. The error text is shown to users.
pub async fn apply(script: &str) -> anyhow::Result<()> {
    program::run(Command::new("nft").args(["-f", "-"]).kill_on_drop(true), "nftables", script).await?;
    ruleset::record_own_change();
    Ok(())
}

/// Returns the definition of the timeout `late_responses`. With it, the kernel keeps the translation of a silent UDP flow for
/// longer than 30 seconds. Returns `None` if the kernel has no such timeouts.
pub async fn late_responses() -> Option<&'static str> {
    static DEFINITION: OnceCell<String> = OnceCell::const_new();
    let check = async || {
        let seconds = MESH_LATE_RESPONSE_WAIT.as_secs();
        let definition = format!(
            "ct timeout late_responses {{ protocol udp; l3proto ip; policy = {{ unreplied: {seconds}, replied: {seconds} }}; }}"
        );
        let script = format!("table ip swarm-check {{\n{definition}\n}}\n");
        let checked =
            program::run(Command::new("nft").args(["--check", "-f", "-"]), "nftables", &script).await;
        checked.map(|_| definition)
    };
    // A failure is not cached, because `nft` may only have timed out.
    DEFINITION.get_or_try_init(check).await.ok().map(String::as_str)
}
