//! Writes a random scenario for a seed. Pure.
//!
//! Each seed enables a few features and faults, so that rare combinations occur. The generator does not know the state of
//! the cluster. Many of its commands are therefore careless, and Swarm must refuse them.
//!
//! In the tables, `{a|b}` is a random choice, and `;` separates steps. `steps` describes them.

use model::random::{Random, SeededRandom};

const ACTIONS: usize = 24;
const FEATURES_MAX: usize = 5;
const FAULTS_MAX: usize = 3;

/// Small clusters make tasks meet on one node, and leave the scheduler few ways out.
const CLUSTER: &str = "managers {3|3|1|1 without n2|1 without n2 n3|1 without n2 n3}";
const DATABASE: &str = "service db data={volume|volume|volume|volume|slots|folder|anonymous}";
const WEB: &str = "service web expose={route|port} replicas={1|2|3}";
const NODE: &str = "{@db|@db|@db|@db|@web|@web|n1|n2|n3|n4}";
const USER: &str = "{|||operator}";
const PAUSE: &str = "{||wait 1s|wait 3s|wait 6s|wait 10s|wait 10s|wait 25s}";
/// Before a deployment, users edit any services in addition to the one that an action names.
const DEPLOY: &str = "{|||service db|service web|service reader}; deploy";

/// What users of one feature write into their first Compose file, and what they do later.
struct SearchFeature {
    setup: &'static str,
    actions: &'static [&'static str],
}

/// Every seed has these actions.
const BASIC_ACTIONS: [&str; 2] = ["service {db|web}; DEPLOY", "{deploy|note}"];

const FEATURES: &[SearchFeature] = &[
    SearchFeature {
        setup: "service batch cpus=30 replicas=7 swarm.priority=-1; service db cpus=20 swarm.priority={-5|0|5}",
        actions: &[
            "service urgent cpus=30 replicas={1|2} swarm.priority={-1|0}; DEPLOY",
            "USER scale batch {0|12}",
        ],
    },
    // Required rules for `web` could leave no room for its new tasks, which is a condition of G6.
    SearchFeature {
        setup: "service web swarm.placement.{affinity|anti-affinity}={db|web}{|:node.labels.zone}:prefer",
        actions: &[
            "service cache swarm.placement.affinity={|db|web} swarm.placement.anti-affinity={|cache|batch} replicas={1|2}; DEPLOY",
        ],
    },
    SearchFeature {
        setup: "service web cpus=3 swarm.strategy=binpack",
        actions: &["service web swarm.strategy={spread|binpack}; DEPLOY", "USER scale web {1|2|4}"],
    },
    SearchFeature {
        setup: "service sidecar with={web|web|db} {|failure_action=rollback}",
        actions: &["service sidecar quality={good|good|missing}; DEPLOY", "USER rollback; {|check}"],
    },
    SearchFeature {
        setup: "service vpn; service db with=vpn",
        actions: &["service vpn quality={good|good|crash|missing}; DEPLOY", "USER move {n1|n2|n3|n4}"],
    },
    SearchFeature {
        setup: "service web {|failure_action=rollback}; service db {|failure_action=rollback} {|order=start-first}",
        actions: &[
            "service web quality={good|slow|errors|deaf|crash|missing}; DEPLOY",
            "service db quality={good|good|crash|missing}; DEPLOY",
            "USER rollback; {|check|check}",
        ],
    },
    SearchFeature {
        setup: "service web swarm.rollout.canary={1|1|100%} swarm.rollout.hold={manual|manual|20s} \
                swarm.rollout.keep={0s|20s} {|failure_action=rollback}",
        actions: &[
            "service web quality={good|good|good|errors|crash}; DEPLOY; PAUSE; USER {promote|promote|abort|note}",
            "USER {promote|promote|abort}",
            "USER rollback; {|check|check}",
        ],
    },
    SearchFeature {
        setup: "service web {|swarm.scale=1..3 AUTOSCALE|swarm.scale=0..3 AUTOSCALE} {|after=db}",
        actions: &["USER scale web {1|2|3}"],
    },
    SearchFeature {
        setup: "service web replicas=3 quality=uneven",
        actions: &["service web quality={good|uneven} swarm.exclude-failing={|true|false}; DEPLOY"],
    },
    SearchFeature { setup: "", actions: &["service web swarm.health.tcp={|80}; DEPLOY"] },
    SearchFeature { setup: "service {db|web} secret=key", actions: &["USER rotate", "check"] },
    SearchFeature {
        setup: "",
        actions: &["USER scale db {0|1|1|2|3}", "scale db {0|2|3}; PAUSE; ACTION; scale db 1; {||check}"],
    },
    SearchFeature {
        setup: "",
        actions: &["service db name={db|store|postgres}; deploy {|--prune}", "remove; PAUSE; deploy"],
    },
    SearchFeature { setup: "", actions: &["service reader share=SHARE; DEPLOY; {||check}"] },
    SearchFeature {
        setup: "",
        actions: &[
            "service job swarm.schedule.overlap={forbid|allow|replace} swarm.schedule.timeout={|1s}; deploy",
        ],
    },
    SearchFeature {
        setup: "service db {|copy=10s|copy=10s|copy=10s swarm.volume.writers=one}",
        actions: &["USER move {n1|n2|n3|n4}", "RECOVER", "{release|cancel}"],
    },
    SearchFeature {
        setup: "",
        actions: &[
            "backup; PAUSE; ACTION; restore",
            "backup-cluster; ACTION; ACTION; restore-cluster",
            "{restore|restore-cluster}",
        ],
    },
    SearchFeature { setup: "", actions: &["drain NODE; PAUSE; ACTION; {|ACTION}; {activate|activate|}"] },
    SearchFeature {
        setup: "entry",
        actions: &[
            "drain @entry; PAUSE; {|ACTION}; activate",
            "note; fault {crash|kill-daemon|cut|cut|slow} @entry; wait {1s|10s|25s}; {|ACTION}; heal",
        ],
    },
    SearchFeature {
        setup: "service {db|web} restart=on-failure",
        actions: &["kill {db|web}", "fault stop-engine NODE; wait {1s|10s}; heal; {|check}"],
    },
    SearchFeature { setup: "", actions: &["interrupt {NODE|n1} {1s|2s|3s|5s}"] },
    SearchFeature { setup: "", actions: &["foreign-writer"] },
    SearchFeature { setup: "", actions: &["note; replace-oldest; {||check}"] },
    SearchFeature {
        setup: "",
        actions: &["prune NODE", "note; {replace-disk|reinstall} NODE; PAUSE; {|RECOVER}"],
    },
    SearchFeature {
        setup: "",
        actions: &["vault; operator attack {update|volume|secret|bind|capability|clone|disarm|join}"],
    },
];

