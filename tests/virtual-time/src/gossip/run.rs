//! Runs one scenario from start to end.

use super::event_log::EventLog;
use super::protocol_core::ProtocolCore;
use super::scenarios::{SimulationConfig, build_script};
use super::script::ScriptAction;
use super::simulation::Simulation;
use super::simulation_result::SimulationResult;

/// Runs a scenario with the protocol `C`.
///
/// # Errors
///
/// Returns an error if the scenario does not exist or does not support the number of nodes.
pub fn run<C: ProtocolCore>(config: &SimulationConfig) -> Result<SimulationResult, String> {
    let script = build_script(config)?;
    let steps = script.steps.clone();
    let mut simulation = Simulation::<C>::new(script, config.seed);
    simulation.event_log = EventLog::new(config.records_events);
    let mut must_converge = false;
    for step in &steps {
        simulation.run_to(simulation.now + step.delay);
        simulation.event_log.record(simulation.now, || format!("{:?}", step.action));
        simulation.apply_action(&step.action);
        must_converge |= matches!(step.action, ScriptAction::RequireConvergence);
    }
    simulation.finish(must_converge);
    Ok(SimulationResult::from_simulation(config, &simulation))
}
