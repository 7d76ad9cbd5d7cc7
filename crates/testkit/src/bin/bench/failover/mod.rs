//! How long the loss of a node interrupts service, and that false alarms do no harm. Three control planes and a worker.

mod false_alarms;
mod trial;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::failover::{Fault, Lab};

use self::trial::{ROWS, Trial};
use crate::report;

const NODES: u8 = 4;
const API_VIP: &str = "198.19.0.100";
const LOAD_BALANCER: &str = "198.19.0.110";
/// Five faults and four nodes: 20 trials cover every pair.
const FAULTS: [Fault; 5] = [Fault::PowerLoss, Fault::LinkLoss, Fault::CannotSend, Fault::CannotReceive, Fault::Frozen];

pub fn run(binary: &Path, arguments: &[String]) -> Result<()> {
    let fast = |work: &dyn Fn(&mut Lab) -> Result<()>| {
        let pool = format!("--load-balancer-pool={LOAD_BALANCER}-{LOAD_BALANCER}");
        let mut lab = Lab::start(binary, NODES, &["--fast-failover", "--api-vip", API_VIP, &pool], &[])?;
        work(&mut lab).with_context(|| lab.logs())
    };
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => upstream_timers(binary).and_then(|()| fast(&false_alarms::disruptions)).and_then(|()| fast(&|lab| trials(lab, 20))),
        ["trials", count] => fast(&|lab| trials(lab, count.parse()?)),
        ["upstream-timers"] => upstream_timers(binary),
        ["disruptions"] => fast(&false_alarms::disruptions),
        ["soak", minutes, threads] => fast(&|lab| false_alarms::soak(lab, minutes.parse()?, threads.parse()?)),
        _ => bail!("usage: bench failover [trials COUNT | upstream-timers | disruptions | soak MINUTES BUSY-THREADS]"),
    }
}

fn trials(lab: &mut Lab, count: usize) -> Result<()> {
    let mut results = Vec::new();
    for number in 0..count {
        let (victim, fault) = (number % usize::from(NODES), FAULTS[number % FAULTS.len()]);
        lab.prepare(victim)?;
        let trial = Trial { lab, victim, has_vips: true, limit: Duration::from_secs(60) };
        trial.give_victim_every_role()?;
        ["watchdogMs", "\"vouched\":[]"].iter().try_for_each(|text| lab.wait_for_heartbeats(text))?;
        results.push(trial.run(fault)?);
        let expected = matches!(fault, Fault::PowerLoss | Fault::Frozen).then_some(victim);
        ensure!(lab.apply_resets()? == expected.as_slice(), "only a hang may reset a node");
        lab.heal()?;
    }
    lab.prepare(0)?;
    println!("{} successive writers, never two at once", lab.writers()?);
    for (index, (row, target)) in ROWS.iter().enumerate() {
        let mut times: Vec<f64> = results.iter().filter_map(|result| result[index]).collect();
        times.sort_by(f64::total_cmp);
        if let Some(worst) = times.last() {
            report(&format!("{row}: median {:.1} s, worst of {}", times[times.len() / 2], times.len()), *worst, "s", *target, false);
        }
    }
    Ok(())
}

fn upstream_timers(binary: &Path) -> Result<()> {
    println!("With upstream's timers:");
    let lab = Lab::start(binary, NODES, &[], &["--peer-probe-port=0"])?;
    lab.prepare(0)?;
    let trial = Trial { lab: &lab, victim: 0, has_vips: false, limit: Duration::from_secs(420) };
    trial.give_victim_every_role()?;
    trial.run(Fault::PowerLoss).map(drop)
}