const FAULTS: [&str; 8] = [
    "crash",
    "kill-daemon",
    "cut",
    "broken-path",
    "kill-engine",
    "stop-engine",
    "slow",
    "{clock-ahead|clock-behind}",
];
/// Some faults last long, and admins often react to them.
const FAULT: &str =
    "note; fault KIND NODE; {wait 1s|wait 10s|wait 10s|check}; {|ACTION|ACTION; ACTION|RECOVER; PAUSE}; heal";

/// Abbreviations in the tables.
const WORDS: [(&str, &str); 6] = [
    ("NODE", NODE),
    ("USER", USER),
    ("PAUSE", PAUSE),
    ("DEPLOY", DEPLOY),
    ("RECOVER", "recover {||n1|n2|n3|n4}"),
    ("AUTOSCALE", "swarm.scale.connections=1 swarm.scale.cooldown=30s"),
];

struct ScenarioWriter {
    random: SeededRandom,
    enabled: Vec<String>,
    actions: usize,
    steps: Vec<String>,
}

pub fn scenario(seed: u64) -> Vec<String> {
    let random = SeededRandom::new(seed, "scenario");
    let enabled = BASIC_ACTIONS.map(String::from).into();
    let mut writer = ScenarioWriter { random, enabled, actions: 0, steps: Vec::new() };
    [CLUSTER, DATABASE, WEB].into_iter().for_each(|pattern| writer.write(pattern));
    writer.enable_features();
    writer.enable_faults();
    writer.write("deploy; wait {1s|15s|15s|15s}");
    while writer.actions < ACTIONS {
        writer.write("ACTION");
    }
    writer.write("heal; activate; check");
    writer.steps
}

impl ScenarioWriter {
    fn enable_features(&mut self) {
        let share = self.choose("{volume|folder|nested}");
        let mut unused = Vec::from_iter(FEATURES);
        for _ in 0..2 + self.below(FEATURES_MAX - 1) {
            let feature = unused.remove(self.below(unused.len()));
            self.write(feature.setup);
            self.enabled.extend(feature.actions.iter().map(|action| action.replace("SHARE", &share)));
        }
    }

    /// Half of the seeds have no faults, because the guarantee about requests does not hold around a fault.
    fn enable_faults(&mut self) {
        for _ in 0..self.below(2) * (1 + self.below(FAULTS_MAX)) {
            let kind = FAULTS[self.below(FAULTS.len())];
            self.enabled.push(FAULT.replace("KIND", kind));
        }
    }

    fn write(&mut self, pattern: &str) {
        let text = self.choose(pattern);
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

    /// Replaces the abbreviations, and each list of choices by one of them. Lists can contain lists.
    fn choose(&mut self, pattern: &str) -> String {
        let mut text =
            WORDS.iter().fold(pattern.to_owned(), |text, (word, meaning)| text.replace(word, meaning));
        while let Some(start) = text.rfind('{') {
            let end = start + text[start..].find('}').expect("each list of choices is closed");
            let choices: Vec<&str> = text[start + 1..end].split('|').collect();
            let choice = choices[self.below(choices.len())].to_owned();
            text.replace_range(start..=end, &choice);
        }
        text
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }
}
