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

/// Creates the tables that `definitions` describes, or replaces their rules and the elements of their sets. Each table and
/// set must begin a line, and each chain with a hook must state its policy.
///
/// It empties the tables, and only deletes them if that fails: the kernel drops all packets in `packet_queue` whenever a chain
/// with a hook is deleted, and their connections then wait for a second. Emptying keeps `ct timeout` objects, so a changed
/// one needs a new name.
pub async fn replace_tables(definitions: &str) -> anyhow::Result<()> {
    let (mut flushes, mut deletions, mut table) = (String::new(), String::new(), String::new());
    for line in definitions.lines() {
        match Vec::from_iter(line.split_whitespace().take(3))[..] {
            ["table", family, name] => {
                table = format!("{family} {name}");
                flushes += &format!("flush table {table}\n");
                deletions += &delete_table(family, name);
            }
            ["set", name, _] => flushes += &format!("flush set {table} {name}\n"),
            _ => {}
        }
    }
    // This fails if a table or a set is new, or if a chain has another hook or priority. nftables 0.9.8 can then crash.
    if apply(&(flushes + definitions)).await.is_ok() {
        return Ok(());
    }
    apply(&(deletions + definitions)).await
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

#[cfg(test)]
mod tests {
    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn replaced_table_keeps_no_old_rule_or_element() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root can create a network namespace");
        // A chain with another priority must be created again.
        for (priority, subnet) in [(-10, "10.0.1.0/24"), (-10, "10.0.3.0/24"), (-20, "10.0.5.0/24")] {
            let definition = format!(
                "table ip t {{\n set s {{ type ipv4_addr; flags interval; elements = {{ {subnet} }}; }}\n \
                 chain c {{ type filter hook input priority {priority}; ip saddr @s drop; }}\n}}\n"
            );
            replace_tables(&definition).await.unwrap();
            let listed = program::run(Command::new("nft").arg("list ruleset"), "nftables", "").await.unwrap();
            assert!(listed.contains(&format!("elements = {{ {subnet} }}")), "{listed}");
            assert_eq!(listed.matches("drop").count(), 1, "{listed}");
        }
    }
}
