//! Tests of the membership protocol in a simulated cluster with virtual time. Each part also has tests of its own.

mod chaos;
mod degraded;
mod detection;
mod determinism;
mod dissemination;
mod duplicate_id;
mod evidence;
mod exclusion;
mod few_nodes;
mod fixed_size;
mod formats;
mod hostile_input;
mod leader;
mod leave;
mod merge;
mod port_unreachable;
mod refutation;
mod replay;
mod restart;
mod simulation;
mod stalls;
mod survivors;
mod suspect_notices;
pub(super) mod test_table;
