//! Writes a random scenario for a seed. Pure.
//!
//! Each seed enables a random subset of the options, commands and faults, so that rare combinations occur. The generator
//! does not know the state of the cluster. Many of its commands are therefore careless, and Swarm must refuse them.
//!
//! In the tables, `{a|b}` is a random choice, and `;` separates steps. `steps` describes them.

use model::random::{Random, SeededRandom};

const ACTIONS: usize = 14;
/// With 4, a seed enables about a quarter of the commands and faults.
const ENABLED_ONE_IN: usize = 4;
const NODE: &str = "{@db|@db|@db|@web|@web|n1|n2|n3|n4}";
const PAUSE: &str = "{||wait 1s|wait 3s|wait 10s|wait 20s|wait 40s|check}";

/// The first version of the application. Each of the options is enabled for a third of the seeds.
const SERVICES: [(&str, &[&str]); 2] = [
    (
        "service db data={volume|volume|volume|slots|folder|anonymous}",
        &[
            "copy=20s",
            "copy=20s swarm.volume.writers=one",
            "order=start-first",
            "failure_action=rollback",
            "secret=key",
        ],
    ),
    (
        "service web expose={route|port} replicas={1|2|3}",
        &[
            "swarm.rollout.canary={1|1|100%} swarm.rollout.hold={manual|20s} swarm.rollout.keep={0s|20s}",
            "swarm.scale={0..3|1..3} swarm.scale.connections=1 swarm.scale.cooldown=30s",
            "failure_action=rollback",
            "after=db",
            "secret=key",
        ],
    ),
];

const COMMANDS: [&str; 25] = [
    "service web quality={good|slow}; deploy",
    "service web quality={good|errors|deaf|crash|missing}; deploy",
    "service db quality={good|good|crash|missing}; deploy",
    "service web quality={good|good|crash}; service {db|reader}; deploy",
    "service db name={db|store|postgres}; deploy {|--prune}",
    "service reader share=SHARE; deploy",
    "service job swarm.schedule.overlap={forbid|allow|replace}; deploy",
    "{|remove;} PAUSE; deploy",
    "{|||operator} rollback; check",
    "{|||operator} rollback",
    "{|||operator} scale db {0|1|1|2}",
    "scale db {0|2}; PAUSE; ACTION; scale db 1",
    "{|||operator} scale web {1|2|3}",
    "{|||operator} {promote|promote|abort}",
    "{|||operator} rotate",
    "drain NODE; PAUSE; ACTION; {activate|activate|}",
    "{|||operator} move {n1|n2|n3|n4}",
    "recover {||n1|n2|n3|n4}",
    "{release|cancel}",
    "backup; PAUSE; ACTION; restore",
    "backup-cluster; ACTION; restore-cluster",
    "restore-cluster",
    "prune NODE",
    "vault; operator attack {update|volume|secret|bind|capability|clone|disarm}",
    "note; {replace-disk|reinstall} NODE",
];

const FAULTS: [&str; 6] =
    ["crash", "kill-daemon", "cut", "kill-engine", "slow", "{clock-ahead|clock-behind}"];

struct ScenarioWriter {
    random: SeededRandom,
    enabled: Vec<String>,
    actions: usize,
    steps: Vec<String>,
}

pub fn scenario(seed: u64) -> Vec<String> {
    let random = SeededRandom::new(seed, "scenario");
    let mut writer = ScenarioWriter { random, enabled: Vec::new(), actions: 0, steps: Vec::new() };
    writer.enable_actions();
    writer.write("managers {1|3}");
    for (service, options) in SERVICES {
        let enabled: Vec<&str> = options.iter().copied().filter(|_| writer.below(3) == 0).collect();
        writer.write(&format!("{service} {}", enabled.join(" ")));
    }
    writer.write("deploy; wait {1s|20s|20s|20s}");
    while writer.actions < ACTIONS {
        writer.write("ACTION");
    }
    writer.write("heal; activate; check");
    writer.steps
}

impl ScenarioWriter {
    fn enable_actions(&mut self) {
        let share = self.choose("{volume|folder|nested}");
        let commands = COMMANDS.map(|command| command.replace("SHARE", &share));
        let faults = FAULTS.map(|fault| format!("note; fault {fault} NODE; PAUSE; {{|ACTION|ACTION}}; heal"));
        while self.enabled.len() < 2 {
            let all = commands.iter().chain(&faults);
            self.enabled = all.filter(|_| self.below(ENABLED_ONE_IN) == 0).cloned().collect();
        }
    }

    fn write(&mut self, pattern: &str) {
        let text = self.choose(&pattern.replace("NODE", NODE).replace("PAUSE", PAUSE));
        for step in text.split(';').map(|step| Vec::from_iter(step.split_whitespace()).join(" ")) {
            match step.as_str() {
                "ACTION" if self.actions < ACTIONS => {
                    self.actions += 1;
                    let index = self.below(self.enabled.len());
                    self.write(&format!("{}; PAUSE", self.enabled[index]));
                }
                "ACTION" | "" => {}
                _ => self.steps.push(step),
            }
        }
    }

    /// Replaces each list of choices by one of them.
    fn choose(&mut self, pattern: &str) -> String {
        let Some((start, rest)) = pattern.split_once('{') else { return pattern.into() };
        let (choices, rest) = rest.split_once('}').expect("each list of choices is closed");
        let choices: Vec<&str> = choices.split('|').collect();
        let choice = choices[self.below(choices.len())];
        format!("{start}{choice}{}", self.choose(rest))
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }
}
