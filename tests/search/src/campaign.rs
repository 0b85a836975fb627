//! Plays scenarios, each in a process of its own. Stores and reduces the counterexamples, and prints the totals.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, anyhow, ensure};
use model::time::Clock;
use nix::sys::resource::UsageWho;
use system::clock::SystemClock;

use crate::check::Violation;
use crate::run::RunOutcome;
use crate::simulated::kernel::{isolated_command, processor_time};
use crate::{SearchOptions, generate, reduce};

struct PlayedScenario {
    outcome: RunOutcome,
    log: String,
}

pub fn run(options: &SearchOptions) -> anyhow::Result<ExitCode> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "only root can create the machines, and mark the data of their volumes"
    );
    fs::create_dir_all(&options.out)?;
    harness::binary::swarm(); // the build is not part of the measured times
    let began_at = SystemClock.monotonic();
    let processor_before = processor_time(UsageWho::RUSAGE_CHILDREN)?;
    let mut totals: BTreeMap<String, u64> = BTreeMap::new();
    for index in 0.. {
        let has_time = index == 0 || options.time > Some(SystemClock.monotonic().since(began_at));
        let (name, steps) = match options.scenarios.get(index) {
            Some(file) => {
                let text =
                    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
                (file.file_stem().unwrap_or_default().display().to_string(), parse(&text))
            }
            None if has_time => {
                let seed = options.seed + index as u64;
                (format!("seed-{seed}"), generate::scenario(seed))
            }
            None => break,
        };
        let played = play(options, &steps)?;
        for (name, count) in played.outcome.counts.clone().into_iter().chain([("scenarios".into(), 1)]) {
            *totals.entry(name).or_default() += count;
        }
        let Some(violation) = &played.outcome.violation else {
            println!("{name}: passed");
            fs::write(options.out.join("passed.log"), played.log)?;
            continue;
        };
        println!("{name}: {violation}");
        *totals.entry("counterexamples".into()).or_default() += 1;
        store(options, &name, &steps, &played)?;
        if !options.keep_going {
            print_reduced(options, &name, &steps[..played.outcome.steps], violation)?;
            return Ok(ExitCode::FAILURE);
        }
    }
    totals.iter().for_each(|(name, count)| println!("{count:>9} {name}"));
    if let Some(seconds) = totals.get("seconds").filter(|_| !options.real) {
        let speed =
            *seconds as f64 / (processor_time(UsageWho::RUSAGE_CHILDREN)? - processor_before).as_secs_f64();
        println!("{speed:>9.0} simulated seconds for each second of processor time");
    }
    Ok(if totals.contains_key("counterexamples") { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Returns the steps of a scenario, without its comments.
pub fn parse(text: &str) -> Vec<String> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(Into::into)
        .collect()
}

fn play(options: &SearchOptions, steps: &[String]) -> anyhow::Result<PlayedScenario> {
    let mut command = if options.real { Command::new(std::env::current_exe()?) } else { isolated_command()? };
    command.arg("--play").args(options.real.then_some("--real"));
    command.env("SWARM_BIN", std::path::absolute(harness::binary::swarm())?);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("no input")?.write_all(steps.join("\n").as_bytes())?;
    let output = child.wait_with_output()?;
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    let outcome = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let error = anyhow!("{}: {}", output.status, log.lines().last().unwrap_or_default());
        RunOutcome { violation: Some(Violation::of_run(&error)), steps: steps.len(), ..RunOutcome::default() }
    });
    Ok(PlayedScenario { outcome, log })
}

fn store(
    options: &SearchOptions,
    name: &str,
    steps: &[String],
    played: &PlayedScenario,
) -> anyhow::Result<()> {
    let rule = played.outcome.violation.as_ref().map_or("", |violation| &violation.rule);
    let scenario = format!("# {rule}\n{}\n", steps[..played.outcome.steps].join("\n"));
    fs::write(options.out.join(format!("{name}.txt")), scenario)?;
    Ok(fs::write(options.out.join(format!("{name}.log")), &played.log)?)
}

fn print_reduced(
    options: &SearchOptions,
    name: &str,
    steps: &[String],
    violation: &Violation,
) -> anyhow::Result<()> {
    // Each attempt would take minutes on real machines.
    if !options.real {
        println!("reducing {} steps", steps.len());
        // A violation can appear some seconds after its cause. With a final wait, the steps in between can be removed.
        let steps = [steps, &["wait 20s".into()]].concat();
        reduce::reduce(steps, |shorter| {
            play(options, shorter).is_ok_and(|played| {
                let is_same =
                    played.outcome.violation.as_ref().is_some_and(|found| found.rule == violation.rule);
                is_same && store(options, name, shorter, &played).is_ok()
            })
        });
    }
    let file = options.out.join(format!("{name}.txt"));
    println!("\n{}\nThis scenario is in {}, next to its log.", fs::read_to_string(&file)?, file.display());
    Ok(())
}
