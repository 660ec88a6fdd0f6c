//! The quantities that a cell measures, and their goals.

/// A measured quantity that has a goal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Goal {
    UsefulWork,
    Median,
    Recovery,
    Protected,
    ProtectedLater,
    UnevenTail,
    SlotsTail,
    ExceededSlots,
    Failures,
    DoubleRuns,
    FurtherLosses,
    LossRatio,
    Slowdown,
    Succeeded,
    IdealWork,
}

pub(super) type Measurements = Vec<(Goal, f64)>;

/// The texts of a goal, and the worst value that meets it.
pub(super) struct Definition {
    pub(super) key: &'static str,
    pub(super) description: &'static str,
    pub(super) goal: &'static str,
    pub(super) bound: f64,
}

impl Goal {
    pub(super) fn definition(self) -> Definition {
        let (key, description, goal, bound) = match self {
            Self::UsefulWork => {
                ("useful", "useful work under overload, % of the capacity", "at least 95", 95.0)
            }
            Self::Median => (
                "median",
                "median of the successes from 3 timeouts after the first loss, relative to 6 unloaded times or 50 ms",
                "at most 1",
                1.0,
            ),
            Self::Recovery => {
                ("recovery", "last abnormal call after the load, relative to the timeout", "at most 1", 1.0)
            }
            Self::Protected => {
                ("protected", "quiet and urgent calls that succeed beside a flood, %", "at least 99.9", 99.9)
            }
            Self::ProtectedLater => (
                "protected_later",
                "the same from half a timeout after the first lost call was sent, %",
                "at least 99.9",
                99.9,
            ),
            Self::UnevenTail => {
                ("p99_uneven", "p99 with uneven workers, relative to the ideal", "at most 4", 4.0)
            }
            Self::SlotsTail => ("p99_slots", "p99 with slots, relative to the ideal", "at most 1.4", 1.4),
            Self::ExceededSlots => ("exceeded", "calls beyond the slots", "0", 0.0),
            Self::Failures => ("failed", "failed calls below the capacity", "0", 0.0),
            Self::DoubleRuns => ("twice", "second runs of a call", "0", 0.0),
            Self::FurtherLosses => ("further", "failed calls beyond those without a limit", "0", 0.0),
            Self::LossRatio => {
                ("losses", "failed calls in short overloads, relative to no limit", "at most 2", 2.0)
            }
            Self::Slowdown => ("p99_off", "p99, relative to no limit", "at most 1", 1.0),
            Self::Succeeded => ("succeeded", "successful calls at shared slots, %", "at least 90", 90.0),
            Self::IdealWork => {
                ("ideal", "mean useful work at the bottlenecks, % of the ideal", "at least 80", 80.0)
            }
        };
        Definition { key, description, goal, bound }
    }

    /// Returns whether a miss breaks a rule in ARCHITECTURE.md.
    pub(super) fn is_rule(self) -> bool {
        matches!(self, Self::ExceededSlots | Self::DoubleRuns)
    }

    pub(super) fn is_met_by(self, value: f64) -> bool {
        self.shortfall(value) <= self.shortfall(self.definition().bound)
    }

    /// Returns the distance of a value from a perfect result.
    pub(super) fn shortfall(self, value: f64) -> f64 {
        match self {
            Self::UsefulWork | Self::Protected | Self::ProtectedLater | Self::Succeeded | Self::IdealWork => {
                100.0 - value
            }
            _ => value,
        }
    }
}
