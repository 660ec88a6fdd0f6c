//! Runs the selected attacks one after the other, each with its own server.

use std::{error::Error, process::ExitCode, time::Duration};

use clap::Parser;

use crate::{
    attacks::{self, Attack, Target},
    measure::WellBehavedClient,
    raw_connection::ResponseCounts,
    report::{AttackReport, Summary},
    serve,
    server_process::ServerProcess,
};

/// The number of times that each attack is repeated.
const ROUNDS: u32 = 3;

/// The pause after an attack, in which the server finishes the remaining work, before the client is measured again.
const RECOVERY_PAUSE: Duration = Duration::from_millis(100);

/// Attacks a server with malicious clients and measures the damage.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Args {
    /// Print the names of the attacks
    #[arg(long)]
    list: bool,
    /// Run only this attack
    #[arg(long, value_name = "NAME")]
    attack: Option<String>,
    /// The duration of an attack, including the periods without it
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Run as the server, optionally with a limit for open files. The program starts this process itself
    #[arg(long, hide = true)]
    serve: Option<Option<u64>>,
}

pub(crate) fn main() -> ExitCode {
    let args = Args::parse();
    let result = match args.serve {
        Some(files_max) => serve::run(files_max).map(|()| true),
        None => run_attacks(&args),
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected attacks. Returns whether all were successful for the server.
fn run_attacks(args: &Args) -> Result<bool, Box<dyn Error>> {
    let mut attacks = attacks::all_attacks();
    if args.list {
        attacks.iter().for_each(|attack| println!("{}", attack.name));
        return Ok(true);
    }
    if let Some(name) = &args.attack {
        attacks.retain(|attack| attack.name == name);
        if attacks.is_empty() {
            return Err(format!("unknown attack `{name}`: use --list to see all attacks").into());
        }
    }
    let mut summary = Summary::default();
    for attack in &attacks {
        let report = run_attack(attack, Duration::from_secs(args.seconds))?;
        println!("{report}");
        summary.record(&report);
    }
    println!("{summary}");
    Ok(summary.is_successful())
}

/// Runs one attack on a new server.
fn run_attack(attack: &Attack, duration: Duration) -> Result<AttackReport, Box<dyn Error>> {
    let mut server = ServerProcess::start(attack.open_files_max)?;
    // A server without free files cannot accept new connections.
    let client = WellBehavedClient::connect(server.addr(), attack.open_files_max.is_none())?;
    let (response_counts, mut report) = (ResponseCounts::default(), AttackReport::new(attack));
    let rounds = if attack.duration_min.is_some() { 1 } else { ROUNDS };
    // The attack takes two thirds of the time.
    let quiet_time = duration / 3 / rounds;
    let attack_time = attack.duration_min.unwrap_or(2 * quiet_time);
    for round in 0..rounds {
        report.baseline.merge(client.call_for(quiet_time));
        if round == 0 {
            report.baseline_memory = server.memory();
        }
        server.reset_peak_memory();
        let target = Target::new(server.addr(), attack_time, &response_counts);
        let attacker = std::thread::spawn(attack.attacker(target));
        report.under_attack.merge(client.call_for(attack_time));
        let progress = attacker.join().map_err(|_| format!("the attacker of `{}` panicked", attack.name))?;
        let progress =
            progress.map_err(|error| format!("the attacker of `{}` failed: {error}", attack.name))?;
        report.progress = report.progress.combine(progress);
        report.peak_memory = report.peak_memory.max(server.peak_memory());
        client.sleep(RECOVERY_PAUSE);
    }
    report.baseline.merge(client.call_for(quiet_time));
    report.survived = client.can_reconnect() && server.is_running();
    if !report.survived {
        eprintln!("the threads of the server: {}", server.describe_threads());
    }
    report.response_counts = response_counts.to_vec();
    report.server_report = server.request_report().unwrap_or_default();
    Ok(report)
}
