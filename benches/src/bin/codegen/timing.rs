//! Measures the processor time of the builds that a user waits for.

use std::time::Duration;

use crate::{
    args::Settings,
    cargo::{crate_command, run},
    failure::Failure,
    framework::Framework,
    processor_time,
    samples::Samples,
};

/// A build that is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuildStage {
    /// The crate and all its dependencies.
    Cold,
    Check,
    /// The whole crate, without its dependencies.
    Build,
    /// An incremental build after a change of one line in a handler.
    Rebuild,
    Release,
}

impl BuildStage {
    /// Returns the stages that each run repeats. A rebuild needs the build before it.
    fn repeated(settings: Settings) -> &'static [Self] {
        if settings.release {
            &[Self::Check, Self::Build, Self::Rebuild, Self::Release]
        } else {
            &[Self::Check, Self::Build, Self::Rebuild]
        }
    }

    /// Returns the label in the report.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Cold => "all crates, one run",
            Self::Check => "cargo check",
            Self::Build => "cargo build",
            Self::Rebuild => "a handler changed",
            Self::Release => "cargo build --release",
        }
    }

    /// Returns the cargo subcommand with its options.
    const fn command(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Cold | Self::Build | Self::Rebuild => "build",
            Self::Release => "build --release",
        }
    }
}

/// The compile times of one crate in one stage.
#[derive(Debug)]
pub(crate) struct CompileTimes {
    pub(crate) framework: Framework,
    pub(crate) stage: BuildStage,
    durations: Vec<Duration>,
}

impl CompileTimes {
    /// Returns the median in seconds.
    pub(crate) fn median(&self) -> f64 {
        let mut seconds: Vec<_> = self.durations.iter().map(Duration::as_secs_f64).collect();
        seconds.sort_by(f64::total_cmp);
        match seconds.len() {
            0 => f64::NAN,
            count if count % 2 == 1 => seconds[count / 2],
            count => f64::midpoint(seconds[count / 2 - 1], seconds[count / 2]),
        }
    }

    /// Returns the shortest and the longest time in seconds.
    pub(crate) fn range(&self) -> (f64, f64) {
        let seconds = || self.durations.iter().map(Duration::as_secs_f64);
        (seconds().fold(f64::INFINITY, f64::min), seconds().fold(0.0, f64::max))
    }
}

/// Builds everything once, then compiles each crate `runs` times. The crates alternate, so that a temporary slowdown of the machine
/// affects all of them.
pub(crate) fn measure(samples: &Samples, settings: Settings) -> Result<Vec<CompileTimes>, Failure> {
    let mut all = Vec::new();
    if settings.cold {
        for framework in Framework::ALL {
            eprintln!("{framework} with its dependencies");
            let durations = vec![measure_stage(samples, framework, BuildStage::Cold, 0)?];
            all.push(CompileTimes { framework, stage: BuildStage::Cold, durations });
        }
    }

    let mut repeated = Vec::new();
    for &stage in BuildStage::repeated(settings) {
        for framework in Framework::ALL {
            eprintln!("dependencies of {framework}: {}", stage.label());
            compile(samples, framework, stage)?;
            repeated.push(CompileTimes { framework, stage, durations: Vec::new() });
        }
    }

    for number in 1..=settings.runs {
        eprintln!("run {number} of {}", settings.runs);
        for times in &mut repeated {
            times.durations.push(measure_stage(samples, times.framework, times.stage, number)?);
        }
    }

    all.append(&mut repeated);
    Ok(all)
}

/// Makes the change that precedes a stage, and returns the processor time of its build.
fn measure_stage(
    samples: &Samples,
    framework: Framework,
    stage: BuildStage,
    run_number: usize,
) -> Result<Duration, Failure> {
    match stage {
        BuildStage::Cold => samples.forget_dependencies(framework)?,
        BuildStage::Check | BuildStage::Build => samples.forget_crate(framework)?,
        BuildStage::Rebuild => samples.edit_handler(framework, run_number)?,
        BuildStage::Release => samples.touch_sources(framework)?,
    }

    let before = processor_time::of_children()?;
    compile(samples, framework, stage)?;
    Ok(processor_time::of_children()? - before)
}

fn compile(samples: &Samples, framework: Framework, stage: BuildStage) -> Result<(), Failure> {
    let mut command = crate_command(samples, framework, stage.command());
    run(&mut command, &format!("compile the sample crate of {framework}")).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calculates_median_and_range() {
        let times = |seconds: &[u64]| CompileTimes {
            framework: Framework::Baseline,
            stage: BuildStage::Check,
            durations: seconds.iter().map(|s| Duration::from_secs(*s)).collect(),
        };
        assert_eq!(times(&[9, 1, 3]).median(), 3.0);
        assert_eq!(times(&[1, 9, 3, 4]).median(), 3.5);
        assert_eq!(times(&[2, 9, 3]).range(), (2.0, 9.0));
    }
}
