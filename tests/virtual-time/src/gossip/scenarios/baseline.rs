//! Scenarios without failures.

use std::time::Duration;

use super::super::script::{Script, ScriptAction};
use super::{secs, settled_script, startup_script};

pub(super) fn bootstrap(nodes: usize, loss: Option<f64>) -> Script {
    startup_script(nodes, loss).then(secs(5), ScriptAction::RequireConvergence)
}

pub(super) fn steady(nodes: usize, loss: Option<f64>, duration: Duration) -> Script {
    let script = settled_script(nodes, loss)
        .at_once(ScriptAction::StartMeasuring)
        .then(duration, ScriptAction::StopMeasuring);
    script.at_once(ScriptAction::RequireConvergence)
}
